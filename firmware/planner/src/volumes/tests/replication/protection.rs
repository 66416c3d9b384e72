//! Policies that replicate and back up a stack, with nodes that act instantly.

use bramble_cluster::{
    BACKUP_LABEL, BACKUP_TARGET_LABEL, BackupPolicy, DesiredState, ProtectionCommand, STACK_LABEL,
    StackPolicy, TaskSpec, operation::Restore,
};

use super::*;
use crate::{
    data::names::{is_full_name, select},
    operation::{RestorePlanner, VolumeToRestore},
    protection::plan::{Action, Facts, Plan, plan},
};

const PATH: &str = "/opt/app";
const PATH_VOLUME: &str = "path.opt.app";

fn member(name: &str, sources: &[&str]) -> ServiceSpec {
    let mut spec = with(name, 1, sources);
    spec.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
    spec
}

fn policy() -> StackPolicy {
    let backup = BackupPolicy { schedule: "@daily".to_owned(), ..BackupPolicy::default() };
    StackPolicy { replicates: true, backup, ..StackPolicy::default() }
}

impl Site {
    /// The stack `shop`, with its data on node 2.
    fn shop(sources: &[&str]) -> (Self, ServiceId) {
        let mut site = Self::capable();
        for name in sources {
            site.put(2, name);
        }
        let service = site.deploy(member("db", sources));
        assert_eq!(site.nodes(service), [2]);
        (site, service)
    }

    fn plan(&self, policy: StackPolicy, free: u64) -> Plan {
        let sizes = self.disks.keys().map(|key| (key.clone(), MIB)).collect();
        let free = (1..=3).map(|node| (id(node), free)).collect();
        plan(&self.world.state, "shop", policy, &Facts { sizes, free, ..Facts::default() }).unwrap()
    }

    fn request(&mut self, policy: StackPolicy) {
        let Plan { policy, inputs, .. } = self.plan(policy, 9000 * MIB);
        let (stack, policy) = ("shop".to_owned(), Box::new(policy));
        let command = ProtectionCommand::Protect { stack, policy, inputs };
        self.world.apply(vec![Command::Protection(command)]);
    }

    fn converge(&mut self) {
        for _ in 0..2 {
            self.run();
            self.replicate();
        }
    }

    /// The tasks that node 2 may run.
    fn runnable(&self) -> Vec<Arc<TaskSpec>> {
        let tasks = assignment(&self.world.state, id(2), 1).tasks.into_iter();
        let allowed = tasks.filter(|it| it.desired == DesiredState::Running && !it.is_withheld);
        allowed.map(|task| task.spec).collect()
    }

    fn sources(&self, service: ServiceId) -> Vec<String> {
        let mounts = &self.world.state.service(service).unwrap().spec.task.container.mounts;
        let source = |kind: &MountKind| match kind {
            MountKind::Volume { name, .. } | MountKind::Bind { source: name, .. } => name.clone(),
            other => panic!("{other:?}"),
        };
        mounts.iter().map(|mount| source(&mount.kind)).collect()
    }

    fn backup_label(&self, service: ServiceId, key: &str) -> Option<String> {
        let state = &self.world.state;
        state.backup_labels(state.service(service).unwrap()).get(key).cloned()
    }
}

#[test]
fn a_volume_and_a_path_are_replicated_with_one_stop_and_fail_over() {
    let (mut site, service) = Site::shop(&["rows", PATH]);
    let planned = site.plan(policy(), 9000 * MIB);
    assert!(planned.items.iter().all(|item| matches!(item.action, Action::Replicate(_))));
    assert_eq!((planned.items.len(), planned.shortage), (2, None));
    assert!(site.plan(policy(), 100 * MIB).shortage.is_some());

    site.request(policy());
    for _ in 0..8 {
        site.world.run_for(Duration::from_secs(1));
        assert!(site.runnable().is_empty());
    }
    site.converge();
    assert_eq!(site.sources(service), ["rows", PATH_VOLUME]);
    let pair = site.pair("rows");
    assert_eq!((pair.len(), &pair), (2, &site.pair(PATH_VOLUME)));
    assert_ne!(site.backup_label(service, BACKUP_TARGET_LABEL).unwrap(), "pi-2/backups:");

    site.world.fail_node(2);
    site.converge();
    assert_eq!(site.nodes(service), [pair[1]]);
}

