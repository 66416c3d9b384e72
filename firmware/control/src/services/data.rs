//! Keeps a new or updated service with its data, whichever client sends the specification.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use bramble_cluster::{
    ClusterState, DIRECTORY_LABEL, Labels, Mount, MountClass, MountKind, RESTORED_FROM_LABEL,
    SUBPATH_LABEL, Service, ServiceMode, ServiceSpec, Slot, has_shared_options, is_within,
};
use bramble_compose::stack::STACK_LABEL;
use bramble_planner::{
    data::of_slot,
    volumes::{handover, options::unapplied},
};

use super::replicated_mounts;
use crate::{
    Control, ControlError,
    volume_survey::{Query, Survey},
};

/// The label of a volume that stands in for an anonymous one. Its value is the mount's target.
pub const ANONYMOUS_LABEL: &str = "bramble.anonymous";
/// The service label that lists, separated by commas, bind sources that may replace earlier data.
const NEW_BIND_LABEL: &str = "bramble.new-bind";

/// Applies the rules of this module to a request. `previous` is the specification that it replaces.
pub async fn protect(
    control: &Control,
    spec: &mut ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    replicated_mounts::check(&state, spec, previous).map_err(ControlError::BadRequest)?;
    keep_anonymous_volumes(spec, previous);
    keep_mount_requirement(spec, previous);
    check_binds(&state, spec, previous).map_err(ControlError::Conflict)?;
    // On an update, an external volume looks like one from `--mount-add`, which is created.
    let has_external = previous.is_none() && external_volumes(spec).next().is_some();
    let has_options = changed_options(spec, previous).any(|(name, options)| {
        let had_options = previous.and_then(|it| options_of(it, name)).is_some();
        !options.is_empty() || had_options || state.volumes().named(name).any(|it| it.copy.is_mount)
    });
    if has_external || has_options {
        let survey = Survey::take(control, &Query::default()).await;
        if has_external {
            check_external(&state, &survey, spec).map_err(ControlError::BadRequest)?;
        }
        check_options(&state, &survey, spec, previous).map_err(ControlError::Conflict)?;
    }
    Ok(())
}

/// Warnings for the Docker API, which accepts what a stack deployment refuses or overrides.
pub(super) fn writer_warnings(state: &ClusterState, spec: &ServiceSpec) -> Vec<String> {
    let stored = spec.stack().filter(|stack| {
        state.stacks().contains_key(*stack) && state.service_by_name(&spec.name).is_some()
    });
    let twin = handover::twin_warning(state, spec, |other| {
        stored.is_some() && other.spec.stack() == stored
    });
    let twin = twin.map(|warning| format!("{} {warning}", spec.name));
    [handover::order_warning(state, spec), twin, unapplied(state, spec)]
        .into_iter()
        .flatten()
        .collect()
}

/// Carries the volumes that stand in for anonymous ones over, unless another mount takes the target.
pub fn keep_anonymous_volumes(spec: &mut ServiceSpec, previous: Option<&ServiceSpec>) {
    let Some(previous) = previous else { return };
    let may_leave = spec.may_leave_volumes();
    for old in mounts(previous).filter(|it| it.label(ANONYMOUS_LABEL).is_some() && !may_leave) {
        let mounts = &mut Arc::make_mut(&mut spec.task).container.mounts;
        match mounts.iter_mut().find(|new| has_same_target(new, old)) {
            Some(new) if is_anonymous(new) => new.kind = old.kind.clone(),
            Some(_) => {}
            None => mounts.push(old.clone()),
        }
    }
}

/// The API cannot express that a task waits for its image's volumes, so an edit must not end that.
fn keep_mount_requirement(spec: &mut ServiceSpec, previous: Option<&ServiceSpec>) {
    let is_required = previous.is_some_and(|previous| {
        previous.task.requires_declared_mounts
            && previous.task.container.image == spec.task.container.image
    });
    if is_required && !spec.may_leave_volumes() {
        Arc::make_mut(&mut spec.task).requires_declared_mounts = true;
    }
}

