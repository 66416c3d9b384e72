//! **A healed cluster converges.** After the last fault:
//! - every node is Ready, the voter count is correct, and roles match the voter set;
//! - every slot has a running task, a terminal task that is not to be replaced, or a pending task
//!   that has a reason and really fits nowhere;
//! - nodes run exactly the tasks in the state, and nothing remains of others.

use std::collections::BTreeMap;

use bramble_cluster::{
    Availability, ClusterState, DesiredState, Node, NodeState, RestartCondition, Role, Service,
    ServiceMode, Slot, Task, TaskState, UpdateState,
};

use super::{
    check_result::{CheckResult, violation},
    constraints::meets,
};
use crate::{
    node::{Process, SimulatedNode},
    world::{World, newest_state},
};

const NAME: &str = "healed_cluster_converges";

pub(in super::super) fn check(world: &World) -> CheckResult {
    if world.leader().is_none() {
        return violation(NAME, "no leader".to_owned());
    }
    let state = newest_state(&world.nodes);
    check_nodes(world, state)?;
    for service in state.services().values() {
        check_service(state, service)?;
    }
    for (node_index, node) in world.nodes.iter().enumerate() {
        check_node(state, node).map_err(|error| super::check_result::Violation {
            text: format!("node {node_index}: {}", error.text),
            ..error
        })?;
    }
    let is_orphan = |task: &&std::sync::Arc<Task>| state.service(task.service).is_none();
    if let Some(task) = state.tasks().values().find(is_orphan) {
        return violation(NAME, format!("{} outlives its service: {task:?}", task.id));
    }
    Ok(())
}

/// Reports that the run did not converge.
pub(in super::super) fn not_converged(minutes: u64) -> CheckResult {
    violation(
        NAME,
        format!("the state is still changing {minutes} minutes after all faults were healed"),
    )
}

fn check_nodes(world: &World, state: &ClusterState) -> CheckResult {
    for member in &world.nodes {
        let node = state.node(member.id);
        if node.is_none_or(|node| node.status.state != NodeState::Ready) {
            return violation(NAME, format!("{:?} is not ready: {node:?}", member.id));
        }
    }
    if state.nodes().len() != world.nodes.len() {
        let (nodes, members) = (state.nodes().len(), world.nodes.len());
        return violation(
            NAME,
            format!("the cluster lists {nodes} nodes, but {members} are simulated"),
        );
    }
    let expected = match world.nodes.len() {
        0..=2 => 1,
        3..=6 => 3,
        _ => 5,
    };
    let voters = &world.consensus.voters;
    if voters.len() != expected {
        return violation(NAME, format!("{} voters, expected {expected}", voters.len()));
    }
    for node in state.nodes().values() {
        if (node.role == Role::Manager) != voters.contains(&node.id) {
            return violation(
                NAME,
                format!("{} is {:?} and the voters are {voters:?}", node.id, node.role),
            );
        }
    }
    Ok(())
}

fn check_service(state: &ClusterState, service: &Service) -> CheckResult {
    let mut claims: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_of(service.id) {
        if task.desired == DesiredState::Running {
            claims.entry(task.slot).or_default().push(task);
        }
    }
    let name = &service.spec.name;
    if let ServiceMode::Replicated { replicas } = service.spec.mode
        && claims.len() != replicas as usize
    {
        let slots: Vec<_> = claims.keys().collect();
        return violation(NAME, format!("{name} wants {replicas} replicas and has {slots:?}"));
    }
    if service.spec.mode == ServiceMode::Global {
        for node in state.nodes().values() {
            let is_desired = node.spec.availability == Availability::Active
                && meets(node, &service.spec.task.placement);
            if is_desired && !claims.contains_key(&Slot::Node(node.id)) {
                return violation(NAME, format!("{name} is missing on {}", node.id));
            }
        }
    }
    let update_state = service.update_status.as_ref().map(|status| status.state);
    let is_rolling =
        matches!(update_state, Some(UpdateState::Updating | UpdateState::RollbackStarted));
    let mut waiting = 0;
    for (slot, tasks) in &claims {
        for task in tasks {
            waiting += usize::from(task.status.state <= TaskState::Pending);
            check_claim(state, service, task)?;
        }
        let running = tasks.iter().filter(|task| task.status.state == TaskState::Running).count();
        if tasks.len() > 1 && (running > 1 || tasks.len() > 2) {
            return violation(NAME, format!("{name} {slot:?} is filled more than once: {tasks:?}"));
        }
    }
    if is_rolling && waiting == 0 {
        return violation(
            NAME,
            format!("{name} is still {update_state:?} after convergence: {service:?}"),
        );
    }
    Ok(())
}

/// Checks that a task whose desired state is `running` is running, or has a reason not to be.
fn check_claim(state: &ClusterState, service: &Service, task: &Task) -> CheckResult {
    let policy = &task.spec.restart;
    let is_exhausted = policy.max_attempts != 0 && task.restarts.in_window >= policy.max_attempts;
    let is_done = match task.status.state {
        TaskState::Running => true,
        TaskState::Complete => is_exhausted || policy.condition != RestartCondition::Any,
        TaskState::Failed | TaskState::Rejected => {
            is_exhausted || policy.condition == RestartCondition::None
        }

        TaskState::Pending => {
            let fit = state.nodes().values().find(|node| fits(state, service, task, node));
            if let Some(node) = fit {
                let text =
                    format!("{} is pending although {} is eligible: {task:?}", task.id, node.id);
                return violation(NAME, text);
            }
            !task.status.error.is_empty()
        }
        _ => false,
    };
    if is_done {
        return Ok(());
    }
    violation(NAME, format!("a task of {} should run: {task:?}", service.spec.name))
}

/// A test oracle for the scheduler's filters.
fn fits(state: &ClusterState, service: &Service, task: &Task, node: &Node) -> bool {
    if let Slot::Node(slot) = task.slot
        && slot != node.id
    {
        return false;
    }
    let data = state.data_node(service, task.slot).filter(|_| !service.spec.may_leave_volumes());
    if data.is_some_and(|data| data != node.id) {
        return false;
    }
    let reserved = state.reserved_on(node.id);
    let needs = &task.spec.resources;
    let capacity = node.description.resources;
    let alive = state
        .tasks_on(node.id)
        .filter(|other| other.service == service.id && !other.status.state.is_terminal());
    let max_replicas = task.spec.placement.max_replicas_per_node as usize;
    node.status.state == NodeState::Ready
        && node.spec.availability == Availability::Active
        && meets(node, &service.spec.task.placement)
        && reserved.memory_bytes + needs.reserved_memory_bytes <= capacity.memory_bytes
        && reserved.nano_cpus + needs.reserved_nano_cpus <= capacity.nano_cpus
        && (max_replicas == 0 || alive.count() < max_replicas)
}

fn check_node(state: &ClusterState, node: &SimulatedNode) -> CheckResult {
    for (id, container) in &node.containers {
        let Some(task) = state.task(*id).filter(|task| task.node == Some(node.id)) else {
            return violation(NAME, format!("a container of {id} was not removed: {container:?}"));
        };
        let is_live = matches!(container.process, Process::Live { .. });
        let should_run =
            task.desired == DesiredState::Running && task.status.state == TaskState::Running;
        if is_live != should_run {
            return violation(NAME, format!("{:?} for {task:?}", container.process));
        }
    }
    for task in state.tasks_on(node.id).filter(|task| !task.status.state.is_terminal()) {
        if !node.is_live(task.id) {
            return violation(NAME, format!("no container is running for {task:?}"));
        }
    }
    Ok(())
}
