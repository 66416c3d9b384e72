//! Assigns tasks to nodes: [`filter`] finds the eligible nodes and [`rank`] picks the best.
//!
//! A task that replaces another prefers a node that has its image. A task with a local volume goes
//! to the volume's node, and waits if that node cannot take it.

mod candidates;
pub(crate) mod colocation;
pub(crate) mod dependency;
pub(crate) mod filter;
mod near_data;
pub(crate) mod rank;
pub(crate) mod task_counts;
pub(crate) mod tournament;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::{
    Address, Command, DesiredState, NewTask, NodeId, Service, ServiceId, Slot, StatusReason, Task,
    TaskCause, TaskId, TaskState, Timestamp, Version, VolumeUser, limits,
};

use self::{
    candidates::Candidates, colocation::Colocation, filter::Demand, task_counts::TaskCounts,
};
use crate::{
    draft::{Draft, Request},
    plan::Subject,
    prefetch::fallback,
    sidecars::{self, Sidecars},
    timing::EXPLAIN_INTERVAL,
    view::{View, index_of, slot_name},
    volumes::location::{Location, Locator, Wait},
};

/// How long a task waits for a routine step before the reason appears as its error.
const BRIEF_WAIT: Duration = Duration::from_secs(3);

/// Per-service state during scheduling.
#[derive(Debug)]
struct Search<'a> {
    task_counts: TaskCounts,
    /// The unmet dependency that blocks all its tasks.
    missing: Option<Wait>,
    candidates: Option<Candidates<'a>>,
    /// The services that join its network namespace.
    sidecars: Vec<&'a Service>,
    /// The node of its colocated services, and what a first task waits for until that is certain.
    home: (Option<NodeId>, Option<Wait>),
}

/// Determines why tasks are pending, without planning anything.
pub(crate) struct Probe<'a> {
    view: View<'a>,
    sidecars: Sidecars<'a>,
    searches: BTreeMap<ServiceId, Search<'a>>,
}

impl<'a> Probe<'a> {
    pub(crate) fn new(view: View<'a>) -> Self {
        Self { sidecars: Sidecars::of(view.state), view, searches: BTreeMap::new() }
    }

    /// `None` if the task can be placed.
    pub(crate) fn wait(&mut self, task: &'a Task) -> Option<Wait> {
        let view = &mut self.view;
        let service = view.state.service(task.service)?;
        let search = self.searches.entry(service.id).or_insert_with(|| Search {
            task_counts: TaskCounts::of(view, service),
            missing: dependency::missing(view.state, service),
            candidates: None,
            sidecars: self.sidecars.joining(service.id).to_vec(),
            home: (None, None),
        });
        let demand = Demand::new(view, service, &task.spec, task.slot, &search.task_counts);
        search.place(view, &demand, task.id, task.cause).err()
    }
}

/// Schedules pending tasks, oldest first, then newly requested ones. Stops when the plan is full;
/// the next plan continues.
pub(crate) fn schedule<'a>(
    view: &mut View<'a>,
    sidecars: &Sidecars<'a>,
    colocation: &Colocation<'_>,
    draft: &mut Draft<'a>,
) {
    let mut searches = BTreeMap::new();
    let mut waiting: Vec<(&'a Service, &'a Task)> = Vec::new();
    for group in &view.groups {
        let Some(service) = group.service else { continue };
        let tasks = group.tasks.iter().filter(|task| is_waiting(task, draft));
        waiting.extend(tasks.map(|task| (service, *task)));
    }
    let requests = draft.take_requests();
    waiting.sort_unstable_by_key(|(_, task)| (task.created, task.service, task.slot, task.id));
    for (service, task) in waiting {
        if draft.is_full() {
            return;
        }
        let search = searches
            .entry(service.id)
            .or_insert_with(|| Search::new(view, sidecars, colocation, service, draft));
        draft.plan_service(service.id, |draft| assign(view, service, task, search, draft));
    }
    for requests in requests.chunk_by(|one, other| one.service.id == other.service.id) {
        let service = requests[0].service;
        let mut search = searches
            .remove(&service.id)
            .unwrap_or_else(|| Search::new(view, sidecars, colocation, service, draft));
        for request in requests {
            if draft.is_full() {
                return;
            }
            create(view, request, &mut search, draft);
        }
    }
}

fn is_waiting(task: &Task, draft: &Draft<'_>) -> bool {
    task.node.is_none()
        && task.status.state <= TaskState::Pending
        && task.desired == DesiredState::Running
        && !draft.is_withdrawn(task.id)
}