/// Refuses a bind mount that is probably a relative path, resolved in another directory than before.
pub fn check_binds(
    state: &ClusterState,
    spec: &ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<(), String> {
    if !spec.labels.contains_key(STACK_LABEL) || spec.may_leave_volumes() {
        return Ok(());
    }
    let confirmed = spec.labels.get(NEW_BIND_LABEL).map_or("", String::as_str);
    for mount in mounts(spec) {
        let MountKind::Bind { source, .. } = &mount.kind else { continue };
        let replaced = match previous {
            _ if mount.is_shared_folder() => None,
            _ if !holds_data(&Mount { is_read_only: false, ..mount.clone() }) => None,
            _ if confirmed.split(',').any(|it| Path::new(it.trim()) == Path::new(source)) => None,
            Some(previous) => replaced_mount(previous, mount, Path::new(source)),
            None => replaced_volume(state, spec, Path::new(source)),
        };
        if let Some(data) = replaced {
            return Err(format!(
                "the data for {} is in {data}, but the service would start on {source}: deploy \
                 relative paths with `bramble stack deploy`, or confirm the new path with the \
                 service label {NEW_BIND_LABEL}={source}",
                mount.target
            ));
        }
    }
    Ok(())
}

fn replaced_mount(previous: &ServiceSpec, new: &Mount, source: &Path) -> Option<String> {
    let old = mounts(previous).find(|old| has_same_target(old, new))?;
    let name = source_of(old);
    let is_replaced = match old.label(DIRECTORY_LABEL).map(Path::new) {
        Some(directory) => {
            let last = old.label(SUBPATH_LABEL).map_or(directory, Path::new).file_name();
            !name.is_empty() && last.is_none_or(|last| source.ends_with(last))
        }
        None => holds_data(old) && is_relocated(name, source),
    };
    is_replaced.then(|| name.to_owned())
}

/// The volume that a removed service of this name had in place of `source`.
fn replaced_volume(state: &ClusterState, spec: &ServiceSpec, source: &Path) -> Option<String> {
    let volumes = state.volumes().all().values();
    let used = volumes.filter(|it| it.users.iter().any(|user| user.service == spec.name));
    let used: Vec<_> = used.map(|volume| &volume.copy).collect();
    let is_known = used.iter().any(|copy| Path::new(&copy.name) == source);
    let is_mounted =
        |name: &str| mounts(spec).any(|it| Path::new(source_of(it)) == Path::new(name));
    let replaced = used.iter().filter(|copy| !is_mounted(&copy.name)).find(|copy| {
        match copy.labels.get(DIRECTORY_LABEL).map(|it| Path::new(it).file_name()) {
            Some(last) => last.is_none_or(|last| source.iter().any(|part| part == last)),
            None => !is_known && is_relocated(&copy.name, source),
        }
    });
    replaced.map(|copy| copy.name.clone())
}

fn is_relocated(old: &str, new: &Path) -> bool {
    let old = Path::new(old);
    old.is_absolute() && old != new && old.file_name() == new.file_name()
}

/// [`protect`] for a specification from a backup, whose mounts must stay exactly as they were saved.
/// The volumes named in `restored` need not exist yet.
pub async fn check_restored(
    control: &Control,
    spec: &ServiceSpec,
    previous: Option<&ServiceSpec>,
    restored: &BTreeSet<String>,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    replicated_mounts::check(&state, spec, previous).map_err(ControlError::BadRequest)?;
    if volumes(spec).next().is_none() {
        return Ok(());
    }
    let mut rest = spec.clone();
    Arc::make_mut(&mut rest.task).container.mounts.retain(|mount| {
        let name = source_of(mount).replace(' ', "").replace("{{.Service.Name}}", &spec.name);
        !restored.contains(&name.replace("{{.Task.Slot}}", "1"))
    });
    let survey = Survey::take(control, &Query::default()).await;
    check_external(&state, &survey, &rest).map_err(ControlError::BadRequest)?;
    check_options(&state, &survey, spec, previous).map_err(ControlError::Conflict)
}

/// Refuses an external volume that no node has.
pub fn check_external(
    state: &ClusterState,
    survey: &Survey,
    spec: &ServiceSpec,
) -> Result<(), String> {
    let exists = |name: &str| {
        state.volumes().named(name).next().is_some() || survey.volumes().any(|it| it.name == name)
    };
    let replicas = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        _ => 0,
    };
    for name in external_volumes(spec) {
        let name = name.replace(' ', "").replace("{{.Service.Name}}", &spec.name);
        let slots = if name.contains("{{") { replicas } else { 1 };
        let mut names = (1..=slots).map(|slot| name.replace("{{.Task.Slot}}", &slot.to_string()));
        if let Some(name) = names.find(|name| !exists(name)) {
            let remedy = match survey.unreachable.first() {
                Some(node) => format!("wait for node {node}, which is unreachable, or create it"),
                None => "create it".to_owned(),
            };
            return Err(format!(
                "external volume {name} not found: {remedy} with `bramble volume create {name}`"
            ));
        }
    }
    Ok(())
}

/// Clients put the stack's label on every volume of a stack but the external ones.
fn external_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let is_in_stack = spec.labels.contains_key(STACK_LABEL);
    volumes(spec).filter_map(move |(name, labels, options)| {
        (is_in_stack && labels.keys().all(|key| key == SUBPATH_LABEL) && options.is_empty())
            .then_some(name)
    })
}

