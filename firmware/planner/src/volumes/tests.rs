mod capture;
mod changes;
mod choice;
mod colocation;
mod disks;
mod handover;
mod initial_node;
mod inputs;
mod model;
mod offsite;
mod omissions;
mod policy;
mod replication;

mod restore;
mod retirement;
mod shared_data;
mod shared_folders;
mod targets;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{
    Command, Constraint, ConstraintOperator, Labels, Mount, MountKind, NodeId, ServiceId,
    ServiceMode, ServiceSpec, VOLUME_LABEL, Volume, VolumeCommand, VolumeCopy, VolumeId,
    VolumeReport, format::SchemaCapabilities, snapshot,
};

use super::{LocalCopy, MoveError, StorageStep, best_node_for, plan_move, plan_storage};
use crate::{
    assignment, network_map,
    references::{matches_volume, references},
    rehearsal::rehearse,
    why::why_service,
    world::{World, admission, id, spec},
};

/// Three nodes with disks.
struct Site {
    world: World,
    disks: BTreeMap<(NodeId, String), VolumeCopy>,
    /// The paths that nodes find only when they look for inputs.
    inputs: BTreeMap<(NodeId, String), VolumeCopy>,
}

impl Site {
    fn untracked() -> Self {
        Self { world: World::new(3), disks: BTreeMap::new(), inputs: BTreeMap::new() }
    }

    fn new() -> Self {
        let mut site = Self::untracked();
        (1..=3).for_each(|number| site.boot(number, number));
        site
    }

    /// Starts this release on a node, under the host name of node `name`.
    fn boot(&mut self, number: u128, name: u128) {
        let mut node = admission(number);
        node.description.capabilities = SchemaCapabilities::own().clone();
        node.description.hostname = format!("pi-{name}");
        self.world.apply(vec![Command::AdmitNode(Box::new(node))]);
        self.world.record_heartbeat(number);
    }

    fn put(&mut self, node: u128, name: &str) -> &mut VolumeCopy {
        let volume = VolumeId::derive(id(node), name, !self.world.state.version().0);
        let copy = VolumeCopy { id: volume, name: name.to_owned(), ..VolumeCopy::default() };
        self.disks.entry((id(node), name.to_owned())).or_insert(copy)
    }

    fn copies(&self, node: NodeId) -> Vec<VolumeCopy> {
        self.disks.iter().filter(|(key, _)| key.0 == node).map(|(_, it)| it.clone()).collect()
    }

    fn run(&mut self) {
        for _ in 0..8 {
            self.world.run_for(Duration::from_secs(1));
            let map = network_map(&self.world.state, 1);
            for (&node, _) in map.nodes.iter().filter(|(_, it)| it.is_ready && map.survey.is_some())
            {
                let disk = self
                    .copies(node)
                    .into_iter()
                    .map(|copy| LocalCopy { copy, is_untouched: false });
                for step in plan_storage(node, &map, &Vec::from_iter(disk)) {
                    let StorageStep::Create { copy, .. } = step else { panic!("{step:?}") };
                    self.put(node.bits(), &copy.name).labels = copy.labels.clone();
                }
                let (seen, copies) = (map.generation.version, self.copies(node));
                let report = VolumeReport { node, seen, copies, failures: [].into() };
                self.world.apply(vec![Command::Volume(VolumeCommand::Report(report))]);
                self.report_inputs(node);
            }
        }
        let state = &self.world.state;
        assert_eq!(snapshot::decode(&snapshot::encode(state)).unwrap(), *state);
    }

    fn report_inputs(&mut self, node: NodeId) {
        let mut found = BTreeMap::new();
        for (path, reports) in &self.world.state.volumes().survey().inputs {
            let previous = reports.get(&node).copied().unwrap_or_default();
            let copy = self.inputs.get(&(node, path.clone()));
            found.insert(path.clone(), super::inputs::observe(previous, copy));
        }
        if !found.is_empty() {
            self.world.apply(vec![Command::Volume(VolumeCommand::ReportInputs { node, found })]);
        }
    }

    fn deploy(&mut self, spec: ServiceSpec) -> ServiceId {
        let service = self.world.create(spec);
        self.run();
        service
    }

    fn command(&mut self, command: VolumeCommand) {
        self.world.apply(vec![Command::Volume(command)]);
        self.run();
    }

    fn destroy(&mut self, node: u128) {
        self.world.fail_node(node);
        self.run();
        self.world.apply(vec![Command::RemoveNode { id: id(node), is_forced: true }]);
        self.run();
    }

    fn volume(&self, name: &str, node: u128) -> &Volume {
        self.world.state.volumes().local(name, id(node)).unwrap()
    }

