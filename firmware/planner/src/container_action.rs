//! `docker start`, `stop` and `restart` for the containers of a stack, with Compose's meaning.
//!
//! A task runs only once. A start or a restart therefore ends the task that claims the slot, and the
//! orchestrator fills the slot again, whatever the restart policy says.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{
    CONTAINER_NAME_LABEL, ClusterState, Command, DesiredState, Feature, Rejection, Service,
    ServiceMode, Slot, Task, TaskState,
};

use crate::{network_map::compose_name, orchestrator::update::is_in_progress};

/// What a client asks of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Runs the slot again, unless it is running.
    Start,
    /// Keeps the slot stopped until it is started.
    Stop,
    /// Replaces the slot's task.
    Restart,
}

impl Action {
    /// The last segment of the action's route.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Restart => "restart",
        }
    }
}

/// Why an action is refused.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The slot has no future.
    #[error("this replica of {0} has been removed")]
    Removed(String),
    /// The service keeps Swarm's life cycle.
    #[error("{0} is a job, or was not deployed by `bramble stack`: update or scale it instead")]
    NotCompose(String),
    /// Another container runs in the slot.
    #[error(
        "a newer container of {0} has replaced it: `docker service ps {0}` names the current one"
    )]
    Replaced(String),
    /// The container joins the network of a stopped service.
    #[error("it uses the network of {0}, which is stopped: start that service first")]
    StoppedNetwork(String),
    /// The rollout would wait for the stopped replica.
    #[error("{0} is being updated: try again when that has finished")]
    Updating(String),
    /// An operation is working on the stack or its data.
    #[error(transparent)]
    Locked(#[from] Rejection),
}

/// The commands that carry out an action on a task's container. They belong in one log entry. There
/// are none if the container is already in the requested state.
///
/// # Errors
/// If the action cannot have Compose's effect.
pub fn commands(
    state: &ClusterState,
    task: &Task,
    action: Action,
) -> Result<Vec<Command>, Refusal> {
    let name = || task.service_name.clone();
    let service = state.service(task.service).filter(|_| task.desired != DesiredState::Remove);
    let service = service.ok_or_else(|| Refusal::Removed(name()))?;
    if service.spec.mode.is_job() || !state.follows_compose(&service.spec) {
        return Err(Refusal::NotCompose(name()));
    }
    let claims: Vec<_> = state
        .tasks_of(service.id)
        .filter(|other| other.slot == task.slot && other.desired == DesiredState::Running)
        .collect();
    let is_running =
        !service.is_slot_stopped(task.slot) && claims.iter().any(|claim| claim.is_alive());
    if action == Action::Start && is_running {
        return Ok(Vec::new());
    }
    // The client's signal and timeout cannot reach a successor, which may run on another node.
    let is_replaced =
        claims.iter().any(|claim| claim.id != task.id && claim.status.state >= TaskState::Starting);
    if is_running && is_replaced {
        return Err(Refusal::Replaced(name()));
    }
    let is_stopped = action == Action::Stop;
    let owner = state.network_owner(&service.spec.task);
    if let Some(owner) = owner.filter(|owner| owner.is_stopped && !is_stopped) {
        return Err(Refusal::StoppedNetwork(owner.spec.name.clone()));
    }
    state.check_service_unlocked(service.id, &service.spec)?;
    let mut commands = switch(state, service, task.slot, is_stopped)?;
    for claim in claims {
        commands.push(match claim.node {
            Some(_) => Command::SetDesiredState { id: claim.id, desired: DesiredState::Shutdown },
            None => Command::RemoveTask { id: claim.id },
        });
    }
    Ok(commands)
}

