//! What a restore from an off-site backup does with the volumes that it finds.

use bramble_cluster::{ReplicationCommand, VolumeCommand};

use super::{Site, with};
use crate::{
    backup::{
        Lineage,
        offsite::{Placement, contents, descends_from, is_imported, lost_volume, placement},
    },
    world::id,
};

#[test]
fn a_surviving_disk_does_not_count_as_a_restored_state() {
    let (mut old, mut new) = (Site::new(), Site::new());
    let copy = old.put(2, "data").clone();
    old.deploy(with("db", 1, &["data"]));
    let content = old.world.state.backup(old.world.now).unwrap().content;
    *new.put(1, "data") = copy.clone();
    new.command(VolumeCommand::Track);
    assert_eq!(new.volume("data", 1).copy.id, copy.id);
    assert!(!is_imported(&new.world.state, &content));
    assert!(is_imported(&old.world.state, &content));
}

#[test]
fn a_replicated_volume_with_a_copy_is_replaced_only_with_consent() {
    let outages: [fn(&mut Site); 2] = [
        |site| site.command(VolumeCommand::Replication(ReplicationCommand::RequireConsent)),
        |site| site.destroy(2),
    ];
    for outage in outages {
        let (mut site, _) = Site::mirrored(&["a"]);
        let volume = site.volume("a", 2).copy.id;
        outage(&mut site);
        assert_eq!(placement(&site.world.state, volume, false), Placement::HasCopy);
        assert!(matches!(placement(&site.world.state, volume, true), Placement::Write(_)));
    }
}

#[test]
fn a_restored_volume_that_is_lost_again_uses_its_predecessor_s_backup() {
    let mut site = Site::new();
    let saved = site.put(2, "data").id;
    site.deploy(with("db", 1, &["data"]));
    site.destroy(2);
    let copy = site.put(3, "data");
    Lineage::extend(&mut copy.labels, Some(saved), None);
    let restored = copy.id;
    site.run();
    assert_eq!(placement(&site.world.state, saved, false), Placement::Switch(restored));
    site.command(VolumeCommand::Use { id: restored, replaces: Some(saved) });
    assert_eq!(placement(&site.world.state, saved, false), Placement::Done);

    site.destroy(3);
    let state = &site.world.state;
    let unavailable = contents(state, &[].into()).unavailable;
    assert!(matches!(unavailable[..], [only] if descends_from(only, saved)));
    assert_eq!(lost_volume(state, saved).unwrap().copy.id, restored);
    assert_eq!(placement(state, saved, false), Placement::Write(Some(id(1))));
}