    /// The node of each slot; 0 if it waits.
    fn nodes(&self, service: ServiceId) -> Vec<u128> {
        self.world.claims(service).iter().map(|task| task.node.map_or(0, NodeId::bits)).collect()
    }

    #[track_caller]
    fn assert_says(&self, service: ServiceId, text: &str) {
        let (state, claims) = (&self.world.state, self.world.claims(service));
        assert!(claims.iter().any(|task| task.status.error.contains(text)), "{claims:?}");
        let why = why_service(state, self.world.now, state.service(service).unwrap());
        assert!(!why.is_fine && format!("{why:?}").contains(text), "{why:?}");
    }
}

fn with(name: &str, replicas: u32, sources: &[&str]) -> ServiceSpec {
    let mut spec = spec(name, replicas);
    let mounts = sources.iter().enumerate().map(|(index, source)| {
        let (is_read_only, name) = (source.ends_with(":ro"), source.replace(":ro", ""));
        let kind = match name.starts_with('/') {
            true => MountKind::Bind { source: name, propagation: Default::default() },
            false => MountKind::Volume {
                name,
                labels: Labels::new(),
                no_copy: false,
                options: Labels::new(),
            },
        };
        Mount { kind, target: format!("/{index}"), is_read_only }
    });
    Arc::make_mut(&mut spec.task).container.mounts = mounts.collect();
    spec
}

fn on(node: u128, mut spec: ServiceSpec) -> ServiceSpec {
    let (attribute, value) = ("node.hostname".to_owned(), format!("pi-{node}"));
    let constraint = Constraint { attribute, operator: ConstraintOperator::Equal, value };
    Arc::make_mut(&mut spec.task).placement.constraints.push(constraint);
    spec
}

#[test]
fn a_task_goes_to_existing_data_and_returns_to_it_after_a_redeployment() {
    for name in ["data", "/srv/data"] {
        let mut site = Site::new();
        site.deploy(on(3, spec("load", 4)));
        site.put(3, name);
        let first = site.deploy(with("db", 1, &[name]));
        assert_eq!(site.nodes(first), [3]);
        site.world.apply(vec![Command::RemoveService { id: first }]);
        site.put(1, name);
        let second = site.deploy(with("db", 1, &[name]));
        assert_eq!(site.nodes(second), [3]);
    }
}

#[test]
fn a_task_is_withheld_until_its_volume_is_in_the_log() {
    let mut site = Site::new();
    let db = site.deploy(with("db", 0, &["data"]));
    site.world.scale(db, 1);
    site.world.settle();
    assert!(assignment(&site.world.state, id(1), 1).tasks[0].is_withheld);
    let failures = [(site.volume("data", 1).copy.id, "disk full".to_owned())].into();
    let report =
        VolumeReport { node: id(1), seen: site.world.state.version(), copies: vec![], failures };
    site.world.apply(vec![Command::Volume(VolumeCommand::Report(report))]);
    site.assert_says(db, "disk full");
    assert!(site.world.state.volumes().all().is_empty());
}

#[test]
fn services_linked_by_shared_data_get_a_node_that_suits_them_all() {
    let mut site = Site::new();
    let specs = [
        with("a", 1, &["one"]),
        with("b", 1, &["/two"]),
        with("c", 1, &["one", "/two"]),
        on(2, with("d", 1, &["/two:ro"])),
    ];
    let services = specs.map(|spec| site.world.create(spec));
    site.run();
    assert_eq!(services.map(|it| site.nodes(it)), [[2]; 4]);
}

#[test]
fn nested_bind_mounts_share_a_node() {
    let mut site = Site::new();
    let sources = [("a", "/media/tv"), ("b", "/media:ro"), ("c", "/media/films"), ("d", "/medial")];
    let services = sources.map(|(name, source)| site.deploy(with(name, 1, &[source])));
    assert_eq!(services.map(|it| site.nodes(it)), [[1], [1], [1], [2]]);
}

#[test]
fn an_ambiguous_name_waits_for_a_choice_or_a_constraint() {
    let mut site = Site::new();
    for (node, name) in [(2, "data"), (3, "data"), (2, "other"), (3, "other")] {
        site.put(node, name);
    }
    let (db, pinned) =
        (site.deploy(with("db", 1, &["data"])), site.deploy(on(3, with("p", 1, &["other"]))));
    assert_eq!([site.nodes(db), site.nodes(pinned)], [[0], [3]]);
    site.assert_says(db, "(pi-2, pi-3): choose one with `bramble volume use data --node");
    for node in [3, 2] {
        site.command(VolumeCommand::Use { id: site.volume("data", node).copy.id, replaces: None });
        assert_eq!(site.nodes(db), [node]);
    }
}

