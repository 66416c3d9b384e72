//! The leader's planning, with nodes that act on the record instantly.

mod activities;
mod damage;
mod mixed;
mod protection;
mod retirement;

use std::{sync::Arc, time::Duration};

use bramble_cluster::{
    Command, CopyId, Digest, Entry, Handover, Image, MountKind, NodeId, REPLICATION_AVAILABLE,
    REPLICATION_LABEL, Replication, ReplicationCommand, ReplicationPhase, ReplicationStep as Step,
    ServiceId, ServiceSpec, VOLUME_LABEL, Version, Volume, VolumeCommand,
};

use super::{Site, with};
use crate::{
    assignment,
    timing::REBUILD_AFTER,
    world::{MIB, id},
};

impl Site {
    fn capable() -> Self {
        let mut site = Self::new();
        (1..=3).for_each(|node| site.set_capability(node, REPLICATION_AVAILABLE));
        site
    }

    /// A service whose volumes have node 2 as their primary and node 1 as their secondary.
    pub(super) fn mirrored(names: &[&str]) -> (Self, ServiceId) {
        let mut site = Self::capable();
        for name in names {
            site.put(2, name);
        }
        let service = site.deploy(requesting(1, names, "64m"));
        site.replicate();
        assert_eq!(site.pair(names[0]), [2, 1]);
        (site, service)
    }

    fn set_capability(&mut self, node: u128, value: &str) {
        let mut description = self.world.state.node(id(node)).unwrap().description.clone();
        description.engine_labels.insert(REPLICATION_LABEL.to_owned(), value.to_owned());
        self.world.apply(vec![Command::DescribeNode { id: id(node), description }]);
    }

    fn replicate(&mut self) {
        for _ in 0..30 {
            self.world.run_for(Duration::from_millis(500));
            let volumes = self.world.state.volumes().clone();
            let contacts = self.world.sessions.contacts.clone();
            let is_up = |node: NodeId| contacts[&node].is_connected;
            for (volume, record) in volumes.replicated() {
                let step =
                    node_step(volume, record, is_up).map(|it| it.at(volume.copy.id, record.epoch));
                self.world.apply(Vec::from_iter(step.map(Command::Volume)));
            }
            let retired = volumes.survey().retired.iter().filter(|it| is_up(it.node));
            self.world.apply(retired.map(|it| ReplicationCommand::Deleted(*it).into()).collect());
        }
    }

    fn named(&self, name: &str) -> &Volume {
        self.world.state.volumes().named(name).next().unwrap()
    }

    fn record(&self, name: &str) -> &Replication {
        self.named(name).replication.as_ref().unwrap()
    }

    /// The nodes that are in sync, the primary first.
    fn pair(&self, name: &str) -> Vec<u128> {
        self.named(name)
            .nodes()
            .filter(|it| self.record(name).is_in_sync(*it))
            .map(NodeId::bits)
            .collect()
    }

    fn step(&self, name: &str, step: Step) -> VolumeCommand {
        step.at(self.named(name).copy.id, self.record(name).epoch)
    }

    #[track_caller]
    fn assert_rejects(&self, command: VolumeCommand, text: &str) {
        let mut state = self.world.state.clone();
        let entry = Entry { at: self.world.now, commands: vec![Command::Volume(command)] };
        let error = state.apply(&entry).remove(0).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
        assert_eq!(state.volumes(), self.world.state.volumes());
    }
}

fn image(node: u128) -> CopyId {
    CopyId::from_random(node)
}

