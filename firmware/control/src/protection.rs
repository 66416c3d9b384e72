//! Sets the policies that replicate and back up applications. These operations run on the leader,
//! which carries a policy out whether or not the client stays connected.

pub mod encryption;
mod settings;
mod status;
pub mod untracked;

use std::collections::BTreeSet;

use bramble_api_types::protection::{
    BackupSettings, PlannedAction, PlannedData, ProtectRequest, ProtectionPlan,
};
use bramble_cluster::{
    BackupTarget, ClusterState, Command, Feature, ProtectionCommand, StackPolicy, VolumeCommand,
};
use bramble_planner::{
    data::names::{Selection, select},
    protection::{
        applications,
        plan::{self, Action, Facts, Plan},
        targets::{can_choose, suggestion},
    },
    volumes::plan_move,
};

use self::settings::{effective, merged};
pub use self::status::status;
use crate::{
    Control, ControlError,
    volume_survey::{Query, Survey},
};

/// For the estimates: an SD card copies onto itself at about half its sequential write speed.
const COPY_BYTES_PER_SECOND: u64 = 8 << 20;
/// The limit of a resync.
const SYNC_BYTES_PER_SECOND: u64 = 20 << 20;
/// The time to stop a stack, create its images and start it again.
const RESTART_SECONDS: u64 = 20;
const NO_TARGET: &str = "no other node can hold the backups: name a disk or share with --to";

/// Enables, changes or, with `None`, disables the backups of all applications.
pub async fn set_default(
    control: &Control,
    settings: Option<BackupSettings>,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let current = state.protection().and_then(|protection| protection.default.as_ref());
    let settings = settings.map(|settings| checked_target(&state, settings)).transpose()?;
    let policy = settings.map(|settings| merged(&state, settings, current)).transpose()?;
    if policy.as_ref().is_some_and(|policy| policy.target.is_none()) && !can_choose(&state) {
        let example = suggestion(&state).map(|target| format!(", such as {target}"));
        return Err(ControlError::Conflict(format!(
            "{NO_TARGET}{}; nothing was changed",
            example.unwrap_or_default()
        )));
    }
    submit(control, ProtectionCommand::SetDefault(policy)).await
}

/// Plans the protection of a stack and, unless `is_dry_run`, starts it.
pub async fn protect(
    control: &Control,
    stack: String,
    request: ProtectRequest,
    is_dry_run: bool,
) -> Result<ProtectionPlan, ControlError> {
    let state = control.cluster.state();
    state.require(Feature::Protection)?;
    if state.services_of(&stack).next().is_none() {
        return Err(ControlError::NotFound { kind: "stack", name: stack });
    }
    let request = ProtectRequest { backup: checked_target(&state, request.backup)?, ..request };
    let policy = policy(&state, &stack, request)?;
    let query = Query { measured: plan::measured_names(&state, &stack), ..Query::default() };
    let facts = facts(Survey::take(control, &query).await);
    let plan = plan::plan(&state, &stack, policy, &facts)?;
    let described = describe(&state, &plan, &facts);
    if !is_dry_run {
        if !described.refusal.is_empty() {
            return Err(ControlError::Conflict(format!(
                "{}; nothing was changed",
                described.refusal
            )));
        }
        let Plan { policy, inputs, default_target, .. } = plan;
        let target =
            default_target.map(|target| ProtectionCommand::SetTarget(stack.clone(), Some(target)));
        let protect = ProtectionCommand::Protect { stack, policy: Box::new(policy), inputs };
        let mut commands = vec![Command::Protection(protect)];
        commands.extend(target.map(Command::Protection));
        control.cluster.change_all(commands).await?;
    }
    Ok(described)
}

/// Removes a stack's policy. Its backups stay, and its volumes become plain again.
pub async fn unprotect(control: &Control, stack: String) -> Result<(), ControlError> {
    submit(control, ProtectionCommand::Unprotect(stack)).await
}