/// Assigns a pending task, or records why no node is suitable.
fn assign<'a>(
    view: &mut View<'a>,
    service: &'a Service,
    task: &'a Task,
    search: &mut Search<'a>,
    draft: &mut Draft<'a>,
) {
    let demand = Demand::new(view, service, &task.spec, task.slot, &search.task_counts);
    let (error, reason) = match search.place(view, &demand, task.id, task.cause) {
        Ok((index, addresses)) => {
            let (id, version, node) = (task.id, task.version, search.take(view, &demand, index));
            return draft.command(Command::AssignTask { id, version, node, addresses });
        }
        Err(wait) => explanation(wait, task.created_at, draft),
    };
    let stored = &error[..error.floor_char_boundary(limits::MESSAGE_BYTES)];
    let is_changed = !error.is_empty() && task.status.error.as_str() != stored;
    let is_first = task.status.error.is_empty();
    if is_changed && (is_first || draft.is_due(task.updated_at + EXPLAIN_INTERVAL)) {
        let name = slot_name(view, &task.service_name, task.slot);
        draft.reason(Subject::Task(task.id), format!("{name}: {error}"));
        let reason = view.state.storable_reason(reason);
        draft.command(Command::ExplainTask { id: task.id, version: task.version, error, reason });
    }
}

/// Creates a requested task on the best node, or as pending if no node fits.
fn create<'a>(
    view: &mut View<'a>,
    request: &Request<'a>,
    search: &mut Search<'a>,
    draft: &mut Draft<'a>,
) {
    let service = request.service;
    let model = fallback::model(view.state, service, request.slot);
    let spec = model.map_or(&service.spec.task, |task| &task.spec);
    let id = TaskId::derive(service.id, request.slot.number(), view.state.version().0);
    let demand = Demand::new(view, service, spec, request.slot, &search.task_counts);
    let (chosen, addresses, (error, reason)) = match search.place(view, &demand, id, request.cause)
    {
        Ok((index, addresses)) => (Some(index), addresses, (String::new(), None)),
        Err(wait) => (None, Vec::new(), explanation(wait, view.now, draft)),
    };
    if (chosen.is_none() && request.is_optional) || !draft.may_create(service.id) {
        return;
    }
    let node = chosen.map(|index| search.take(view, &demand, index));
    draft.command(Command::CreateTask(Box::new(NewTask {
        id,
        service: service.id,
        service_version: service.version,
        slot: request.slot,
        node,
        cause: request.cause,
        restarts: request.restarts,
        planned_at: view.state.version(),
        addresses,
        spec_of: model.map(|task| task.id),
    })));
    let name = slot_name(view, &service.spec.name, request.slot);
    if let Some(index) = chosen {
        let verb = match request.cause {
            TaskCause::Created => " starts on ",
            TaskCause::Restarted => " restarts on ",
            TaskCause::Updated => " is recreated on ",
            TaskCause::Moved | TaskCause::Balanced => " moves to ",
        };
        let node_info = &view.nodes[index];
        let leaves_data =
            view.state.data_node(service, request.slot).is_some_and(|it| it != node_info.id);
        let source = leaves_data.then(|| view.volumes.sources(service, spec, request.slot).pop());
        let without =
            source.flatten().map(|it| format!(" without the data of its volume {}", it.name));
        let text = [&name, verb, node_info.name(), &without.unwrap_or_default()].concat();
        draft.reason(Subject::Task(id), text);
        return;
    }
    if error.is_empty() {
        return;
    }
    draft.reason(Subject::Task(id), format!("{name}: {error}"));
    let reason = view.state.storable_reason(reason);
    // The new task's version is not known yet, and no other command can refer to it.
    draft.command(Command::ExplainTask { id, version: Version(0), error, reason });
}

/// The reason to show for a task that has waited since an instant; empty if it is too early for one.
fn explanation(
    wait: Wait,
    since: Timestamp,
    draft: &mut Draft<'_>,
) -> (String, Option<StatusReason>) {
    let reason = matches!(wait, Wait::Address(_)).then_some(StatusReason::AddressInUse);
    let text = match wait {
        Wait::Address(ip) => format!("its fixed address {ip} is in use"),
        Wait::Blocked(reason) | Wait::Outage(reason) | Wait::Step(reason) => reason,
        Wait::Brief(reason) if draft.is_due(since + BRIEF_WAIT) => reason,
        Wait::Brief(_) => String::new(),
        Wait::Until(instant) => {
            draft.wake_at(instant);
            String::new()
        }
    };
    (text, reason)
}

impl<'a> Search<'a> {
    fn new(
        view: &View<'_>,
        sidecars: &Sidecars<'a>,
        colocation: &Colocation<'_>,
        service: &Service,
        draft: &Draft<'_>,
    ) -> Self {
        let missing = dependency::missing(view.state, service);
        Self {
            task_counts: TaskCounts::after(draft, view, service),
            missing,
            candidates: None,
            sidecars: sidecars.joining(service.id).to_vec(),
            home: colocation.home(service),
        }
    }

