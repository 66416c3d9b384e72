//! Tests of how an off-site restore treats existing volumes.

use bramble_cluster::{
    ReplicationCommand, VolumeCommand, VolumeId,
    operation::{Restore, RestorePart, RestoreSource},
};

use super::{Site, with};
use crate::{
    backup::{
        Lineage,
        offsite::{Need, contents, descends_from, is_imported, lost_volume, need},
    },
    operation::{RestorePlanner, VolumeToRestore},
    world::id,
};

fn destination(
    site: &Site,
    name: &str,
    saved: VolumeId,
    may_stop: bool,
) -> Result<RestorePart, String> {
    let source = RestoreSource::Uploaded { is_dump: false };
    let requested = VolumeToRestore {
        name: name.to_owned(),
        saved: Some(saved),
        source,
        ..VolumeToRestore::default()
    };
    let mut planner = RestorePlanner::new(&site.world.state, None);
    Ok(planner.plan(&[requested], Restore { may_stop, ..Restore::default() })?.parts()[0].clone())
}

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
        assert_eq!(need(&site.world.state, volume), Need::Consent);
        assert!(
            destination(&site, "a", volume, false)
                .is_err_and(|error| error.contains("--overwrite"))
        );
        assert_eq!(destination(&site, "a", volume, true).unwrap().replaces, Some(volume));
    }
}

#[test]
fn a_restored_volume_that_is_lost_again_uses_its_predecessors_backup() {
    let mut site = Site::new();
    let saved = site.put(2, "data").id;
    site.deploy(with("db", 1, &["data"]));
    site.destroy(2);
    let copy = site.put(3, "data");
    Lineage::extend(&mut copy.labels, Some(saved), None);
    let restored = copy.id;
    site.run();
    assert_eq!(need(&site.world.state, saved), Need::Restore);
    site.command(VolumeCommand::Use { id: restored, replaces: Some(saved) });
    assert_eq!(need(&site.world.state, saved), Need::Nothing);

    site.destroy(3);
    let state = &site.world.state;
    let unavailable = contents(state, &[].into()).remove(0).volumes;
    assert!(matches!(unavailable[..], [only] if descends_from(only, saved)));
    assert_eq!(lost_volume(state, saved).unwrap().copy.id, restored);
    assert_eq!(destination(&site, "data", saved, false).unwrap().node, id(1));
}
