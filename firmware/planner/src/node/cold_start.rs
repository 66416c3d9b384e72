//! Cold start: a node that boots without a quorum runs its pinned tasks from a record on its disk.
//!
//! - Until a quorum first confirms the node, the record replaces the assignment and nothing is reported.
//! - Tasks keep their IDs, so those that the cluster still wants continue without a restart.
//! - A task that the cluster has replaced is a *leftover*. Nothing starts until it has stopped, because
//!   its volumes, ports and addresses may have been reassigned.
//! - A task leaves the record before its volume is sent away, and before its slot runs another spec.

mod offline;
mod record;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{
    Assignment, ColdStartRecord, Generation, NetworkMap, NodeId, ServiceId, TaskId, Timestamp,
};

use self::offline::Offline;
use super::{NodeAction, NodePlan, Observed, Phase, plan_node};

/// How long a node waits for a quorum after it boots.
pub const COLD_START_AFTER: Duration = Duration::from_secs(5);

/// Additions within this time share one write.
const BATCH: Duration = Duration::from_secs(1);

/// A task that only replaces an identical one is saved at this age, so a crash loop writes nothing.
const STABLE_AFTER: Duration = Duration::from_secs(300);

/// The wait after a failed write.
const RETRY: Duration = Duration::from_secs(60);

/// A node's record and its use. Each round calls [`Self::observe`], [`Self::next_write`] and
/// [`Self::plan`], in this order.
#[derive(Debug, Default)]
pub struct ColdStart {
    node: NodeId,
    saved: ColdStartRecord,
    wanted: ColdStartRecord,
    offline: Option<Offline>,
    leftovers: Vec<ServiceId>,
    is_writing: bool,
    is_revoked: bool,
    /// When each wanted task that is not saved was first seen.
    unsaved: BTreeMap<TaskId, Timestamp>,
    differs_since: Option<Timestamp>,
    retry_at: Timestamp,
    write_at: Option<Timestamp>,
}

impl ColdStart {
    /// `was_confirmed` is whether a quorum has confirmed the node since it booted.
    pub fn new(node: NodeId, saved: ColdStartRecord, was_confirmed: bool, now: Timestamp) -> Self {
        let offline = (!was_confirmed && !saved.tasks.is_empty())
            .then(|| Offline::new(&saved, now + COLD_START_AFTER));
        Self { node, wanted: saved.clone(), saved, offline, ..Self::default() }
    }

    /// The tasks that replace the leader's assignment, until a quorum confirms the node.
    pub fn assignment(&self) -> Option<&Arc<Assignment>> {
        self.offline.as_ref().map(|offline| &offline.assignment)
    }

    /// The map that replaces the leader's `received` one for routing and names, once those tasks may
    /// start. A removed node gives up the cluster's floating IP, ports and names.
    pub fn map(
        &self,
        received: &NetworkMap,
        observed: &Observed,
        now: Timestamp,
    ) -> Option<NetworkMap> {
        if self.is_revoked && self.offline.is_none() {
            return Some(NetworkMap {
                floating_ip: None,
                ingress: None,
                tasks: BTreeMap::new(),
                endpoints: BTreeMap::new(),
                ..received.clone()
            });
        }
        self.offline.as_ref()?.map(self.node, &self.saved.map, observed, now)
    }

    /// The node was removed from its cluster: its tasks stop, because the cluster may run them on
    /// restored data by now, and the record is erased.
    pub fn revoke(&mut self) {
        (self.is_revoked, self.wanted) = (true, ColdStartRecord::default());
        if let Some(offline) = &mut self.offline {
            offline.assignment = Arc::default();
        }
    }

    /// Ends the cold start once the node is confirmed, and looks for leftovers.
    pub fn observe(&mut self, assignment: &Assignment, observed: &Observed) {
        let saved = || self.saved.tasks.iter().map(|it| &it.task);
        // Only a confirmed daemon can have started a task that is not in the record.
        let mut present = observed.tasks.iter().filter(|(_, it)| it.phase != Phase::Nothing);
        if observed.confirmed_at.is_some()
            || (!self.is_revoked && present.any(|(id, _)| saved().all(|it| it.id != *id)))
        {
            self.offline = None;
        }
        let is_live = |id| observed.tasks.get(&id).is_some_and(|it| it.phase.is_live());
        let is_known =
            |id| assignment.tasks.iter().any(|it| it.id == id && !it.status.state.is_terminal());
        self.leftovers =
            saved().filter(|it| is_live(it.id) && !is_known(it.id)).map(|it| it.service).collect();
    }

