//! Nodes on a VLAN send and receive only tagged frames.

use crate::{
    machine::{API_READY, BOOT, Machine},
    one_board::BOOTSTRAPPING,
    segment::Segment,
    three_boards::JOINED,
};

const VLAN: u16 = 5;

#[tier::deep]
fn nodes_on_a_vlan_discover_each_other_but_not_an_untagged_node() {
    let segment = Segment::new();
    let mut boards: Vec<Machine> = (1..=3).map(|number| Machine::new(&segment, number)).collect();
    let (untagged, tagged) = boards.split_last_mut().expect("three machines");
    for (number, board) in tagged.iter_mut().enumerate() {
        board.card().configure(&format!(
            "[cluster]\nkey = \"{}\"\n[network]\nmethod = \"static\"\naddress = \"10.78.0.1{number}/24\"\nvlan = {VLAN}\n",
            segment.key()
        ));
        board.start();
    }
    let untagged = untagged.start();
    for board in &*tagged {
        board.console().wait_for(API_READY, BOOT * 3);
    }
    untagged.wait_for(BOOTSTRAPPING, BOOT * 3);
    let bootstrap_nodes =
        || tagged.iter().filter(|board| board.console().has_printed(BOOTSTRAPPING)).count();
    let diagnostics = || tagged.iter().map(|board| board.console().tail()).collect();
    crate::command::wait_for("one node of the VLAN joins the other", BOOT, diagnostics, || {
        tagged.iter().any(|board| board.console().has_printed(JOINED)) && bootstrap_nodes() == 1
    });
    assert!(!untagged.has_printed(JOINED), "{}", untagged.tail());
}