fn node_step(
    volume: &Volume,
    record: &Replication,
    is_up: impl Fn(NodeId) -> bool,
) -> Option<Step> {
    let (copy, size) = (image(volume.node.bits()), record.size);
    if let Some(nominee) = record.nominee.filter(|node| is_up(*node)) {
        return Some(Step::Claim(image(nominee.bits())));
    }
    if !is_up(volume.node) || record.needs_consent {
        return None;
    }
    match record.phase {
        ReplicationPhase::Importing if record.needs_size => return Some(Step::Fit(300 * MIB)),
        ReplicationPhase::Importing => {
            return Some(Step::Imported { copy, secret: Default::default() });
        }
        ReplicationPhase::Exporting => return Some(Step::Exported(copy)),
        _ if record.handover == Some(Handover::Releasing) => return Some(Step::Released(copy)),
        _ if record.claimed == 0 => return Some(Step::Claim(copy)),
        _ if !record.is_mounted => return Some(Step::Mounted(copy)),
        _ => {}
    }
    let (node, peer) = record.peer_of(volume.node)?;
    match (is_up(node) && peer.failure.is_none(), peer.is_in_sync) {
        (true, _) if peer.id.is_none() => {
            Some(Step::Register { node, copy: image(node.bits()), size })
        }
        (true, false) => record.may_resync().then_some(Step::Add(copy)),
        (false, true) => Some(Step::Drop(copy)),
        (true, true) if record.integrity.as_ref().is_some_and(|it| it.is_compared) => {
            Some(Step::Verified(None))
        }
        (true, true) if record.pending_verification().is_some() => Some(Step::Compared),
        _ => (record.usable_size < size).then_some(Step::Resized(size)),
    }
}

fn requesting(replicas: u32, names: &[&str], size: &str) -> ServiceSpec {
    let mut spec = with("db", replicas, names);
    for mount in &mut Arc::make_mut(&mut spec.task).container.mounts {
        if let MountKind::Volume { options, .. } = &mut mount.kind {
            options.extend([("replicas".into(), "2".into()), ("size".into(), size.into())]);
        }
    }
    spec
}

#[test]
fn all_replicas_share_one_new_volume_and_nothing_starts_cold() {
    let mut site = Site::capable();
    site.set_capability(1, "no module");
    let service = site.deploy(requesting(3, &["a"], "64m"));
    site.replicate();
    let primary = site.named("a").node;
    assert_eq!(site.nodes(service), [primary.bits(); 3]);
    assert_eq!(Vec::from_iter(site.record("a").copies.keys().copied()), [id(2), id(3)]);
    let assigned = assignment(&site.world.state, primary, 1);
    assert!(assigned.pinned.is_empty());
    assert_eq!(assigned.tasks.len(), 3);
    assert_eq!(assigned.tasks[0].spec.container.mounts[0].replicated_size(), None);
}

#[test]
fn a_task_is_withheld_from_the_plain_volume_and_until_the_mount() {
    let mut site = Site::capable();
    site.put(2, "a");
    let service = site.deploy(requesting(0, &["a"], "64m"));
    site.world.scale(service, 1);
    let is_withheld = |site: &Site| assignment(&site.world.state, id(2), 1).tasks[0].is_withheld;
    site.world.step();
    assert!(site.named("a").replication.is_none() && is_withheld(&site));
    let imported = Step::Imported { copy: image(2), secret: Default::default() };
    for step in [imported, Step::Claim(image(2)), Step::Mounted(image(2))] {
        site.world.settle();
        assert!(is_withheld(&site));
        site.world.apply(vec![Command::Volume(site.step("a", step))]);
    }
    assert!(!is_withheld(&site));
}

#[test]
fn unavailable_drbd_and_a_failed_import_are_explained() {
    let mut site = Site::new();
    (1..=3).for_each(|node| site.set_capability(node, "no module"));
    let error = site.world.state.check_replication(None).unwrap_err().to_string();
    assert!(error.ends_with("DRBD; DRBD is unavailable on pi-1, pi-2, pi-3: no module"), "{error}");
    let service = site.deploy(requesting(1, &["a"], "64m"));
    site.assert_says(service, "no module");
    (1..=3).for_each(|node| site.set_capability(node, REPLICATION_AVAILABLE));
    site.run();
    site.command(site.step("a", Step::Abort("too small".to_owned())));
    site.assert_says(service, "too small");
    site.world.change(service, |spec| *spec = requesting(1, &["a"], "1g"));
    site.replicate();
    assert!(site.record("a").is_redundant());
    assert_ne!(site.nodes(service), [0]);
}

