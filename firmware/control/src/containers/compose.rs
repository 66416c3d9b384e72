//! A stack's containers as Docker Compose would have named and labelled them, and what Compose
//! itself must not do under a stack's name.

use std::{collections::BTreeMap, path::Path};

use bramble_cluster::{AssignedTask, DesiredState, Labels, NetworkMap, STACK_LABEL, Slot};
use bramble_engine::Container;
use bramble_planner::{container_action::task_with_container_name, volumes::changes::data_of};

use crate::{Control, ControlError};

/// The label with the name of a Compose project.
pub const PROJECT_LABEL: &str = "com.docker.compose.project";

/// What Compose knows about one of its containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The `container_name`, or else `PROJECT-SERVICE-NUMBER`.
    pub name: String,
    project: String,
    service: String,
    /// The replica's number, or for a global service the node's.
    number: u32,
}

impl Identity {
    /// `None` unless `bramble stack` has deployed the task's service.
    pub fn of(task: &AssignedTask, map: &NetworkMap) -> Option<Self> {
        let project = task.spec.container.labels.get(STACK_LABEL)?.clone();
        let service = task.compose_name.strip_prefix(&project)?.strip_prefix('-')?.to_owned();
        let number = match task.slot {
            Slot::Replica(number) => number,
            Slot::Node(node) => map.nodes.get(&node).map_or(0, |node| node.number.into()),
        };
        let name = match task.container_name.as_str() {
            "" => format!("{project}-{service}-{number}"),
            name => name.to_owned(),
        };
        Some(Self { name, project, service, number })
    }

    /// Compose's labels. It lists only containers that have a hash, and expects a list of files.
    pub fn labels(&self) -> Labels {
        let labels = [
            ("project", self.project.as_str()),
            ("service", &self.service),
            ("container-number", &self.number.to_string()),
            ("oneoff", "False"),
            ("config-hash", "bramble"),
            ("project.config_files", ""),
        ];
        labels.map(|(key, value)| (format!("com.docker.compose.{key}"), value.to_owned())).into()
    }
}

/// Whether a task's container holds the name of its slot. Compose keeps no predecessors.
pub fn holds_name(task: &AssignedTask) -> bool {
    task.desired == DesiredState::Running || task.awaits_start
}

/// Whether `bramble stack` has deployed a stack of this name. Needs no leader.
pub fn is_stack(control: &Control, project: &str) -> bool {
    let state = control.cluster.state();
    if state.services_of(project).any(|service| state.follows_compose(&service.spec)) {
        return true;
    }
    // A worker has only its own tasks, and the map, which has no endpoint for the host network.
    let map = control.node.network_map();
    let tasks = control.containers.list().into_iter().filter_map(|container| container.task);
    let mut tasks = tasks.chain(control.containers.stopped_tasks());
    if tasks.any(|task| Identity::of(&task, &map).is_some_and(|own| own.project == project)) {
        return true;
    }
    map.endpoints.iter().any(|(id, endpoint)| {
        let name = map.services.get(id).and_then(|name| name.strip_prefix(project));
        let key = name.and_then(|rest| rest.strip_prefix('_'));
        key.is_some_and(|key| endpoint.compose_name == format!("{project}-{key}"))
    })
}

/// Refuses a new object of a Compose project that has a stack's name. Its containers would write to
/// the stack's volumes, or to empty ones of the same names.
pub fn refuse_stack_name(control: &Control, labels: &Labels) -> Result<(), ControlError> {
    match labels.get(PROJECT_LABEL).filter(|project| is_stack(control, project)) {
        None => Ok(()),
        Some(stack) => Err(ControlError::Conflict(format!(
            "{stack} is a stack of this cluster: change it with `bramble stack deploy`, or give \
             the Compose project another name with `-p`"
        ))),
    }
}

/// Refuses to start a container that is left from a project which has become a stack, if the two
/// could write to the same data.
pub fn refuse_leftover(control: &Control, container: &Container) -> Result<(), ControlError> {
    let project = container.config.labels.get(PROJECT_LABEL);
    let stack = project.filter(|project| !container.is_running() && is_stack(control, project));
    match stack.filter(|stack| may_share_data(control, stack, container)) {
        None => Ok(()),
        Some(stack) => Err(ControlError::Conflict(format!(
            "{} is left from the Compose project that the stack {stack} has replaced, and could \
             write to the stack's data: remove it with `docker compose -p {stack} down`",
            container.name
        ))),
    }
}

/// Whether a container writes to a volume or directory of a stack. A worker does not know all of
/// the stack's mounts, so every writable mount counts there.
fn may_share_data(control: &Control, stack: &str, container: &Container) -> bool {
    let state = control.cluster.state();
    let services = Vec::from_iter(state.services_of(stack));
    let mounted = services.iter().flat_map(|service| data_of(&state, service.id, &service.spec));
    let names = Vec::from_iter(mounted.map(|(_, data)| data.name));
    container.mounts.iter().filter(|mount| !mount.is_read_only).any(|mount| {
        services.is_empty() || names.iter().any(|name| is_same_data(name, &mount.source))
    })
}

/// Whether two volume names are equal, or one bind source contains the other.
pub(crate) fn is_same_data(one: &str, other: &str) -> bool {
    !one.is_empty()
        && !other.is_empty()
        && (Path::new(one).starts_with(other) || Path::new(other).starts_with(one))
}

/// By volume name or bind source, a standalone container of a project that writes to it, now or
/// after the next boot.
pub(crate) fn writers(control: &Control, project: &str) -> BTreeMap<String, String> {
    let mut writers = BTreeMap::new();
    for container in control.engine.list() {
        let label = container.config.labels.get(PROJECT_LABEL);
        let is_active = container.is_running() || container.host.restart_policy.name == "always";
        if is_active && label.is_some_and(|label| label == project) {
            let writable = container.mounts.iter().filter(|mount| !mount.is_read_only);
            writers.extend(writable.map(|mount| (mount.source.clone(), container.name.clone())));
        }
    }
    writers
}

/// Whether a container of a stack may have this name. Needs no leader.
pub(super) fn is_container_name(control: &Control, name: &str) -> bool {
    if task_with_container_name(&control.cluster.state(), name).is_some() {
        return true;
    }
    // A worker has only the map, in which a `container_name` is one of the service's aliases.
    let numbered = name.rsplit_once('-').filter(|(_, number)| number.parse::<u32>().is_ok());
    let map = control.node.network_map();
    map.endpoints.values().filter(|endpoint| !endpoint.compose_name.is_empty()).any(|endpoint| {
        numbered.is_some_and(|(service, _)| service == endpoint.compose_name)
            || endpoint.names.values().flatten().any(|alias| alias == name)
    })
}

/// Refuses to remove a stopped container of a stack, which would stay in the list.
pub fn refuse_removal(identity: &Identity) -> ControlError {
    let Identity { name, project, service, .. } = identity;
    ControlError::Conflict(format!(
        "{name} belongs to the stack {project}, and stays listed so that it can be started again: \
         remove the service {service} from the stack's files and deploy them with `--prune`, or use \
         `bramble stack rm {project}`"
    ))
}

/// Refuses Compose's request to end a container of a stack. `docker compose down` begins like
/// `docker compose stop`, and would leave the stack stopped.
pub fn refuse_ending(identity: &Identity) -> ControlError {
    let Identity { name, project, .. } = identity;
    ControlError::Conflict(format!(
        "{name} belongs to the stack {project}, which Docker Compose cannot stop or remove: use \
         `docker stop {name}`, `bramble stack stop {project}` or `bramble stack rm {project}`"
    ))
}
