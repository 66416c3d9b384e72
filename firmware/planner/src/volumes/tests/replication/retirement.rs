//! The retirement of a node that has a copy.

use bramble_cluster::{Command, VolumeCommand};

use super::Site;
use crate::{
    retirement::{Facts, Retirement, Step, next_step, plan},
    world::id,
};

/// Carries a retirement out up to the node's departure.
fn retire(site: &mut Site, number: u128, named: Option<u128>) {
    let state = site.world.state.clone();
    let node = state.node(id(number)).unwrap();
    let named = named.and_then(|number| state.node(id(number)));
    let retirement = plan(&state, node, named, &Facts::default()).unwrap().retirement;
    site.world.apply(retirement.start(node, state.node(retirement.successor).unwrap()));
    for _ in 0..20 {
        let state = site.world.state.clone();
        let node = state.node(id(number)).unwrap();
        match next_step(&state, node, &Retirement::of(node).unwrap()) {
            Step::Move(_, to) => {
                let ids = state.volumes().on_node(node.id).map(|volume| volume.copy.id).collect();
                site.world.apply(vec![Command::Volume(VolumeCommand::StartMigration { ids, to })]);
            }
            Step::Release(commands) => site.world.apply(commands),
            Step::Wait(_) => site.replicate(),
            Step::Leave => return,
            step => panic!("{step:?}"),
        }
    }
    panic!("the retirement does not end");
}

#[test]
fn both_copies_end_up_on_the_remaining_nodes() {
    for (retired, named, pair) in [(2, None, [1, 3]), (2, Some(3), [3, 1]), (1, Some(3), [2, 3])] {
        let (mut site, service) = Site::mirrored(&["a", "b"]);
        retire(&mut site, retired, named);
        site.replicate();
        assert_eq!([site.pair("a"), site.pair("b")], [pair, pair], "{retired} to {named:?}");
        assert_eq!(site.nodes(service), [pair[0]]);
    }
}

#[test]
fn a_volume_continues_with_one_copy_if_no_other_node_can_hold_one() {
    let (mut site, service) = Site::mirrored(&["a"]);
    site.set_capability(3, "no module");
    retire(&mut site, 2, Some(1));
    site.destroy(2);
    site.replicate();
    assert_eq!(site.pair("a"), [1]);
    assert_eq!(site.nodes(service), [1]);
}