    /// The record to write now, if any; report the result to [`Self::written`]. `confirmed` is the
    /// assignment while a quorum vouches for it. Without one, tasks can only leave the record.
    pub fn next_write(
        &mut self,
        confirmed: Option<&Assignment>,
        map: &NetworkMap,
        now: Timestamp,
    ) -> Option<ColdStartRecord> {
        self.write_at = None;
        self.is_revoked &= confirmed.is_none();
        // The record is how the next daemon recognizes leftovers.
        if !self.is_revoked && (self.offline.is_some() || !self.leftovers.is_empty()) {
            return None;
        }
        let map = Some(map).filter(|map| map.generation != Generation::default());
        self.wanted = record::update(self.node, &self.wanted, confirmed, map);
        if self.is_writing {
            return None;
        }
        let due = self.write_due(now)?.max(self.retry_at);
        self.is_writing = due <= now;
        self.write_at = (!self.is_writing).then_some(due);
        self.is_writing.then(|| self.wanted.clone())
    }

    /// A write has ended. `None` means that it failed and the file was removed.
    pub fn written(&mut self, record: Option<ColdStartRecord>, now: Timestamp) {
        if record.is_none() {
            self.retry_at = now + RETRY;
        }
        self.saved = record.unwrap_or_default();
        (self.is_writing, self.differs_since) = (false, None);
    }

    /// Whether neither a container nor the record contradicts the last assignment and map. Only
    /// then may the node act on that map's volumes.
    pub fn is_settled(&self) -> bool {
        self.offline.is_none() && self.leftovers.is_empty() && !self.is_writing
    }

    /// Whether there is no record, and none is about to be written.
    pub fn is_unused(&self) -> bool {
        self.is_settled() && self.saved.tasks.is_empty() && self.wanted.tasks.is_empty()
    }

    /// Runs [`plan_node`] under this module's rules.
    pub fn plan(
        &mut self,
        assignment: &Assignment,
        observed: &Observed,
        now: Timestamp,
    ) -> NodePlan {
        if let Some(offline) = &mut self.offline {
            return offline.plan(observed, now);
        }
        if self.is_revoked {
            let nothing = Assignment { generation: assignment.generation, ..Assignment::default() };
            // The refusal is as certain as a leader's confirmation.
            let observed = Observed { confirmed_at: Some(now), ..observed.clone() };
            let plan = plan_node(&nothing, &observed, now);
            let wake_at = plan.wake_at.into_iter().chain(self.write_at).min();
            return NodePlan { wake_at, ..plan };
        }
        let mut plan = plan_node(assignment, observed, now);
        let task = |id| assignment.tasks.iter().find(|it| it.id == id);
        if !self.leftovers.is_empty() {
            plan.actions.retain(|it| !matches!(it, NodeAction::Prepare(_) | NodeAction::Start(_)));
            plan.reports
                .retain(|it| task(it.id).is_none_or(|it| !self.leftovers.contains(&it.service)));
        }
        if self.is_writing {
            // An old version must not start on data that a new one has upgraded.
            let has_data = |id| task(id).is_some_and(|it| !it.volumes.is_empty());
            plan.actions.retain(|it| !matches!(it, NodeAction::Start(id) if has_data(*id)));
        }
        plan.wake_at = plan.wake_at.into_iter().chain(self.write_at).min();
        plan
    }

    fn write_due(&mut self, now: Timestamp) -> Option<Timestamp> {
        let ids = self.wanted.tasks.iter().map(|it| it.task.id);
        let unsaved = ids.filter(|id| self.saved.tasks.iter().all(|it| it.task.id != *id));
        self.unsaved = unsaved.map(|id| (id, *self.unsaved.get(&id).unwrap_or(&now))).collect();
        if !record::covers(&self.wanted, &self.saved) {
            return Some(now);
        }
        if self.wanted.tasks.len() != self.saved.tasks.len() || self.wanted.map != self.saved.map {
            return Some(*self.differs_since.get_or_insert(now) + BATCH);
        }
        self.differs_since = None;
        self.unsaved.values().min().map(|since| *since + STABLE_AFTER)
    }
}

#[cfg(test)]
mod tests;
