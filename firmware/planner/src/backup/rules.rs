//! Which volumes the backup labels of services apply to.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BACKUP_FORMAT_LABEL, BACKUP_KEEP_LABEL, BACKUP_LABEL,
    BACKUP_RESTORE_LABEL, BACKUP_TARGET_LABEL, BACKUP_TIMEOUT_LABEL, BackupFormat, BackupRule,
    BackupTarget, CLUSTER_ZONE_KEY, ClusterState, Feature, Labels, NodeId, Retention, Service,
    Slot, TIME_ZONE_LABEL,
};

use super::capture::{Group, groups, has_data, stack_group};
use super::pauses::LONG_PAUSES_KEY;
use super::policy::{AUTOMATIC_KEY, Policies, REASON_KEY, REPOSITORIES_KEY, permit_format_label};
use super::rollbacks::{ROLLED_BACK_KEY, Rollbacks};
use super::schedule::STARTING_KEY;
use crate::data::{DataMount, of_slot, treatment::dumped_names};

/// The entry of a rule that names the service it comes from. Dump commands run in that service.
pub const SERVICE_KEY: &str = "service";
/// The entry that is equal for the volumes of one application.
pub const GROUP_KEY: &str = "group";
/// The entry that is present while the application's backups wait for another activity.
pub const LOCKED_KEY: &str = "locked";
/// The entry behind [`scheduled_stacks`].
const STACKS_KEY: &str = "stacks";
const DUMP_KEYS: [&str; 4] =
    [BACKUP_COMMAND_LABEL, BACKUP_RESTORE_LABEL, BACKUP_TIMEOUT_LABEL, SERVICE_KEY];

/// The backup labels of services, by volume name or bind path.
pub type ServiceRules = BTreeMap<String, Labels>;

/// The rules for the volumes and writable binds that services have on a node. They carry the node's
/// part of the capture plan, so that it can follow the plan without a leader.
pub fn service_rules(state: &ClusterState, node: NodeId) -> ServiceRules {
    let mut rules = inherited_labels(state, node);
    let zones = state.settings().zone_history();
    for volume in state.volumes().on_node(node) {
        let needs_rule = !volume.users.is_empty() || !zones.is_empty();
        if volume.copy.labels.contains_key(BACKUP_LABEL) && needs_rule {
            rules.entry(volume.copy.name.clone()).or_default();
        }
    }
    add_repository_entries(state, node, &mut rules);
    if rules.is_empty() {
        return rules;
    }
    rules.values_mut().for_each(|rule| add_cluster_zone(state, rule));
    let rollbacks = Rollbacks::of(state);
    for volume in state.volumes().on_node(node) {
        if let Some(at) = rollbacks.last(&volume.copy.name, Some(volume.copy.id))
            && let Some(rule) = rules.get_mut(&volume.copy.name)
        {
            rule.insert(ROLLED_BACK_KEY.to_owned(), at.as_millis().to_string());
        }
    }
    let mut add = |group: &Group<'_>, key: &str, value: &str| {
        for volume in group.volumes.iter().filter(|volume| volume.node == node) {
            if let Some(rule) = rules.get_mut(&volume.copy.name) {
                let list =
                    rule.get(key).map_or_else(|| value.to_owned(), |old| format!("{old},{value}"));
                rule.insert(key.to_owned(), list);
            }
        }
    };
    let volumes = state.volumes().all().values().map(|volume| &**volume);
    let mut inherited = BTreeMap::new();
    for group in groups(state, volumes.filter(|volume| has_data(state, volume))) {
        add(&group, GROUP_KEY, &group.volumes[0].copy.name);
        if group.is_locked(state) {
            add(&group, LOCKED_KEY, "true");
        }
        if group.is_starting(state) {
            add(&group, STARTING_KEY, "true");
        }
        for stack in &group.stacks {
            let members = stack_group(state, stack);
            let mut schedules: Vec<_> = rules_of(state, &members, &mut inherited)
                .into_iter()
                .map(|rule| rule.map(|rule| (rule.schedule, rule.target)))
                .collect();
            schedules.dedup();
            if matches!(schedules[..], [Some(_)]) {
                add(&members, STACKS_KEY, stack);
            }
        }
    }
    rules
}