/// Hands all volumes of a stack over to their second node.
pub async fn test_failover(control: &Control, stack: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let refuse = |reason: String| {
        ControlError::Conflict(format!("stack {stack} cannot fail over: {reason}"))
    };
    if state.services_of(stack).any(|service| service.is_stopped) {
        return Err(refuse("it is stopped, so the test would prove nothing".to_owned()));
    }
    let volumes = applications(&state).remove(stack);
    let volumes =
        volumes.ok_or_else(|| refuse("it has no volumes, or does not exist".to_owned()))?;
    let (mut commands, mut moved) = (Vec::new(), BTreeSet::new());
    for volume in volumes {
        let name = &volume.copy.name;
        let Some(to) = state.failover_node(volume).and_then(|node| state.node(node)) else {
            let gap = state.redundancy_gap(volume).unwrap_or_else(|| "it has one copy".to_owned());
            return Err(refuse(format!("{name}: {gap}")));
        };
        let group = plan_move(&state, volume, to).map_err(|error| refuse(error.to_string()))?;
        let ids = BTreeSet::from_iter(group.iter().map(|member| member.copy.id));
        if moved.is_disjoint(&ids) {
            moved.extend(&ids);
            commands.push(Command::Volume(VolumeCommand::StartMigration { ids, to: to.id }));
        }
    }
    for command in commands {
        control.cluster.change(command).await?;
    }
    Ok(())
}

async fn submit(control: &Control, command: ProtectionCommand) -> Result<(), ControlError> {
    control.cluster.state().require(Feature::Protection)?;
    control.cluster.change(Command::Protection(command)).await.map(drop)
}

/// A mistyped node must not replace a target that works. A directory on an adopted disk gets that
/// disk's node, so that all nodes reach it.
fn checked_target(
    state: &ClusterState,
    settings: BackupSettings,
) -> Result<BackupSettings, ControlError> {
    let target = settings.target.as_deref().and_then(BackupTarget::parse);
    if let Some(BackupTarget::Directory(path)) = &target
        && let Some((name, disk)) = state.disk_at(path)
        && let Some((_, host)) = &disk.node
    {
        let directory = path[disk.path.len()..].trim_matches('/');
        return Ok(BackupSettings {
            target: Some(format!("{host}/{name}:{directory}")),
            ..settings
        });
    }
    let Some(BackupTarget::Volume { node: Some(name), .. }) = target else { return Ok(settings) };
    let mut nodes = state.nodes().values();
    if nodes.any(|node| node.names().any(|own| own == name) || node.id.to_string() == name) {
        return Ok(settings);
    }
    Err(ControlError::BadRequest(format!("target node {name} not found; nothing was changed")))
}

fn policy(
    state: &ClusterState,
    stack: &str,
    request: ProtectRequest,
) -> Result<StackPolicy, ControlError> {
    let protection = state.protection();
    let old = protection.and_then(|protection| protection.stacks.get(stack));
    let inherited = old.map(|old| &old.backup).or_else(|| protection?.default.as_ref());
    let mut policy = StackPolicy {
        replicates: request.replicate.or_else(|| Some(old?.replicates)).unwrap_or(true),
        backup: merged(state, request.backup, inherited)?,
        ..old.cloned().unwrap_or_default()
    };
    let excluded = selected(state, stack, &request.exclude, true)?;
    let caches = selected(state, stack, &request.caches, true)?;
    let included = selected(state, stack, &request.include, false)?;
    let repeated = &(&excluded & &caches) | &(&included & &(&excluded | &caches));
    if let Some(name) = repeated.first() {
        return Err(ControlError::BadRequest(format!(
            "{name} is named by more than one of --exclude, --cache and --include"
        )));
    }
    for name in excluded.iter().chain(&caches) {
        let volumes = || state.volumes().named(name);
        if volumes().any(|volume| volume.replication.is_some()) {
            return Err(ControlError::Conflict(format!(
                "{name} is replicated: run `bramble stack unprotect {stack}` or `bramble volume \
                 replicate {name} --replicas 1` first"
            )));
        }
        let is_foreign =
            |volume| state.services_using(volume).iter().any(|it| it.spec.stack() != Some(stack));
        if caches.contains(name) && volumes().any(is_foreign) {
            return Err(ControlError::Conflict(format!(
                "{name} cannot be a cache: another application uses it"
            )));
        }
    }
    let changed = &(&excluded | &caches) | &included;
    policy.excluded = &(&policy.excluded - &changed) | &excluded;
    policy.caches = &(&policy.caches - &changed) | &caches;
    Ok(policy)
}