/// Refuses driver options that an existing volume cannot take.
pub fn check_options(
    state: &ClusterState,
    survey: &Survey,
    spec: &ServiceSpec,
    previous: Option<&ServiceSpec>,
) -> Result<(), String> {
    for (name, options) in changed_options(spec, previous) {
        let copies = survey.volumes().filter(|volume| volume.name == name);
        // A volume on a lost node's disk is restored as a plain one, which `unapplied` reports.
        let copies = copies.filter(|it| {
            !it.labels.contains_key(RESTORED_FROM_LABEL)
                || has_shared_options(options)
                || it.options == *options
        });
        let mut current: Vec<&Labels> = copies.map(|volume| &volume.options).collect();
        if current.is_empty() && (name.contains("{{") || !survey.unreachable.is_empty()) {
            current.extend(previous.and_then(|it| options_of(it, name)));
        }
        current.retain(|current| *current != options);
        if current.is_empty() {
            continue;
        }
        let mut users = state.services().values().filter_map(|it| options_of(&it.spec, name));
        let remedy =
            if !(has_shared_options(options) && current.into_iter().all(has_shared_options)) {
                format!("remove it with `bramble volume rm {name}`")
            } else if users.any(|used| used != options) {
                "remove the services that use it and deploy them again".to_owned()
            } else {
                // The node replaces the options of a share that is not mounted.
                continue;
            };
        return Err(format!(
            "volume {name} exists with different driver options: use a new volume name, or {remedy}"
        ));
    }
    Ok(())
}

/// The volumes whose declared options differ from those in the previous specification.
fn changed_options<'a>(
    spec: &'a ServiceSpec,
    previous: Option<&'a ServiceSpec>,
) -> impl Iterator<Item = (&'a str, &'a Labels)> {
    volumes(spec).filter_map(move |(name, labels, options)| {
        let is_declared = !options.is_empty()
            || (labels.contains_key(STACK_LABEL) && !labels.contains_key(DIRECTORY_LABEL));
        let options = mount_options(options);
        let is_changed = previous.and_then(|it| options_of(it, name)) != Some(options);
        (is_declared && is_changed).then_some((name, options))
    })
}

/// Warns about data that a service with several tasks does not share between nodes.
pub fn copy_warning(state: &ClusterState, spec: &ServiceSpec) -> Option<String> {
    let is_replicated = |name: &str| {
        state.volumes().replicated().any(|(it, _)| !it.is_superseded && it.copy.name == name)
    };
    let names = mounts(spec)
        .filter(|mount| holds_data(mount) && mount.replicated_size().is_none())
        .map(source_of);
    let names: Vec<&str> =
        names.filter(|name| !name.contains(".Task.") && !is_replicated(name)).collect();
    (spec.has_copy_per_node() && !names.is_empty()).then(|| {
        let names = names.join(", ");
        format!("the service gets one copy per node of {names}: the copies are not synchronized")
    })
}

/// Warns about bind mounts that contain a path whose current files are in a volume.
pub(super) fn hidden_paths(state: &ClusterState, spec: &ServiceSpec) -> Vec<String> {
    let warnings = state.volumes().path_volumes().filter_map(|(path, volume)| {
        let parent = spec.task.bound_paths().find(|parent| is_within(path, parent))?;
        Some(format!(
            "{parent} has an outdated {path}, whose files are now in volume {}: mount {path} as well",
            volume.copy.name
        ))
    });
    warnings.collect()
}

/// Whether a mount keeps data on its node.
pub fn holds_data(mount: &Mount) -> bool {
    mount.class() == MountClass::Data
}

/// The volumes and paths in which a service keeps node-local data, as its specification spells them.
pub fn sources(state: &ClusterState, service: &Service) -> Vec<String> {
    let kept =
        of_slot(state, service, Slot::Replica(1)).filter(|data| data.class == MountClass::Data);
    kept.map(|data| source_of(data.mount).to_owned()).collect()
}

pub fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.task.container.mounts.iter()
}

/// The name of a volume or the source of a bind mount; empty for other mounts.
pub fn source_of(mount: &Mount) -> &str {
    match &mount.kind {
        MountKind::Bind { source: name, .. } | MountKind::Volume { name, .. } => name,
        MountKind::Tmpfs { .. } => "",
    }
}

pub fn has_same_target(one: &Mount, other: &Mount) -> bool {
    Path::new(&one.target) == Path::new(&other.target)
}

pub fn is_anonymous(mount: &Mount) -> bool {
    matches!(&mount.kind, MountKind::Volume { name, .. } if name.is_empty())
        && mount.label(DIRECTORY_LABEL).is_none()
}

/// The name, labels and driver options of each named volume.
fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &Labels, &Labels)> {
    mounts(spec).filter_map(|mount| match &mount.kind {
        MountKind::Volume { name, labels, options, .. } if !name.is_empty() => {
            Some((name.as_str(), labels, options))
        }
        _ => None,
    })
}

fn options_of<'a>(spec: &'a ServiceSpec, name: &str) -> Option<&'a Labels> {
    volumes(spec).find(|volume| volume.0 == name).map(|volume| mount_options(volume.2))
}

/// The options that a node stores. Replication is in the catalog, and a deployment never undoes it.
fn mount_options(options: &Labels) -> &Labels {
    static NONE: Labels = Labels::new();
    if options.contains_key("replicas") { &NONE } else { options }
}
