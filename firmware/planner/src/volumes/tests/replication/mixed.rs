//! Moves of an application that has both a replicated and a plain volume.

use std::time::Duration;

use bramble_cluster::{
    Command, Mismatch, ReplicationCommand, ReplicationStep as Step, ServiceId, VolumeCommand,
    VolumeCopy, VolumeReport,
};

use crate::{
    volumes::tests::{Site, with},
    world::id,
};

/// Volume `a` is replicated from node 2 to node 1, and volume `b` is plain.
fn mixed() -> (Site, ServiceId) {
    let (mut site, service) = Site::mirrored(&["a", "b"]);
    site.world.change(service, |spec| *spec = with("db", 1, &["a", "b"]));
    let plain = site.named("b").copy.id;
    site.command(VolumeCommand::Replication(ReplicationCommand::Disable { id: plain }));
    site.replicate();
    assert!(site.named("b").replication.is_none());
    (site, service)
}

fn start_move(site: &mut Site, names: &[&str]) {
    let ids = names.iter().map(|name| site.named(name).copy.id).collect();
    site.world.apply(vec![Command::Volume(VolumeCommand::StartMigration { ids, to: id(3) })]);
}

#[test]
fn a_move_is_cancelled_if_the_plain_volume_stays_behind() {
    let (mut site, service) = mixed();
    start_move(&mut site, &["a"]);
    site.replicate();
    assert_eq!(
        site.named("a").migration_error,
        "volume b, which is used with it, is not moving: repeat the move, which takes both"
    );
    assert_eq!(site.pair("a"), [2, 1]);
    assert_eq!(site.nodes(service), [2]);

    move_both(&mut site, service);
}

#[test]
fn both_volumes_move_together() {
    let (mut site, service) = mixed();
    move_both(&mut site, service);
}

fn move_both(site: &mut Site, service: ServiceId) {
    start_move(site, &["a", "b"]);
    site.world.run_for(Duration::from_secs(5));
    let plain = site.named("b");
    let received = VolumeCopy { epoch: plain.last_epoch, ..plain.copy.clone() };
    let seen = site.world.state.version();
    let report = VolumeReport { node: id(3), seen, copies: vec![received], failures: [].into() };
    site.world.apply(vec![Command::Volume(VolumeCommand::Report(report))]);
    site.replicate();
    assert_eq!(site.named("a").migration_error, "");
    assert_eq!([site.named("a").node, site.named("b").node], [id(3); 2]);
    assert_eq!(site.nodes(service), [3]);
}

#[test]
fn a_share_does_not_hold_a_move_back() {
    let (mut site, service) = Site::mirrored(&["a"]);
    site.put(2, "nas").is_shared = true;
    site.run();
    site.world.change(service, |spec| *spec = with("db", 1, &["a", "nas"]));
    site.run();
    start_move(&mut site, &["a"]);
    site.replicate();
    assert_eq!(site.named("a").migration_error, "");
    assert_eq!(site.named("a").node, id(3));
}

#[test]
fn a_repair_keeps_the_second_copy_although_the_plain_volume_stays() {
    let (mut site, service) = mixed();
    let found = Mismatch { bytes: 4096, files: Vec::new() };
    for step in [Step::Verify, Step::Compared, Step::Verified(Some(found)), Step::Keep(id(1))] {
        site.command(site.step("a", step));
    }
    site.replicate();
    assert_eq!(site.named("a").migration_error, "");
    assert!(site.record("a").mismatch().is_none());
    assert_eq!(site.pair("a"), [2, 1], "it has returned to the plain volume");
    assert_eq!(site.nodes(service), [2]);
}
