//! Applies protection policies: which volumes to convert, which paths to import, and where backups go.

pub mod plan;
pub mod targets;

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::{
    ClusterState, Command, FILE_LABEL, Feature, PathImport, Protection, ProtectionCommand, Service,
    Timestamp, Volume, path_volume_name,
};

use self::targets::Targets;
use crate::{data::of_volume, draft::Draft, timing::REBUILD_AFTER};

/// Plans the next step of every policy.
pub(crate) fn reconcile(state: &ClusterState, draft: &mut Draft<'_>) {
    let mut commands = Vec::new();
    let mut binds = state.services().values().flat_map(|service| service.spec.task.bound_paths());
    if state.volumes().path_volumes().next().is_some()
        && binds.any(|path| state.volume_for_path(&path).is_some())
        && state.supports(Feature::Protection)
    {
        commands.push(ProtectionCommand::Redirect);
    }
    if let Some(protection) = state.protection() {
        commands.extend(conversions(state));
        let imports = protection.imports.iter().filter(|(_, import)| import.error.is_empty());
        commands.extend(imports.filter_map(|(path, _)| advance_import(state, path)));
        commands.extend(target_changes(state, protection, draft));
    }
    commands.into_iter().for_each(|command| draft.last_command(Command::Protection(command)));
}

/// The services whose tasks depend on more than their own volumes.
pub(crate) fn dependents(state: &ClusterState) -> impl Iterator<Item = &Service> {
    let is_used = state.protection().is_some() || state.volumes().path_volumes().next().is_some();
    let services = state.services().values().take_while(move |_| is_used).map(|service| &**service);
    services.filter(|service| {
        state.policy_of(&service.spec).is_some() || service.spec.task.bound_paths().next().is_some()
    })
}

/// The volumes with data of each application.
pub fn applications(state: &ClusterState) -> BTreeMap<&str, Vec<&Volume>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for volume in
        state.volumes().all().values().filter(|it| !it.copy.is_shared && !it.is_superseded)
    {
        let users =
            of_volume(state, volume).filter(|data| !data.is_borrowed()).map(|data| data.service);
        for application in BTreeSet::from_iter(users.map(|user| user.spec.application())) {
            all.entry(application).or_default().push(&**volume);
        }
    }
    all
}

/// The services of a stack, or the service of that name.
pub fn members<'a>(
    state: &'a ClusterState,
    application: &'a str,
) -> impl Iterator<Item = &'a Service> {
    let services = state.services().values().map(|service| &**service);
    services.filter(move |service| service.spec.application() == application)
}

fn conversions(state: &ClusterState) -> Vec<ProtectionCommand> {
    let (mut commands, mut roots) = (Vec::new(), BTreeSet::new());
    for volume in state.volumes().all().values().filter(|volume| state.awaits_replication(volume)) {
        if !volume.copy.is_path() {
            commands.push(ProtectionCommand::Replicate(volume.copy.id));
            continue;
        }
        let root = state.import_root(&volume.copy.name);
        let is_file = root == volume.copy.name && volume.copy.labels.contains_key(FILE_LABEL);
        if state.running_import(&root).is_none() && roots.insert(root.clone()) {
            let import = PathImport { node: volume.node, is_file, error: String::new() };
            commands.push(ProtectionCommand::StartImport(root, import));
        }
    }
    commands
}

fn advance_import(state: &ClusterState, path: &str) -> Option<ProtectionCommand> {
    let abort = |reason: String| Some(ProtectionCommand::AbortImport(path.to_owned(), reason));
    let mut volumes = state.volumes().named(&path_volume_name(path));
    let Some(volume) = volumes.find(|volume| volume.awaited_path() == Some(path)) else {
        return abort("its node could not create the volume".to_owned());
    };
    if volume.replication.is_some() || volume.is_new() {
        return None;
    }
    let outage = state.volume_outage(volume).map(|_| "its node is unavailable".to_owned());
    match outage.or_else(|| state.conversion_obstacle(volume)) {
        Some(reason) => abort(reason),
        None => volume.is_usable().then_some(ProtectionCommand::Replicate(volume.copy.id)),
    }
}

/// Whether a policy leaves the choice of an application's backup target to the leader.
fn needs_target(state: &ClusterState, application: &str) -> bool {
    members(state, application).next().is_some_and(|service| {
        state.backup_policy(&service.spec).is_some_and(|policy| policy.target.is_none())
            && state.scheduled_member(service).is_none()
    })
}

fn target_changes(
    state: &ClusterState,
    protection: &Protection,
    draft: &mut Draft<'_>,
) -> Vec<ProtectionCommand> {
    let mut desired = BTreeMap::new();
    let mut targets = Targets::of(state);
    for (application, volumes) in applications(state) {
        if needs_target(state, application) {
            let is_lost = |down_since: Timestamp| draft.has_elapsed(down_since, REBUILD_AFTER);
            let target = targets.assign(application, &volumes, is_lost);
            desired.extend(target.map(|target| (application, target)));
        }
    }
    let names = protection.targets.keys().map(String::as_str).chain(desired.keys().copied());
    let changed = BTreeSet::from_iter(
        names.filter(|name| protection.targets.get(*name) != desired.get(name)),
    );
    let command =
        |name: &str| ProtectionCommand::SetTarget(name.to_owned(), desired.get(name).cloned());
    changed.into_iter().map(command).collect()
}