#[test]
fn a_lost_volume_blocks_its_services_until_it_is_restored_or_discarded() {
    let mut site = Site::new();
    site.put(2, "one");
    let db = site.deploy(with("db", 1, &["one", "two"]));
    let World { state, sessions, now, .. } = &site.world;
    let rehearsal = rehearse(state, &sessions.voters, id(1), *now, &[id(2)].into());
    assert!(rehearsal.waits[0].reason.contains("volume restore one --latest"), "{rehearsal:?}");
    assert_eq!(rehearsal.volumes.len(), 2);
    site.destroy(2);
    site.boot(4, 2);
    let restored = site.put(3, "one").id;
    site.run();
    assert_eq!(site.nodes(db), [0]);
    site.assert_says(db, "`bramble volume restore one --latest`");
    site.command(VolumeCommand::Use { id: restored, replaces: None });
    site.assert_says(db, "`bramble volume discard two --node pi-2`");
    assert_eq!(best_node_for(&site.world.state, site.volume("two", 2)), Some(id(3)));
    site.command(VolumeCommand::Discard { id: site.volume("two", 2).copy.id });
    assert_eq!(site.nodes(db), [3]);
}

#[test]
fn a_discarded_volume_is_not_replaced_by_a_superseded_copy() {
    let mut site = Site::new();
    site.put(1, "data");
    let chosen = site.put(2, "data").id;
    let db = site.deploy(with("db", 1, &["data"]));
    site.command(VolumeCommand::Use { id: chosen, replaces: None });
    site.destroy(2);
    site.command(VolumeCommand::Discard { id: chosen });
    assert_eq!(site.nodes(db), [3]);
}

#[test]
fn a_volume_that_was_replaced_on_disk_is_missing_until_it_returns() {
    let mut site = Site::new();
    let db = site.deploy(with("db", 1, &["data"]));
    let original = std::mem::take(&mut site.disks);
    site.put(1, "data");
    site.run();
    site.assert_says(db, "missing from the disk");
    site.disks = original;
    site.run();
    assert_eq!(site.nodes(db), [1]);
}

#[test]
fn a_disk_that_rejoins_under_a_new_node_id_keeps_its_volumes() {
    let mut site = Site::new();
    let copy = site.put(2, "data").clone();
    let db = site.deploy(with("db", 1, &["data"]));
    site.boot(4, 2);
    *site.put(4, "data") = copy;
    site.destroy(2);
    assert_eq!(site.nodes(db), [4]);
}

#[test]
fn a_global_service_does_not_start_empty_on_a_replaced_card() {
    let mut site = Site::new();
    let agent =
        site.deploy(ServiceSpec { mode: ServiceMode::Global, ..with("agent", 1, &["data"]) });
    site.destroy(2);
    site.boot(4, 2);
    site.boot(5, 5);
    site.run();
    assert_eq!(site.nodes(agent), [1, 3, 0, 5]);
    site.command(VolumeCommand::Discard { id: site.volume("data", 2).copy.id });
    assert_eq!(site.nodes(agent), [1, 3, 4, 5]);
}

#[test]
fn a_global_service_does_not_start_empty_on_a_card_that_lost_its_assigned_name() {
    let mut site = Site::new();
    let agent =
        site.deploy(ServiceSpec { mode: ServiceMode::Global, ..with("agent", 1, &["data"]) });
    for (node, name) in [(2, "attic"), (3, "cellar")] {
        site.world.apply(vec![Command::RenameNode(id(node), name.to_owned())]);
    }
    site.destroy(2);
    site.boot(4, 2);
    site.run();
    assert_eq!(site.nodes(agent), [1, 3, 0]);
    site.command(VolumeCommand::Discard { id: site.volume("data", 2).copy.id });
    assert_eq!(site.nodes(agent), [1, 3, 4]);
}

#[test]
fn replicas_keep_a_copy_per_node_and_scaling_down_keeps_the_first() {
    let mut site = Site::new();
    site.put(3, "data");
    site.put(1, "shard-2");
    let shards = site.deploy(with("shards", 2, &["shard-{{.Task.Slot}}"]));
    assert_eq!(site.nodes(shards)[1], 1);
    site.deploy(on(3, spec("load", 4)));
    let db = site.deploy(with("db", 3, &["data"]));
    assert_eq!(site.world.spread(db), [1, 1, 1]);
    site.world.scale(db, 1);
    site.run();
    assert_eq!(site.nodes(db), [3]);
}

