//! The capture plan: groups, dump scope and the rules that nodes get.

use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BACKUP_DUMPS_LABEL, BACKUP_LABEL, BACKUP_RESTORE_LABEL,
    BACKUP_TARGET_LABEL, STACK_LABEL, ServiceSpec,
};

use super::{Site, on, with};
use crate::{
    backup::{
        Group, Method, encryption::archived_applications, method, offsite::contents,
        scheduled_stacks, service_rules, stack_group,
    },
    world::id,
};

type Pairs<'a> = &'a [(&'a str, &'a str)];

const DUMP: Pairs<'_> = &[(BACKUP_COMMAND_LABEL, "dump"), (BACKUP_RESTORE_LABEL, "load")];
const DAILY: Pairs<'_> = &[(BACKUP_LABEL, "@daily"), (BACKUP_TARGET_LABEL, "usb:")];
const SHOP: Pairs<'_> = &[(STACK_LABEL, "shop")];

fn service(name: &str, node: u128, mounts: &[&str], labels: &[Pairs<'_>]) -> ServiceSpec {
    let mut spec = on(node, with(name, 1, mounts));
    spec.labels.extend(labels.concat().into_iter().map(|(key, value)| (key.into(), value.into())));
    spec
}

fn site(services: impl IntoIterator<Item = ServiceSpec>) -> Site {
    let mut site = Site::new();
    for spec in services {
        site.deploy(spec);
    }
    site
}

fn names(group: &Group<'_>) -> String {
    Vec::from_iter(group.volumes.iter().map(|volume| &*volume.copy.name)).join(" ")
}

#[test]
fn a_dump_stands_only_for_its_own_database() {
    let cases: [(&[&str], Pairs<'_>, &str); 7] = [
        (&["rows", "photos:ro"], &[], "rows"),
        (&["rows", "photos"], &[], "rows"),
        (&["photos"], &[], ""),
        (&["rows", "media"], &[], ""),
        (&["watched", "config"], &[], ""),
        (&["rows", "wal", "media"], &[(BACKUP_DUMPS_LABEL, "rows, /1/")], "rows wal"),
        (&["rows", "photos:ro"], &[(BACKUP_DUMPS_LABEL, "photos,typo")], ""),
    ];
    for (mounts, scope, expected) in cases {
        let app = service("app", 1, &["photos", "watched:ro"], &[DAILY]);
        let site = site([app, service("db", 1, mounts, &[DUMP, DAILY, scope])]);
        let mut rules = service_rules(&site.world.state, id(1));
        assert!(rules.values().all(|labels| method(labels, false) == Method::Files));
        rules.retain(|_, labels| method(labels, true) != Method::Files);
        assert_eq!(Vec::from_iter(rules.into_keys()).join(" "), expected, "{mounts:?}");
    }
}

#[test]
fn the_rules_of_a_shared_volume_do_not_depend_on_service_ids() {
    let mut services = [("a", "data:ro"), ("b", "data"), ("c", "data")].map(|(name, mount)| {
        service(name, 1, &[mount], &[DAILY, &[(BACKUP_TARGET_LABEL, &format!("/{name}"))]])
    });
    for _ in 0..services.len() {
        services.rotate_left(1);
        let rules = service_rules(&site(services.clone()).world.state, id(1));
        assert_eq!(rules["data"][BACKUP_TARGET_LABEL], "/b");
    }
}

#[test]
fn a_group_is_a_stack_on_all_nodes_and_the_services_that_share_its_volumes() {
    let mut site = site([
        service("db", 1, &["rows"], &[SHOP, DAILY]),
        service("app", 2, &["photos"], &[SHOP, DAILY]),
        service("indexer", 2, &["photos:ro", "index"], &[]),
        service("other", 2, &["other"], &[]),
    ]);
    let state = &site.world.state;
    let groups = Vec::from_iter(contents(state, &[].into()).iter().map(names));
    assert_eq!(groups, ["index photos rows", "other"]);
    assert_eq!(names(&stack_group(state, "shop")), "photos rows");
    assert!(scheduled_stacks(&service_rules(state, id(1))["rows"]).eq(["shop"]));

    site.deploy(service("unscheduled", 3, &["cache"], &[SHOP]));
    assert_eq!(scheduled_stacks(&service_rules(&site.world.state, id(1))["rows"]).count(), 0);
}

#[test]
fn an_application_is_named_while_any_of_its_schedules_writes_archives() {
    let repository: Pairs<'_> = &[(bramble_cluster::BACKUP_FORMAT_LABEL, "repository")];
    let site = site([
        service("db", 1, &["rows"], &[SHOP, DAILY]),
        service("app", 2, &["photos"], &[SHOP, DAILY, repository]),
        service("wiki", 2, &["pages"], &[DAILY, repository]),
        service("unscheduled", 2, &["other"], &[]),
    ]);
    assert_eq!(Vec::from_iter(archived_applications(&site.world.state)), ["shop"]);
}
