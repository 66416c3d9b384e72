//! The default backup targets, and the problem of one that fills up.

use bramble_cluster::{
    BackupPolicy, Command, DISKS_LABEL, DiskCommand, DiskSpec, ProtectionCommand, STACK_LABEL,
    StackPolicy,
};
use proptest::{
    option,
    prelude::{ProptestConfig, proptest},
    test_runner::RngSeed,
};

use super::{Site, on, with};
use crate::{
    backup::space::{FreeSpace, SPACE_LABEL},
    problems::{self, About, CONDITIONS_LABEL, Onsets},
    protection::{
        plan::{Facts, plan},
        targets::is_automatic,
    },
    timing::REBUILD_AFTER,
    world::id,
};

const SECOND: &str = "pi-2/backups:";
const THIRD: &str = "pi-3/backups:";
const DISK: &str = "pi-3/usb:bramble-backups";

/// One application on each of these nodes.
fn site_with(nodes: &[u128]) -> Site {
    let mut site = Site::new();
    for (number, node) in nodes.iter().enumerate() {
        let name = format!("app{number}");
        site.put(*node, &name);
        site.world.create(on(*node, with(&name, 1, &[name.as_str()])));
    }
    site.run();
    site
}

fn publish(site: &mut Site, node: u128, label: &str, value: String) {
    let mut description = site.world.state.node(id(node)).unwrap().description.clone();
    description.engine_labels.insert(label.to_owned(), value);
    site.world.apply(vec![Command::DescribeNode { id: id(node), description }]);
}

fn set_free(site: &mut Site, node: u128, data: Option<u64>) {
    publish(site, node, SPACE_LABEL, FreeSpace { data, ..FreeSpace::default() }.label());
}

fn usb(node: u128) -> DiskSpec {
    let node = Some((id(node), format!("pi-{node}")));
    DiskSpec { path: "/mnt/usb".to_owned(), source: "uuid".to_owned(), node, ..DiskSpec::default() }
}

fn mount(site: &mut Site, node: u128, disk: DiskSpec) {
    let set = DiskCommand::Set { name: "usb".to_owned(), disk: Box::new(disk), force: false };
    site.world.apply(vec![Command::Disk(set)]);
    let name = site.world.state.disks()["usb"].mount_name("usb");
    publish(site, node, DISKS_LABEL, name);
}

fn chosen(site: &mut Site) -> Vec<String> {
    site.world.settle();
    site.world.state.protection().unwrap().targets.values().cloned().collect()
}

fn enable(site: &mut Site, target: Option<&str>) -> Vec<String> {
    let target = target.map(str::to_owned);
    let policy = BackupPolicy { schedule: "@daily".to_owned(), target, ..BackupPolicy::default() };
    site.world.apply(vec![Command::Protection(ProtectionCommand::SetDefault(Some(policy)))]);
    chosen(site)
}

#[test]
fn applications_are_spread_by_free_space_or_evenly_if_it_is_unknown() {
    for (free, expected) in [(Some(30), 2), (Some(2), 0), (None, 4)] {
        let mut site = site_with(&[1; 8]);
        set_free(&mut site, 2, free);
        set_free(&mut site, 3, Some(100));
        let targets = enable(&mut site, None);
        assert_eq!(targets.len(), 8);
        assert_eq!(targets.iter().filter(|target| *target == SECOND).count(), expected, "{free:?}");
    }
}

#[test]
fn a_disk_is_preferred_until_it_is_lost() {
    let mut site = site_with(&[1, 2, 3]);
    mount(&mut site, 3, usb(3));
    assert_eq!(enable(&mut site, None), [DISK, DISK, "pi-1/backups:"]);
    assert!(is_automatic(&site.world.state, DISK));
    publish(&mut site, 3, DISKS_LABEL, String::new());
    assert_eq!(chosen(&mut site), [DISK, DISK, "pi-1/backups:"]);
    site.world.advance_clock(REBUILD_AFTER);
    assert_eq!(chosen(&mut site), [SECOND, THIRD, "pi-1/backups:"]);
    enable(&mut site, Some(DISK));
    assert!(!is_automatic(&site.world.state, DISK));
}