/// The commands that mark a slot as stopped or started, and leave the other slots as they are.
fn switch(
    state: &ClusterState,
    service: &Service,
    slot: Slot,
    is_stopped: bool,
) -> Result<Vec<Command>, Refusal> {
    let id = service.id;
    if service.is_slot_stopped(slot) == is_stopped {
        return Ok(Vec::new());
    }
    if service.spec.mode == (ServiceMode::Replicated { replicas: 1 }) {
        return Ok(vec![Command::SetServiceStopped { id, is_stopped }]);
    }
    if is_in_progress(service) && is_stopped {
        return Err(Refusal::Updating(service.spec.name.clone()));
    }
    if !service.is_stopped {
        return Ok(vec![Command::SetSlotStopped { id, slot, is_stopped }]);
    }
    let mut commands = vec![Command::SetServiceStopped { id, is_stopped }];
    // A rollout must reach every slot, so the whole service starts.
    if !is_in_progress(service) && state.supports(Feature::StoppedReplicas) {
        let current = state.tasks_of(id).filter(|task| task.desired != DesiredState::Remove);
        let mut others = BTreeSet::from_iter(current.map(|task| task.slot));
        others.remove(&slot);
        let stop = |slot| Command::SetSlotStopped { id, slot, is_stopped: true };
        commands.extend(others.into_iter().map(stop));
    }
    Ok(commands)
}

/// The current task of the container that has this name under Compose, or else its latest one.
pub fn task_with_container_name<'a>(state: &'a ClusterState, name: &str) -> Option<&'a Arc<Task>> {
    let mut named = Vec::new();
    for service in state.services().values() {
        let tasks = state.tasks_of(service.id);
        match service.spec.labels.get(CONTAINER_NAME_LABEL) {
            Some(label) => named.extend(tasks.filter(|_| label == name)),
            None => {
                let prefix = compose_name(state, &service.spec);
                let number = name.strip_prefix(&prefix).and_then(|rest| rest.strip_prefix('-'));
                let number =
                    number.filter(|_| !prefix.is_empty()).and_then(|text| text.parse().ok());
                named.extend(
                    tasks.filter(|task| number.is_some() && number == slot_number(state, task)),
                );
            }
        }
    }
    named.into_iter().max_by_key(|task| (task.desired == DesiredState::Running, task.created))
}

/// The replica's number, or for a global service the node's.
fn slot_number(state: &ClusterState, task: &Task) -> Option<u32> {
    match task.slot {
        Slot::Replica(number) => Some(number),
        Slot::Node(node) => state.node(node).map(|node| node.number.into()),
    }
}