#[test]
fn volumes_fail_over_together_and_are_rebuilt_after_ten_minutes() {
    let (mut site, service) = Site::mirrored(&["a", "b"]);
    assert_ne!(site.record("a").port(), site.record("b").port());
    site.world.fail_node(2);
    site.replicate();
    site.run();
    assert_eq!([site.nodes(service), site.pair("a"), site.pair("b")], [[1]; 3]);
    site.world.advance_clock(REBUILD_AFTER);
    site.replicate();
    assert_eq!([site.pair("a"), site.pair("b")], [[1, 3]; 2]);
    assert!(site.world.state.volumes().survey().is_retiring(id(2), site.named("a").copy.id));
}

#[test]
fn companions_follow_a_volume_whose_disk_failed() {
    let (mut site, service) = Site::mirrored(&["a", "b"]);
    site.command(site.step("a", Step::Fail { node: id(2), reason: "disk error".to_owned() }));
    site.assert_rejects(site.step("a", Step::Drop(image(2))), "not its primary");
    site.replicate();
    assert_eq!(site.nodes(service), [1]);
    site.world.advance_clock(REBUILD_AFTER);
    site.replicate();
    assert_eq!([site.pair("a"), site.pair("b")], [[1, 3]; 2]);
}

#[test]
fn a_stale_copy_needs_consent_even_after_node_rm() {
    let (mut site, service) = Site::mirrored(&["a"]);
    site.world.change(service, |spec| spec.labels.extend([(VOLUME_LABEL.into(), "leave".into())]));
    let promote = VolumeCommand::Replication(ReplicationCommand::Promote {
        id: site.named("a").copy.id,
        node: id(1),
    });
    site.assert_rejects(promote.clone(), "a current copy is available");
    let late = site.step("a", Step::Add(image(2)));
    site.command(site.step("a", Step::Drop(image(2))));
    site.assert_rejects(late, "version");
    site.destroy(2);
    site.assert_says(service, "promote a --node pi-1 --accept-loss");
    assert_eq!(site.nodes(service), [0]);
    site.assert_rejects(site.step("a", Step::Claim(image(1))), "stale");
    site.assert_rejects(site.step("a", Step::Nominate(Some(id(1)))), "stale");
    site.command(promote);
    site.replicate();
    assert_eq!((site.nodes(service), site.pair("a")), (vec![1], vec![1, 3]));
}

#[test]
fn a_removed_primary_can_rejoin_with_its_disk() {
    let (mut site, service) = Site::mirrored(&["a"]);
    site.command(site.step("a", Step::Drop(image(2))));
    site.destroy(2);
    let register = |copy| Step::Register { node: id(3), copy: image(copy), size: 64 * MIB };
    site.assert_rejects(site.step("a", register(1)), "does not belong");
    site.command(site.step("a", register(2)));
    assert_eq!([site.nodes(service), site.pair("a")], [[3]; 2]);
}

#[test]
fn a_recovered_cluster_trusts_neither_copy() {
    let (mut site, service) = Site::mirrored(&["a"]);
    site.command(VolumeCommand::Replication(ReplicationCommand::RequireConsent));
    site.assert_says(service, "--force-new-cluster");
    site.assert_rejects(site.step("a", Step::Claim(image(2))), "stale");
    site.assert_rejects(site.step("a", Step::Drop(image(2))), "promoted first");
    site.world.apply(vec![
        ReplicationCommand::Promote { id: site.named("a").copy.id, node: id(2) }.into(),
    ]);
    site.replicate();
    assert_eq!((site.nodes(service), site.pair("a")), (vec![2], vec![2, 1]));
}

#[test]
fn a_returning_primary_cancels_the_nomination() {
    let (mut site, _) = Site::mirrored(&["a"]);
    site.world.fail_node(2);
    site.run();
    assert!(site.named("a").may_claim(id(1)));
    site.world.record_heartbeat(2);
    site.run();
    assert!(site.named("a").may_claim(id(2)) && !site.named("a").may_claim(id(1)));
}

