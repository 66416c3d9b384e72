//! The schedule, format and retention that nodes get from policies and labels.

use bramble_cluster::{
    BACKUP_FORMAT_LABEL, BACKUP_LABEL, BACKUP_TARGET_LABEL, BackupFormat, BackupHistory,
    BackupPolicy, BackupRule, BackupTarget, ClusterState, Command, Labels, ProtectionCommand,
    STACK_LABEL, ServiceSpec, Timestamp,
};

use super::{Site, on, with};
use crate::{
    backup::{
        ServiceRules, awaits_start, effective_labels, permit_formats,
        policy::{NIGHTLY, format_for},
        scheduled_stacks, service_rules,
    },
    world::{admission, id},
};

const HOURLY_TIERS: &str = "@hourly 24h,7d,4w,12m repository";
const NIGHTLY_TIERS: &str = "0 3 * * * 24h,7d,4w,12m repository";
const NIGHTLY_ARCHIVES: &str = "0 3 * * * 7 archive";

fn member(name: &str, node: u128, mounts: &[&str]) -> ServiceSpec {
    let mut spec = on(node, with(name, 1, mounts));
    spec.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
    spec
}

fn new_policy() -> BackupPolicy {
    BackupPolicy {
        schedule: NIGHTLY.to_owned(),
        target: Some("pi-3/usb:".to_owned()),
        is_automatic: true,
        is_tiered: true,
        ..BackupPolicy::default()
    }
}

/// A stack on two nodes. `labels` are those of its volume `rows`.
fn shop(policy: BackupPolicy, labels: &[(&str, &str)]) -> Site {
    let mut site = Site::new();
    site.put(3, "usb").is_mount = true;
    let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    site.put(1, "rows").labels.extend(labels);
    site.deploy(member("db", 1, &["rows"]));
    site.deploy(member("app", 2, &["photos"]));
    site.world.apply(vec![Command::Protection(ProtectionCommand::SetDefault(Some(policy)))]);
    site
}

fn labels_of(site: &Site, name: &str) -> Labels {
    let volume = site.world.state.volumes().named(name).next().unwrap();
    effective_labels(&service_rules(&site.world.state, volume.node), name, &volume.copy.labels)
}

fn terms(site: &Site, name: &str) -> String {
    let labels = labels_of(site, name);
    let rule = BackupRule::of(&labels).unwrap().unwrap();
    format!("{} {} {}", labels[BACKUP_LABEL], rule.keep, format_for(&labels, &rule.target))
}

#[test]
fn only_repositories_on_a_disk_are_hourly_and_stored_settings_stay() {
    let stored = BackupPolicy { is_automatic: false, is_tiered: false, ..new_policy() };
    for (policy, expected) in [
        (new_policy(), HOURLY_TIERS),
        (BackupPolicy { target: Some("pi-3/backups:".to_owned()), ..new_policy() }, NIGHTLY_TIERS),
        (BackupPolicy { format: Some(BackupFormat::Archive), ..new_policy() }, NIGHTLY_ARCHIVES),
        (BackupPolicy { keep: Some(3), ..new_policy() }, "@hourly 3 repository"),
        (stored, "0 3 * * * 7 repository"),
    ] {
        assert_eq!(terms(&shop(policy, &[]), "rows"), expected);
    }
}

#[test]
fn labels_override_a_policy_and_alone_decide_for_other_targets() {
    let site = shop(new_policy(), &[(BACKUP_LABEL, "@weekly"), (BACKUP_TARGET_LABEL, "/own")]);
    assert_eq!(terms(&site, "rows"), "@weekly 7 archive");
    let site = shop(new_policy(), &[(BACKUP_FORMAT_LABEL, "archive")]);
    assert_eq!(terms(&site, "rows"), NIGHTLY_ARCHIVES);
    assert_eq!(terms(&site, "photos"), NIGHTLY_TIERS);

    let mut site = shop(new_policy(), &[(BACKUP_FORMAT_LABEL, "repository")]);
    let other = BackupTarget::parse("/other").unwrap();
    assert_eq!(format_for(&labels_of(&site, "photos"), &other), BackupFormat::Archive);
    site.world.apply(vec![Command::Protection(ProtectionCommand::SetDefault(None))]);
    assert_eq!(format_for(&labels_of(&site, "rows"), &other), BackupFormat::Repository);
}

#[test]
fn an_older_member_means_seven_nightly_archives() {
    let mut site = shop(new_policy(), &[(BACKUP_FORMAT_LABEL, "repository")]);
    site.world.apply(vec![Command::AdmitNode(Box::new(admission(4)))]);
    assert_eq!(terms(&site, "rows"), NIGHTLY_ARCHIVES);
    assert_eq!(terms(&site, "photos"), NIGHTLY_ARCHIVES);
}

#[test]
fn long_pauses_on_one_node_change_the_schedule_of_the_whole_stack() {
    let mut site = shop(new_policy(), &[]);
    let rows = site.world.state.volumes().local("rows", id(1)).unwrap().copy.id;
    for (are_long, expected) in [(true, NIGHTLY_TIERS), (false, HOURLY_TIERS)] {
        let command = ProtectionCommand::SetLongPauses(rows, are_long);
        site.world.apply(vec![Command::Protection(command)]);
        assert_eq!(terms(&site, "photos"), expected);
        assert!(scheduled_stacks(&labels_of(&site, "rows")).eq(["shop"]));
    }
}

#[test]
fn the_first_backup_waits_for_the_whole_stack_but_not_for_ever() {
    let waits = |site: &Site, minutes: u64| {
        let now = Timestamp::from_millis(minutes * 60_000);
        awaits_start(&labels_of(site, "rows"), &BackupHistory::default(), now)
    };
    let mut site = shop(new_policy(), &[]);
    site.world.create(member("web", 3, &[]));
    assert!(waits(&site, 29) && !waits(&site, 30));
    site.run();
    assert!(!waits(&site, 0));

    let stopped = site.world.create(member("mail", 3, &[]));
    site.world.scale(stopped, 0);
    assert!(!waits(&site, 0));
}

#[test]
fn the_label_of_an_untracked_volume_applies_unless_a_member_is_older() {
    let own = Labels::from([(BACKUP_FORMAT_LABEL.to_owned(), "repository".to_owned())]);
    let format = |state: &ClusterState| {
        let rules = permit_formats(state, "other,new", ServiceRules::new());
        format_for(&effective_labels(&rules, "new", &own), &BackupTarget::parse("/safe").unwrap())
    };
    assert_eq!(format(&ClusterState::default()), BackupFormat::Repository);
    let mut site = Site::new();
    assert_eq!(format(&site.world.state), BackupFormat::Repository);
    site.world.apply(vec![Command::AdmitNode(Box::new(admission(4)))]);
    assert_eq!(format(&site.world.state), BackupFormat::Archive);
}

#[test]
fn a_directory_is_hourly_once_a_node_reports_it_as_a_share() {
    for (is_shared, expected) in [(true, HOURLY_TIERS), (false, NIGHTLY_TIERS)] {
        let target = Some("/mnt/nas/backups".to_owned());
        let mut site = shop(BackupPolicy { target, ..new_policy() }, &[]);
        assert_eq!(terms(&site, "rows"), NIGHTLY_TIERS);
        site.put(1, "/mnt/nas").is_shared = is_shared;
        site.deploy(on(1, with("player", 1, &["/mnt/nas"])));
        assert_eq!(terms(&site, "rows"), expected);
    }
}