/// Whether a task is the last one of a stopped slot that had a container.
pub(crate) fn awaits_start(state: &ClusterState, task: &Task) -> bool {
    if !state.service(task.service).is_some_and(|service| service.is_slot_stopped(task.slot)) {
        return false;
    }
    let started = state.tasks_of(task.service).filter(|other| {
        other.slot == task.slot && (other.status.pid.is_some() || other.status.exit_code.is_some())
    });
    started.max_by_key(|other| other.created).is_some_and(|last| last.id == task.id)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramble_cluster::{
        RestartCondition, STACK_LABEL, ServiceId, StackDeployment, format::SchemaCapabilities,
    };

    use super::*;
    use crate::world::{World, admission, id, spec};

    fn deploy(world: &mut World, replicas: u32, condition: RestartCondition) -> ServiceId {
        let mut spec = spec("db", replicas);
        spec.labels.insert(STACK_LABEL.into(), "shop".into());
        Arc::make_mut(&mut spec.task).restart.condition = condition;
        let id = world.create(spec);
        let deployment = StackDeployment { name: "shop".into(), ..StackDeployment::default() };
        world.apply(vec![Command::DeployStack(Box::new(deployment))]);
        world.converge();
        id
    }

    fn perform(world: &mut World, task: &Task, action: Action) {
        world.apply(commands(&world.state, task, action).unwrap());
        world.converge();
        world.run_for(Duration::from_secs(10));
    }

    #[test]
    fn the_last_action_decides_whatever_the_restart_policy_and_the_earlier_exits() {
        let conditions =
            [RestartCondition::None, RestartCondition::OnFailure, RestartCondition::Any];
        for condition in conditions {
            for case in 0..125 {
                let events = [case % 5, case / 5 % 5, case / 25];
                let mut world = World::new(2);
                let db = deploy(&mut world, 1, condition);
                let mut task = world.alive(db).remove(0);
                for event in events {
                    let before = world.alive(db);
                    let Some(&action) = [Action::Start, Action::Stop, Action::Restart].get(event)
                    else {
                        let exit = [TaskState::Complete, TaskState::Failed][event - 3];
                        before.iter().for_each(|running| world.report(running, exit));
                        world.converge();
                        task = world.claims(db).pop().unwrap_or(task);
                        continue;
                    };
                    let current = Arc::clone(&world.state.tasks()[&task.id]);
                    perform(&mut world, &current, action);
                    let after = world.alive(db);
                    let context = format!("{condition:?} {events:?}");
                    assert_eq!(after.len(), usize::from(action != Action::Stop), "{context}");
                    if let (Some(old), Some(new)) = (before.first(), after.first()) {
                        assert_eq!(old.id == new.id, action == Action::Start, "{context}");
                    }
                    task = world.claims(db).pop().unwrap_or(task);
                }
            }
        }
    }

    #[test]
    fn each_of_several_replicas_follows_its_own_last_action() {
        let actions = [Action::Start, Action::Stop, Action::Restart];
        for case in 0..2 * 6_usize.pow(3) {
            let mut world = World::new(2);
            for number in 1..=2 {
                let mut description = admission(number).description;
                description.capabilities = SchemaCapabilities::own().clone();
                world.apply(vec![Command::DescribeNode { id: id(number), description }]);
            }
            let db = deploy(&mut world, 3, RestartCondition::Any);
            let mut expected = BTreeSet::from([1, 2, 3].map(Slot::Replica));
            if case % 2 == 1 {
                world.apply(vec![Command::SetStackStopped {
                    name: "shop".into(),
                    is_stopped: true,
                }]);
                world.converge();
                expected.clear();
            }
            for event in [case / 2 % 6, case / 12 % 6, case / 72] {
                let name = ["shop-db-1", "shop-db-2"][event % 2];
                let task = Arc::clone(task_with_container_name(&world.state, name).unwrap());
                let action = actions[event / 2];
                perform(&mut world, &task, action);
                expected.remove(&task.slot);
                expected.extend((action != Action::Stop).then_some(task.slot));
                let alive = BTreeSet::from_iter(world.alive(db).iter().map(|task| task.slot));
                assert_eq!(alive, expected, "case {case}");
                let service = world.state.service(db).unwrap();
                assert_eq!(world.state.replicas(service).desired, expected.len(), "case {case}");
            }
            world.apply(crate::stack_restart::commands(&world.state, "shop").unwrap());
            world.converge();
            world.run_for(Duration::from_secs(60));
            assert_eq!(world.alive(db).len(), 3, "case {case}");
        }
    }

    #[test]
    fn no_sibling_is_rebalanced_into_the_gap_of_a_stopped_replica() {
        for index in 0..6 {
            let mut world = World::new(3);
            let db = deploy(&mut world, 6, RestartCondition::Any);
            world.run_for(Duration::from_secs(600));
            let mut siblings = world.alive(db);
            let first = siblings.remove(index);
            let beside = siblings.iter().position(|task| task.node == first.node).unwrap();
            for task in [first, siblings.remove(beside)] {
                perform(&mut world, &task, Action::Stop);
            }
            world.run_for(Duration::from_secs(600));
            assert_eq!(world.alive(db), siblings);
        }
    }

    #[test]
    fn a_replaced_container_is_not_reported_as_stopped_while_its_successor_runs() {
        let mut world = World::new(1);
        let db = deploy(&mut world, 1, RestartCondition::Any);
        let first = world.alive(db).remove(0);
        perform(&mut world, &first, Action::Restart);
        let replaced = &world.state.tasks()[&first.id];
        for action in [Action::Stop, Action::Restart] {
            let refusal = commands(&world.state, replaced, action).unwrap_err();
            assert!(matches!(refusal, Refusal::Replaced(_)), "{refusal}");
        }
        assert!(commands(&world.state, replaced, Action::Start).unwrap().is_empty());
    }
}