#[test]
fn a_share_and_a_read_only_small_or_exposed_disk_are_not_chosen() {
    for flaw in ["share", "read-only", "small", "exposed"] {
        let mut site = site_with(&[1]);
        let node = usb(3).node.filter(|_| flaw != "share");
        mount(&mut site, 3, DiskSpec { node, is_read_only: flaw == "read-only", ..usb(3) });
        let disks = [("usb".to_owned(), if flaw == "small" { 8 } else { 900 })].into();
        publish(&mut site, 3, SPACE_LABEL, FreeSpace { data: Some(100), disks }.label());
        if flaw == "exposed" {
            site.world.create(with("player", 1, &["/mnt/usb:ro"]));
        }
        assert_eq!(enable(&mut site, None)[0], SECOND, "{flaw}");
    }
}

#[test]
fn a_disk_that_is_too_small_for_a_stack_is_not_preferred() {
    let mut site = Site::new();
    let mut spec = on(1, with("db", 1, &["rows"]));
    spec.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
    site.deploy(spec);
    mount(&mut site, 3, usb(3));
    set_free(&mut site, 2, Some(100));
    let disks = [("usb".to_owned(), 30)].into();
    publish(&mut site, 3, SPACE_LABEL, FreeSpace { data: Some(10), disks }.label());
    for (gib, expected) in [(20_u64, DISK), (50, SECOND), (500, SECOND)] {
        let sizes = [((id(1), "rows".to_owned()), gib << 30)].into();
        let facts = Facts { sizes, ..Facts::default() };
        let backup = BackupPolicy { schedule: "@daily".to_owned(), ..BackupPolicy::default() };
        let policy = StackPolicy { backup, ..StackPolicy::default() };
        let planned = plan(&site.world.state, "shop", policy, &facts).unwrap();
        assert_eq!(planned.default_target.as_deref(), Some(expected), "{gib} GiB");
    }
}

#[test]
fn a_filling_target_is_one_problem_until_no_schedule_uses_it() {
    let titles = |site: &Site| {
        let all = problems::list(&site.world.state, site.world.now).into_iter();
        let filling =
            all.filter(|problem| problem.kind == problems::ProblemKind::BackupTargetFilling);
        Vec::from_iter(filling.map(|problem| problem.title))
    };
    for (target, location, name) in
        [(SECOND, "backups:", "backups on pi-2"), ("nas:home", "nas:home", "nas:home")]
    {
        let mut site = site_with(&[1]);
        enable(&mut site, Some(target));
        for node in [2, 3] {
            let is_share = target == location;
            let about = About::FillingTarget { location: location.to_owned(), is_share };
            let warnings = [(problems::Source::Backups, about.warning("little space".to_owned()))];
            let label = Onsets::default().label(id(node), site.world.now, warnings).unwrap();
            publish(&mut site, node, CONDITIONS_LABEL, label);
        }
        assert_eq!(titles(&site), [format!("Backup target {name} is filling up")]);
        enable(&mut site, Some("pi-2/larger:"));
        assert!(titles(&site).is_empty());
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn jitter_does_not_affect_the_choice(free in 4..500_u64, jitter in [0..2_u64, 0..2_u64]) {
        let mut site = site_with(&[1; 4]);
        set_free(&mut site, 2, Some(free + jitter[0]));
        set_free(&mut site, 3, Some(free + jitter[1]));
        assert_eq!(enable(&mut site, None), [SECOND, THIRD, SECOND, THIRD]);
    }

    #[test]
    fn a_target_is_on_another_node_and_stays_when_space_and_disks_change(
        nodes in proptest::collection::vec(1..=3_u128, 1..6),
        free in proptest::collection::vec(option::of(0..200_u64), 6),
        disk_node in 1..=3_u128,
        is_disk_late in proptest::bool::ANY,
    ) {
        let mut site = site_with(&nodes);
        (1..=3).zip(&free).for_each(|(node, free)| set_free(&mut site, node, *free));
        if !is_disk_late {
            mount(&mut site, disk_node, usb(disk_node));
        }
        let first = enable(&mut site, None);
        assert_eq!(first.len(), nodes.len());
        for (target, node) in first.iter().zip(&nodes) {
            assert!(!target.starts_with(&format!("pi-{node}/")), "{target}");
        }
        (1..=3).zip(&free[3..]).for_each(|(node, free)| set_free(&mut site, node, *free));
        if is_disk_late {
            mount(&mut site, disk_node, usb(disk_node));
        }
        site.world.advance_clock(REBUILD_AFTER);
        assert_eq!(chosen(&mut site), first);
    }
}