#[test]
fn system_paths_network_file_systems_and_the_leave_label_do_not_pin() {
    for source in ["/var/run/docker.sock", "/srv/site:ro", "/mnt/nas", "leaving"] {
        let mut site = Site::new();
        (1..=3).for_each(|node| site.put(node, "/mnt/nas").is_shared = true);
        site.deploy(on(1, spec("load", 1)));
        let mut spec = with("app", 1, &[source]);
        if source == "leaving" {
            spec.labels.insert(VOLUME_LABEL.to_owned(), "leave".to_owned());
        }
        let app = site.deploy(spec);
        assert_eq!(site.nodes(app), [2], "{source}");
        site.world.fail_node(2);
        site.run();
        assert_eq!(site.nodes(app), [3], "{source}");
    }
}

#[test]
fn running_tasks_keep_their_data_when_the_last_node_is_upgraded() {
    let mut site = Site::untracked();
    site.deploy(spec("load", 1));
    let services =
        [("db", "data"), ("ha", "/srv/ha")].map(|(it, name)| site.deploy(with(it, 1, &[name])));
    let tasks = |site: &Site| services.map(|it| site.world.claims(it)[0].id);
    let before = tasks(&site);
    for node in 1..=3 {
        assert!(!site.world.state.volumes().is_tracked());
        site.put(node, "data");
        site.put(node, "/srv/ha");
        site.boot(node, node);
        site.run();
    }
    assert_eq!(tasks(&site), before);
    assert_eq!([site.volume("data", 2).users.len(), site.volume("/srv/ha", 3).users.len()], [1, 1]);
}

#[test]
fn volumes_move_together_and_only_where_their_services_can_follow() {
    let mut site = Site::new();
    site.deploy(with("a", 1, &["one", "two"]));
    let b = site.deploy(with("b", 1, &["two", "three"]));
    let plan = |site: &Site| {
        let state = &site.world.state;
        plan_move(state, site.volume("one", 1), state.node(id(2)).unwrap()).map(|it| it.len())
    };
    assert_eq!(plan(&site), Ok(3));
    site.world.change(b, |spec| *spec = on(1, spec.clone()));
    assert!(matches!(plan(&site), Err(MoveError::Constraint(..))));
    site.world.change(b, |spec| *spec = with("b", 1, &["two", "/srv/b"]));
    site.run();
    assert!(matches!(plan(&site), Err(MoveError::Bind(_))));
}

#[test]
fn a_prune_keeps_what_services_mount_would_roll_back_to_or_back_up_to() {
    let mut site = Site::new();
    let db = site.deploy(with("db", 0, &["old"]));
    site.world.change(db, |spec| {
        *spec = with("db", 0, &["new-{{.Task.Slot}}"]);
        let labels = [("bramble.backup", "@daily"), ("bramble.backup.to", "pi-2/backups:")];
        spec.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    });
    let needed = references(&site.world.state).volumes;
    let kept =
        ["old", "new-7", "backups", "older", "new"].map(|name| matches_volume(&needed, name));
    assert_eq!(kept, [true, true, true, false, false]);
}

#[test]
fn a_node_that_runs_from_memory_gets_no_data() {
    let mut site = Site::new();
    for number in [2, 3] {
        let mut node = admission(number);
        node.description.capabilities = SchemaCapabilities::own().clone();
        node.description
            .engine_labels
            .insert(bramble_cluster::DISKLESS_LABEL.into(), "true".into());
        site.world.apply(vec![Command::AdmitNode(Box::new(node))]);
    }
    let web = site.deploy(with("web", 3, &[]));
    assert_eq!(site.world.spread(web), [1, 1, 1]);
    let db = site.deploy(with("db", 2, &["data-{{.Task.Slot}}"]));
    assert_eq!(site.nodes(db), [1, 1]);
    site.world.drain(1);
    let late = site.deploy(with("late", 1, &["/srv/late"]));
    site.assert_says(late, "2 nodes cannot use the data partition");
    let (state, volume) = (&site.world.state, site.volume("data-1", 1));
    let moved = plan_move(state, volume, state.node(id(2)).unwrap());
    assert!(matches!(moved, Err(MoveError::Diskless(_))));
    assert_eq!(best_node_for(state, volume), None);
}

#[test]
fn new_and_restored_data_avoids_the_node_with_its_backups() {
    for target in 1..=3 {
        let (mut site, mut spec) = (Site::new(), with("db", 1, &["data"]));
        spec.labels.insert("bramble.backup.to".into(), format!("pi-{target}/backups:"));
        let db = site.deploy(spec);
        let first = site.nodes(db)[0];
        assert_ne!(first, target);
        site.world.drain(first);
        let best = |site: &Site| best_node_for(&site.world.state, site.volume("data", first));
        assert_eq!(best(&site), Some(id(6 - first - target)));
        site.world.drain(6 - first - target);
        assert_eq!(best(&site), Some(id(target)), "it is better than no node");
    }
}
