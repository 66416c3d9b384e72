//! The replicated volumes of the previous release open unchanged.

use super::cluster::Cluster;
use crate::{card::Card, command::given, dice::fresh_seed, machine::Model};

const SLOT: u8 = 2;
const INITRAMFS: &str = "bramble.cpio";

#[test]
fn the_copies_of_db183701_survive_an_update_of_one_node_after_the_other() {
    let mut cluster = Cluster::start_with(fresh_seed(), |_, _, settings| {
        settings.image = Some(given("BRAMBLE_DB183701_IMAGE"));
    });
    cluster.deploy_group();
    let first = cluster.settle();
    assert!(cluster.get(first, "/bramble/node-disks").is_null(), "this is not the old release");
    let ids = |cluster: &Cluster| {
        cluster.on_both(|node| {
            cluster.shell(node, "cat /proc/1/root/data/bramble/replicas/*/copy.json")
        })
    };
    let before = ids(&cluster);

    let new = Card::copy(&Model::Virt.image(), &cluster.segment.folder().join("new"), None);
    let initramfs = new.read_file(SLOT, INITRAMFS).expect("an initramfs");
    // The second cut makes an updated node take over the copy that the old release wrote.
    for node in [cluster.other(first), first] {
        cluster.cut_power(node);
        assert!(cluster.continues_on(cluster.other(node)));
        cluster.boards[&node].card().write_file(SLOT, INITRAMFS, &initramfs);
        cluster.repair();
        cluster.settle();
        cluster.wait_for_voters();
        cluster.audit_copies();
        assert!(!cluster.get(node, "/bramble/node-disks").is_null(), "board{node} was not updated");
    }
    assert_eq!(ids(&cluster), before, "a copy was created again");
    println!("{}", cluster.bramble("volume verify app_data"));
}