    /// The best node for a task and its addresses, or what it waits for.
    fn place(
        &mut self,
        view: &mut View<'_>,
        demand: &Demand<'a>,
        id: TaskId,
        cause: TaskCause,
    ) -> Result<(usize, Vec<Address>), Wait> {
        // A task with the previous spec does not wait for the new versions of its dependencies.
        if let Some(missing) = &self.missing
            && !fallback::is_previous(view.state, demand.service, demand.spec)
        {
            return Err(missing.clone());
        }
        let Demand { service, spec, slot, .. } = *demand;
        let locator = Locator { state: view.state, volumes: &view.volumes, service, spec, slot };
        let mut location = locator.locate(view.now)?;
        let group = sidecars::nodes(view, (service, spec), &self.sidecars)?;
        location.preferred.splice(..0, group.clone());
        match &self.home {
            (_, Some(wait)) if cause == TaskCause::Created => return Err(wait.clone()),
            (home, _) => location.preferred.extend(home.map(|node| [node].into())),
        }
        location.preferred.extend(location.apart_from_backups.take());
        let is_pinned = location.required.is_some() && matches!(slot, Slot::Replica(_));
        let refusal = if is_pinned { Wait::Outage } else { Wait::Blocked };
        let mut index = self.find(view, demand, &location).map_err(refusal)?;
        if !matches!(cause, TaskCause::Created | TaskCause::Balanced)
            && let Some(holders) =
                rank::equally_ranked_holders(view, spec, &self.task_counts, index)
        {
            location.preferred.push(holders);
            index = self.find(view, demand, &location).map_err(Wait::Blocked)?;
        }
        let node = view.nodes[index].node.id;
        if let Some(nodes) = group.filter(|nodes| !nodes.contains(&node)) {
            return Err(Wait::Blocked(self.explain_group(view, demand, &nodes)));
        }
        sidecars::await_stop(view.state, &self.sidecars, node)?;
        Ok((index, view.addresses.for_task(spec, id)?))
    }

    /// Why a task cannot run on the nodes that its sidecars or its network owner need.
    fn explain_group(
        &self,
        view: &View<'_>,
        demand: &Demand<'_>,
        nodes: &BTreeSet<NodeId>,
    ) -> String {
        let objections =
            nodes.iter().filter_map(|node| index_of(&view.nodes, *node)).map(|index| {
                let reason = demand.rejection_reason(&view.nodes, index, &self.task_counts);
                let reason = reason.as_deref().unwrap_or("its data is on another node");
                format!("{} ({reason})", view.nodes[index].name())
            });
        let objections = Vec::from_iter(objections).join(", ");
        format!("cannot run with the services that share its network on {objections}")
    }

    fn find(
        &mut self,
        view: &View<'_>,
        demand: &Demand<'a>,
        location: &Location,
    ) -> Result<usize, String> {
        let (nodes, counts) = (&view.nodes, &self.task_counts);
        if let Slot::Node(node) = demand.slot {
            let own = index_of(nodes, node).filter(|index| demand.fits(nodes, *index, counts));
            return own.ok_or_else(|| demand.explain(view, counts));
        }
        if let Some(found) = near_data::find(view, demand, counts, location) {
            return found;
        }
        // Usually only one task is missing, so sorting the nodes does not pay off.
        if self.candidates.is_none() && counts.added.is_empty() {
            let spread = rank::spread(view, &demand.spec.placement, &counts.claims);
            if let Some(best) = spread.best(nodes, demand, counts) {
                return Ok(best);
            }
        }
        self.candidates.take_if(|known| !known.matches_spec(demand.spec));
        let candidates =
            self.candidates.get_or_insert_with(|| Candidates::new(demand.spec, view, counts));
        candidates
            .best(view, demand, counts)
            .ok_or_else(|| candidates.explain(view, demand, counts))
    }

    /// Accounts for a task that was placed on a node.
    fn take(&mut self, view: &mut View<'_>, demand: &Demand<'_>, index: usize) -> NodeId {
        view.nodes[index].take(demand.service, &demand.spec.resources);
        view.placed += 1;
        if view.volumes.is_tracked() {
            let node = view.nodes[index].node;
            for source in view.volumes.sources(demand.service, demand.spec, demand.slot) {
                let user =
                    VolumeUser { service: demand.service.spec.name.clone(), slot: demand.slot };
                let next = Version(view.state.version().0 + 1);
                view.volumes.bind(&source, &user, (node.id, &node.description.hostname), next);
            }
        }
        self.task_counts.add(index, demand.slot);
        if let Some(candidates) = &mut self.candidates {
            candidates.count(index);
        }
        view.nodes[index].node.id
    }
}

#[cfg(test)]
mod tests;