/// Lets the format labels of a node's volumes take effect, even if the cluster does not track them.
/// `names` is separated by commas.
pub fn permit_formats(state: &ClusterState, names: &str, mut rules: ServiceRules) -> ServiceRules {
    if !names.is_empty() && state.supports(Feature::Repositories) {
        for name in names.split(',') {
            let rule = rules.entry(name.to_owned()).or_default();
            rule.insert(REPOSITORIES_KEY.to_owned(), true.to_string());
        }
    }
    rules
}

/// The stacks of a volume in which all volumes have one schedule and target.
pub fn scheduled_stacks(rule: &Labels) -> impl Iterator<Item = &str> {
    rule.get(STACKS_KEY).map_or("", String::as_str).split_terminator(',')
}

/// The labels that apply to a volume. Its own override those of its service.
pub fn effective_labels(rules: &ServiceRules, name: &str, own: &Labels) -> Labels {
    let mut labels = rules.get(name).cloned().unwrap_or_default();
    let reserved = [
        SERVICE_KEY,
        GROUP_KEY,
        LOCKED_KEY,
        STACKS_KEY,
        ROLLED_BACK_KEY,
        CLUSTER_ZONE_KEY,
        AUTOMATIC_KEY,
        REASON_KEY,
        REPOSITORIES_KEY,
        LONG_PAUSES_KEY,
        STARTING_KEY,
    ];
    // A policy's tiers would keep dozens of full copies.
    if labels.contains_key(REASON_KEY)
        && BackupFormat::of(own) == Ok(Some(BackupFormat::Archive))
        && labels.get(BACKUP_KEEP_LABEL) == Some(&Retention::TIERED.to_string())
    {
        labels.remove(BACKUP_KEEP_LABEL);
    }
    labels.extend(own.clone().into_iter().filter(|(key, _)| !reserved.contains(&key.as_str())));
    labels
}

/// The targets that a stack's services and volumes name.
pub fn stack_targets(state: &ClusterState, stack: &str) -> BTreeSet<String> {
    let services = state.services_of(stack).map(|service| state.backup_labels(service));
    let volumes = stack_group(state, stack).volumes.into_iter();
    let volumes = volumes.map(|volume| Cow::Borrowed(&volume.copy.labels));
    services.chain(volumes).filter_map(|labels| labels.get(BACKUP_TARGET_LABEL).cloned()).collect()
}

/// Which backups of a stack to keep in a target; `None` if no schedule manages that target.
pub fn stack_keep(
    state: &ClusterState,
    group: &Group<'_>,
    target: &BackupTarget,
) -> Option<Retention> {
    let rules = rules_of(state, group, &mut BTreeMap::new()).into_iter().flatten();
    rules.filter(|rule| rule.target == *target).map(|rule| rule.keep).reduce(Retention::union)
}

/// Every backup target that a service or a volume names, including those of lost volumes.
pub fn targets(state: &ClusterState) -> BTreeSet<String> {
    let services = state.services().values().map(|service| state.backup_labels(service));
    let volumes = state.volumes().all().values().map(|volume| Cow::Borrowed(&volume.copy.labels));
    services.chain(volumes).filter_map(|labels| labels.get(BACKUP_TARGET_LABEL).cloned()).collect()
}

/// Lets format labels take effect, and adds what the cluster knows about each volume's pauses.
fn add_repository_entries(state: &ClusterState, node: NodeId, rules: &mut ServiceRules) {
    if !state.supports(Feature::Repositories) {
        return;
    }
    rules.values_mut().for_each(|rule| permit_format_label(state, rule));
    for copy in state.volumes().on_node(node).map(|volume| &volume.copy) {
        if copy.labels.contains_key(BACKUP_FORMAT_LABEL) {
            let rule = rules.entry(copy.name.clone()).or_default();
            rule.insert(REPOSITORIES_KEY.to_owned(), true.to_string());
        }
        if state.protection().is_some_and(|protection| protection.long_pauses.contains(&copy.id))
            && let Some(rule) = rules.get_mut(&copy.name)
        {
            rule.insert(LONG_PAUSES_KEY.to_owned(), true.to_string());
        }
    }
}