#[test]
fn a_drain_waits_for_redundancy() {
    let (mut site, service) = Site::mirrored(&["a"]);
    site.command(site.step("a", Step::Drop(image(2))));
    site.world.drain(2);
    site.run();
    assert_eq!(site.nodes(service), [2]);
    assert!(site.world.state.volume_depending_on(id(2)).is_some());
    site.replicate();
    assert_eq!((site.nodes(service), site.pair("a")), (vec![1], vec![1, 2]));
    assert!(site.world.state.volume_depending_on(id(2)).is_none());
}

#[test]
fn a_move_to_a_third_node_rebuilds_there_and_hands_over() {
    let (mut site, service) = Site::mirrored(&["a", "b"]);
    let ids = ["a", "b"].map(|name| site.named(name).copy.id).into();
    site.command(VolumeCommand::StartMigration { ids, to: id(3) });
    assert_eq!(site.nodes(service), [2]);
    site.replicate();
    assert_eq!([site.pair("a"), site.pair("b")], [[3, 2]; 2]);
    assert_eq!((site.nodes(service), site.record("a").move_to), (vec![3], None));
}

#[test]
fn a_volume_grows_and_converts_back() {
    let (mut site, service) = Site::mirrored(&["a"]);
    let (id, version) = (site.named("a").copy.id, Version(0));
    site.world.change(service, |spec| *spec = requesting(1, &["a"], "128m"));
    site.replicate();
    assert_eq!(site.record("a").usable_size, 128 * MIB);
    let shrink = ReplicationCommand::Enable { id, version, size: 64 * MIB };
    site.assert_rejects(VolumeCommand::Replication(shrink), "cannot shrink");
    let disable = VolumeCommand::Replication(ReplicationCommand::Disable { id });
    site.assert_rejects(disable.clone(), "remove that option");
    site.world.change(service, |spec| *spec = with("db", 1, &["a"]));
    site.command(disable);
    site.assert_says(service, "being converted");
    site.replicate();
    assert_eq!((site.nodes(service), &site.named("a").replication), (vec![2], &None));
}

#[test]
fn removal_retires_both_images_and_a_report_does_not_revive_the_volume() {
    let (mut site, service) = Site::mirrored(&["a"]);
    let remove = VolumeCommand::Remove { id: site.named("a").copy.id, version: Version(0) };
    site.assert_rejects(remove.clone(), "in use by service db");
    site.world.apply(vec![Command::RemoveService { id: service }]);
    site.run();
    site.command(remove);
    let volumes = site.world.state.volumes();
    assert_eq!((volumes.all().len(), volumes.survey().retired.len()), (0, 2));
}

#[test]
fn the_secondary_gets_a_spare_image() {
    let (mut site, service) = Site::mirrored(&["a"]);
    let names = ["docker.io/library/whoami:latest".to_owned()].into();
    let image = Image {
        digest: Digest::from_bytes([1; 32]),
        names,
        size: 1,
        holders: [].into(),
        named_at: site.world.now,
    };
    let report = |node| Command::ReportImages { node: id(node), images: vec![image.clone()] };
    site.world.apply(vec![report(2), report(3)]);
    site.run();
    let prefetches = &site.world.state.service(service).unwrap().prefetches;
    assert_eq!(Vec::from_iter(prefetches.keys().copied()), [id(1)]);
}

#[test]
fn host_network_services_fail_over_to_the_same_node() {
    let mut site = Site::capable();
    site.put(2, "a");
    let services = [("one", &["a"][..]), ("two", &["b"]), ("three", &[])].map(|(name, volumes)| {
        let spec = ServiceSpec { name: name.to_owned(), ..requesting(1, volumes, "64m") };
        site.deploy(super::colocation::role("host", spec))
    });
    site.replicate();
    assert_eq!(services.map(|it| site.nodes(it)), [[2]; 3]);
    let second = site.pair("a")[1];
    site.world.fail_node(2);
    site.replicate();
    assert_eq!(services.map(|it| site.nodes(it)), [[second]; 3]);
}