/// The data that arguments name. An ambiguous one may add protection, but never removes it.
fn selected(
    state: &ClusterState,
    stack: &str,
    entries: &[String],
    is_left_out: bool,
) -> Result<BTreeSet<String>, ControlError> {
    let mut all = BTreeSet::new();
    for entry in entries {
        let Selection { names, is_ambiguous } = select(state, stack, entry);
        if names.is_empty() {
            return Err(ControlError::BadRequest(format!(
                "stack {stack} has no mount `{entry}`: expected a volume name, a bind source or a \
                 path in a container"
            )));
        }
        if is_ambiguous && is_left_out {
            let choices = Vec::from_iter(names).join(", ");
            return Err(ControlError::BadRequest(format!(
                "`{entry}` is ambiguous: name one of {choices}"
            )));
        }
        all.extend(names);
    }
    Ok(all)
}

fn facts(survey: Survey) -> Facts {
    let mut facts = Facts::default();
    for (node, report) in survey.reports {
        facts.free.insert(node, report.free);
        facts.partial.extend(report.partial.into_iter().map(|name| (node, name)));
        for (name, (bytes, is_file)) in report.sizes {
            facts.files.extend(is_file.then(|| (node, name.clone())));
            facts.sizes.insert((node, name), bytes);
        }
    }
    facts
}

fn describe(state: &ClusterState, plan: &Plan, facts: &Facts) -> ProtectionPlan {
    let items = plan.items.iter().map(|item| {
        let (action, size) = match item.action {
            Action::Replicate(size) => (PlannedAction::Replicate, size),
            Action::Replicated => (PlannedAction::Replicated, 0),
            Action::BackUp(_) => (PlannedAction::BackUp, 0),
            Action::Exclude => (PlannedAction::Exclude, 0),
            Action::Cache => (PlannedAction::Cache, 0),
        };
        let node = state.node(item.node).map(|node| node.description.hostname.clone());
        let name = item.name.clone();
        let bytes = item.bytes;
        let is_unmeasured = node.is_some() && !facts.free.contains_key(&item.node);
        let is_partial = is_unmeasured || facts.partial.contains(&(item.node, name.clone()));
        PlannedData { name, node: node.unwrap_or_default(), action, bytes, size, is_partial }
    });
    let items = Vec::from_iter(items);
    let converted = || items.iter().filter(|item| item.size > 0);
    let copied = converted().map(|item| item.bytes).reduce(u64::saturating_add);
    let (schedule, target) = plan.backup.clone().unwrap_or_default();
    let is_kept = |item: &&plan::Item| !matches!(item.action, Action::Exclude | Action::Cache);
    let silent =
        plan.items.iter().filter(is_kept).find(|item| !facts.free.contains_key(&item.node));
    let refusal = if let Some(item) = silent {
        format!("{} is on {}, which does not respond", item.name, state.hostname(item.node))
    } else if let Some((node, bytes)) = plan.shortage {
        let bound = if converted().any(|item| item.is_partial) { "at least " } else { "" };
        format!(
            "{} needs {bound}{} MiB more free space: free it, leave media out with --exclude, or use \
             --no-replication",
            state.hostname(node),
            bytes.div_ceil(1 << 20)
        )
    } else if plan.backup.is_none() && plan.items.iter().any(|item| is_kept(&item)) {
        NO_TARGET.to_owned()
    } else {
        String::new()
    };
    ProtectionPlan {
        second_node: plan.policy.second.map(|node| state.hostname(node)).unwrap_or_default(),
        replication_unavailable: plan.unavailable.clone().unwrap_or_default(),
        schedule,
        target,
        backups: effective(&plan.rule),
        downtime_seconds: copied.map_or(0, |bytes| RESTART_SECONDS + bytes / COPY_BYTES_PER_SECOND),
        sync_seconds: converted().map(|item| item.size / SYNC_BYTES_PER_SECOND).sum(),
        ties: plan.ties.clone(),
        refusal,
        items,
    }
}