fn add_cluster_zone(state: &ClusterState, rule: &mut Labels) {
    let zones = state.settings().zone_history();
    if !zones.is_empty() {
        rule.insert(CLUSTER_ZONE_KEY.to_owned(), zones.to_owned());
    }
}

/// The rule of each volume. `inherited` caches [`inherited_labels`].
fn rules_of(
    state: &ClusterState,
    group: &Group<'_>,
    inherited: &mut BTreeMap<NodeId, ServiceRules>,
) -> Vec<Option<BackupRule>> {
    let rules = group.volumes.iter().map(|volume| {
        let rules =
            inherited.entry(volume.node).or_insert_with(|| inherited_labels(state, volume.node));
        let mut labels = effective_labels(rules, &volume.copy.name, &volume.copy.labels);
        add_cluster_zone(state, &mut labels);
        BackupRule::of(&labels).ok()?
    });
    rules.collect()
}

/// Among services that share a volume, one with a schedule wins, then a writer, then the first by
/// name. The dump labels come from the service whose dump stands for the volume.
pub(super) fn inherited_labels(state: &ClusterState, node: NodeId) -> ServiceRules {
    let mut offers = BTreeMap::<String, BTreeMap<_, Labels>>::new();
    let policies = Policies::of(state);
    for service in state.services().values() {
        let all = &*state.backup_labels(service);
        if !all.keys().any(|key| key.starts_with(BACKUP_LABEL)) {
            continue;
        }
        for slot in slots_on(state, service, node) {
            let has_dump = all.contains_key(BACKUP_COMMAND_LABEL);
            let dumped =
                if has_dump { dumped_names(state, service, slot) } else { BTreeSet::new() };
            for source in of_slot(state, service, slot).filter(DataMount::is_backed_up) {
                let is_read_only = source.mount.is_read_only;
                let mut labels = all.clone();
                labels.retain(|key, _| match key.as_str() {
                    BACKUP_COMMAND_LABEL => dumped.contains(&source.name),
                    // Earlier releases stored a dump for every volume, and those must restore.
                    BACKUP_RESTORE_LABEL => !is_read_only,
                    key => key.starts_with(BACKUP_LABEL) || key == TIME_ZONE_LABEL,
                });
                let volume = state.volumes().local(&source.name, node);
                let format = volume.and_then(|volume| volume.copy.labels.get(BACKUP_FORMAT_LABEL));
                labels
                    .extend(format.map(|format| (BACKUP_FORMAT_LABEL.to_owned(), format.clone())));
                if volume.is_none_or(|volume| !volume.copy.labels.contains_key(BACKUP_LABEL)) {
                    policies.complete(service, &mut labels);
                }
                labels.insert(SERVICE_KEY.to_owned(), service.spec.name.clone());
                let rank = (!all.contains_key(BACKUP_LABEL), is_read_only, &service.spec.name);
                offers.entry(source.name).or_default().insert(rank, labels);
            }
        }
    }
    let rules = offers.into_iter().filter_map(|(name, offers)| {
        let mut rule = offers.values().next()?.clone();
        if let Some(database) =
            offers.values().find(|offer| offer.contains_key(BACKUP_COMMAND_LABEL))
        {
            rule.retain(|key, _| !DUMP_KEYS.contains(&key.as_str()));
            rule.extend(
                database.clone().into_iter().filter(|(key, _)| DUMP_KEYS.contains(&key.as_str())),
            );
        }
        Some((name, rule))
    });
    rules.collect()
}

/// The slots that run on a node or have data there.
fn slots_on(state: &ClusterState, service: &Service, node: NodeId) -> BTreeSet<Slot> {
    let users = state.volumes().on_node(node).flat_map(|volume| &volume.users);
    let bound = users.filter(|user| user.service == service.spec.name).map(|user| user.slot);
    let untracked = service.volumes.iter().filter(|(_, place)| place.node == node);
    let running = state.tasks_of(service.id).filter(|it| it.node == Some(node) && state.runs(it));
    bound.chain(untracked.map(|(slot, _)| *slot)).chain(running.map(|task| task.slot)).collect()
}