#[test]
fn later_volumes_are_covered_and_an_old_bind_mount_follows_its_files() {
    let (mut site, service) = Site::shop(&[PATH]);
    site.request(policy());
    site.converge();
    site.world.change(service, |spec| *spec = member("db", &["/opt/app/inner", "later"]));
    site.world.settle();
    assert!(site.runnable().iter().all(|spec| spec.bound_paths().next().is_none()));
    site.converge();
    assert_eq!(site.sources(service), [PATH_VOLUME, "later"]);
    assert_eq!(site.pair("later"), site.pair(PATH_VOLUME));

    site.world.apply(vec![Command::Protection(ProtectionCommand::Unprotect("shop".to_owned()))]);
    site.converge();
    assert_eq!(site.world.state.volumes().replicated().count(), 0);
    assert_eq!(site.sources(service), [PATH_VOLUME, "later"], "the original is out of date");
    assert_eq!(site.backup_label(service, BACKUP_LABEL), None);
    assert_eq!(site.nodes(service), [2]);
}

#[test]
fn a_failed_import_leaves_the_stack_on_its_path() {
    let (mut site, service) = Site::shop(&[PATH]);
    site.request(policy());
    site.run();
    site.command(site.step(PATH_VOLUME, Step::Abort("disk full".to_owned())));
    site.converge();
    assert_eq!(site.sources(service), [PATH]);
    assert_eq!(site.runnable().len(), 1);

    site.request(policy());
    site.converge();
    assert_eq!(site.sources(service), [PATH_VOLUME]);
}

#[test]
fn an_excluded_volume_ties_the_stack_and_a_cache_does_not() {
    let (mut site, service) = Site::shop(&["rows", "thumbnails"]);
    let names = ["thumbnails".to_owned()];
    let excluding = StackPolicy { excluded: names.clone().into(), ..policy() };
    assert!(site.plan(excluding, 9000 * MIB).ties.iter().any(|tie| tie.contains("thumbnails")));

    site.request(StackPolicy { caches: names.into(), ..policy() });
    site.converge();
    assert_eq!(site.world.state.volumes().replicated().count(), 1);
    assert_eq!(site.omitted("shop"), ["thumbnails, which is a cache"]);
    let second = site.pair("rows")[1];
    site.world.fail_node(2);
    site.converge();
    assert_eq!(site.nodes(service), [second]);
}

#[test]
fn backups_wait_for_a_reboot_of_their_node_but_not_for_a_lost_one() {
    let (mut site, service) = Site::shop(&["rows"]);
    site.request(StackPolicy { replicates: false, ..policy() });
    site.run();
    // Node 1 is the leader, which is never down.
    let target = ProtectionCommand::SetTarget("shop".to_owned(), Some("pi-3/backups:".to_owned()));
    site.world.apply(vec![Command::Protection(target)]);
    site.world.fail_node(3);
    site.run();
    assert_eq!(site.backup_label(service, BACKUP_TARGET_LABEL).unwrap(), "pi-3/backups:");
    site.world.advance_clock(REBUILD_AFTER);
    site.run();
    assert_eq!(site.backup_label(service, BACKUP_TARGET_LABEL).unwrap(), "pi-1/backups:");
}

#[test]
fn a_volume_that_no_service_mounts_is_restored_beside_its_stack() {
    let (site, _) = Site::shop(&["rows"]);
    let labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
    let requested =
        VolumeToRestore { name: "photos".to_owned(), labels, ..VolumeToRestore::default() };
    let planned =
        RestorePlanner::new(&site.world.state, None).plan(&[requested], Restore::default());
    assert_eq!(planned.unwrap().parts()[0].node, id(2));
}

#[test]
fn a_container_path_is_ambiguous_only_if_it_means_different_data() {
    let mut site = Site::capable();
    site.deploy(member("db", &["shop_rows", "shared", "/3"]));
    site.deploy(member("web", &["thumbnails", "shared", "logs", "uploads"]));
    for (entry, expected, is_ambiguous) in [
        ("/0", "shop_rows thumbnails", true),
        ("/1/", "shared", false),
        ("/3", "/3", false),
        ("rows", "shop_rows", false),
        ("/0/inner", "", false),
    ] {
        let found = select(&site.world.state, "shop", entry);
        assert_eq!(found.is_ambiguous, is_ambiguous, "{entry}");
        assert_eq!(Vec::from_iter(found.names).join(" "), expected, "{entry}");
    }
}

#[test]
fn a_bind_source_still_names_its_mount_after_the_conversion() {
    let (mut site, service) = Site::shop(&["shop_rows", PATH]);
    site.request(policy());
    site.converge();
    let state = &site.world.state;
    assert_eq!(Vec::from_iter(select(state, "shop", PATH).names), [PATH_VOLUME]);
    let mounts = &state.service(service).unwrap().spec.task.container.mounts;
    assert!(is_full_name(PATH_VOLUME, &mounts[1], PATH));
    assert!(!is_full_name(PATH_VOLUME, &mounts[1], "/opt/app/inner"));
    assert!(!is_full_name("shop_rows", &mounts[0], "rows"));
}
