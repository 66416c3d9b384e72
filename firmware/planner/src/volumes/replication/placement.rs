//! The two nodes of a replicated volume. Volumes that are used together share both.

use bramble_cluster::{
    DRAINED_LABEL, NodeId, NodeState, Replica, Replication, ReplicationPhase, Service, Timestamp,
    Volume,
};

use crate::{
    draft::Draft,
    scheduler::{
        colocation::peer_volumes,
        filter::{group_obstacle, inputs::finds_inputs},
    },
    timing::REBUILD_AFTER,
    view::{NodeInfo, View},
    volumes::migration::companions,
};

/// A replicated volume and what it must stay with.
pub(super) struct Placement<'a> {
    view: &'a View<'a>,
    volume: &'a Volume,
    replication: &'a Replication,
    /// The volume and its companions, replicated or not.
    group: Vec<&'a Volume>,
    /// The services that use any of them.
    services: Vec<&'a Service>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(
        view: &'a View<'a>,
        volume: &'a Volume,
        replication: &'a Replication,
    ) -> Self {
        let group = companions(view.state, volume);
        let mut services =
            Vec::from_iter(group.iter().flat_map(|it| view.state.services_using(it)));
        services.sort_by_key(|service| service.id);
        services.dedup_by_key(|service| service.id);
        Self { view, volume, replication, group, services }
    }

    /// The node that takes over from an unavailable primary. One that is merely down keeps the volume
    /// unless the whole group can follow, because its tasks may still be running.
    pub(super) fn successor(&self) -> Option<NodeId> {
        let (state, primary) = (self.view.state, self.volume.node);
        if !self.replication.is_in_sync(primary) && !self.replication.needs_consent {
            // The last current copy may try again even if it has failed too.
            let (node, _) = self.replication.peer_of(primary)?;
            return state.member(node).map(|it| it.id);
        }
        let node = self.view.node(state.failover_node(self.volume)?)?;
        let is_lost = state.member(primary).is_none();
        let is_current = |volume: &Volume| self.is_current_on(volume, node.id);
        // A service that only reads, such as an exporter, does not hold the others back.
        let writers =
            Vec::from_iter(self.services.iter().copied().filter(|service| self.is_writer(service)));
        let is_tied = |service: &&Service| {
            let mut left =
                self.group.iter().filter(|it| it.replication.is_none() && it.node != node.id);
            !service.spec.may_leave_volumes()
                && left.any(|it| state.services_using(it).iter().any(|user| user.id == service.id))
        };
        let can_follow = self.replicated().all(is_current)
            && group_obstacle(node, &writers).is_none()
            && writers.iter().all(|service| finds_inputs(state, service, node.id))
            && !writers.iter().any(is_tied);
        (is_lost || can_follow).then_some(node.id)
    }

    /// Whether the previous primary can take the volume back from an unavailable new one.
    pub(super) fn can_revert(&self) -> bool {
        let Replication { fallback, forced, copies, .. } = self.replication;
        fallback.and_then(|node| self.view.node(node)).is_some_and(|node| {
            forced.is_none()
                && node.state == NodeState::Ready
                && !node.node.has_left
                && node.node.replication_obstacle().is_none()
                && copies.get(&node.id).is_some_and(|copy| copy.failure.is_none())
        })
    }

    /// The node that should be the primary of the whole group; `None` if none suits it. A split
    /// group reunites on the first node that has all its data.
    pub(super) fn home(&self) -> Option<NodeId> {
        let requested = self.group.iter().filter_map(|it| it.replication.as_ref()?.move_to).min();
        let primaries = |node: NodeId| self.group.iter().filter(|it| it.node == node).count();
        let suits = |node: &&NodeInfo<'_>| {
            let mut plain = self.group.iter().filter(|it| it.replication.is_none());
            let keeps_tasks =
                node.state == NodeState::Ready && !node.is_leaving && primaries(node.id) > 0;
            let mut copies =
                self.group.iter().filter_map(|it| it.replication.as_ref()?.copies.get(&node.id));
            (node.accepts_tasks() || keeps_tasks)
                && copies.all(|copy| copy.failure.is_none())
                && self.can_run(node)
                && plain.all(|it| it.migration.map_or(it.node, |migration| migration.to) == node.id)
        };
        let holders =
            self.group.iter().flat_map(|it| it.nodes()).filter_map(|it| self.view.node(it));
        requested.or_else(|| {
            holders
                .filter(suits)
                .map(|it| it.id)
                .max_by_key(|it| (self.can_hand_over(*it), primaries(*it), *it))
        })
    }

    /// Whether every replicated volume of the group is current on a node.
    pub(super) fn can_hand_over(&self, node: NodeId) -> bool {
        self.group.iter().all(|volume| {
            volume.replication.as_ref().is_none_or(|it| {
                it.phase == ReplicationPhase::Active && self.is_current_on(volume, node)
            })
        })
    }

    /// Why a requested move cannot be completed.
    pub(super) fn move_obstacle(&self) -> Option<String> {
        let to = self.replication.move_to?;
        let mut copies =
            self.group.iter().filter_map(|it| it.replication.as_ref()?.copies.get(&to));
        if let Some(failure) = copies.find_map(|copy| copy.failure.as_ref()) {
            return Some(failure.reason.clone());
        }
        let mut behind = self.replicated().filter(|volume| !self.is_current_on(volume, to));
        let differing = behind.find_map(|volume| {
            let replication = volume.replication.as_ref().filter(|it| it.kept().is_none())?;
            Some(replication.mismatch()?.describe(&volume.copy.name))
        });
        if differing.is_some() {
            return differing;
        }
        // A repair changes the primary even so, and the group reunites afterwards.
        let staying = self.group.iter().find(|volume| {
            volume.replication.is_none()
                && volume.migration.is_none()
                && volume.node == self.volume.node
                && volume.node != to
                && !volume.copy.is_shared
        });
        if let Some(volume) = staying.filter(|_| self.replication.kept().is_none()) {
            return Some(format!(
                "volume {}, which is used with it, is not moving: repeat the move, which takes both",
                volume.copy.name
            ));
        }
        let is_possible = self.view.node(to).is_some_and(|node| self.can_hold(node));
        (!is_possible).then(|| "the destination node became unavailable".to_owned())
    }

    /// The node that should get the second copy in place of the current one, if any.
    pub(super) fn new_secondary(
        &self,
        home: Option<NodeId>,
        draft: &mut Draft<'_>,
    ) -> Option<NodeId> {
        // After a mismatch, the second copy may be the only good one.
        let second = self.replication.peer_of(self.volume.node);
        let is_needed = self.replication.mismatch().is_some()
            && second.is_some_and(|(node, _)| self.view.state.member(node).is_some());
        if !self.replication.is_serving() || self.volume.is_superseded || is_needed {
            return None;
        }
        let volumes = self.view.state.volumes();
        let is_free = |node: &&NodeInfo<'_>| {
            self.can_hold(node)
                && !self.replication.copies.contains_key(&node.id)
                && !volumes.survey().is_retiring(node.id, self.volume.copy.id)
        };
        let free = |node: NodeId| self.view.node(node).filter(is_free).map(|it| it.id);
        if let Some(node) = home.and_then(free) {
            return Some(node);
        }
        let best = || {
            self.view.nodes.iter().filter(is_free).min_by_key(|node| {
                let has_companion = self.second_copies().any(|(holder, _)| holder == node.id);
                let copies =
                    volumes.replicated().filter(|(_, it)| it.copies.contains_key(&node.id));
                let mut policies =
                    self.services.iter().filter_map(|it| self.view.state.policy_of(&it.spec));
                let is_planned = policies.any(|policy| policy.second == Some(node.id));
                (!self.can_run(node), !has_companion, !is_planned, copies.count())
            })
        };
        let current = second.and_then(|(node, copy)| Some((self.view.node(node)?, copy)));
        let Some((node, copy)) = current.filter(|(it, _)| !it.node.has_left) else {
            return best().map(|it| it.id);
        };
        if node.node.is_retiring() && home != Some(node.id) {
            return best().map(|successor| successor.id);
        }
        if let Some(since) = unusable_since(node, copy) {
            return best().filter(|_| draft.has_elapsed(since, REBUILD_AFTER)).map(|it| it.id);
        }
        if home == Some(node.id) {
            return None;
        }
        if !self.can_run(node) && !node.node.spec.labels.contains_key(DRAINED_LABEL) {
            let better = best().filter(|it| self.can_run(it))?;
            return draft.has_elapsed(node.node.updated_at, REBUILD_AFTER).then_some(better.id);
        }
        // The group follows its newest copy, which may have replaced one that failed.
        let (newest, copy) =
            self.second_copies().max_by_key(|(holder, it)| (it.placed, *holder))?;
        free(newest).filter(|_| {
            copy.is_in_sync && self.view.node(newest).is_some_and(|it| self.can_run(it))
        })
    }

    fn second_copies(&self) -> impl Iterator<Item = (NodeId, &Replica)> {
        let peers = peer_volumes(self.view.state, &self.services);
        let beside =
            self.group.iter().copied().chain(peers).filter(|it| it.node == self.volume.node);
        beside.filter_map(|it| it.replication.as_ref()?.peer_of(it.node))
    }

    fn can_hold(&self, node: &NodeInfo<'_>) -> bool {
        let local = self.view.state.volumes().local(&self.volume.copy.name, node.id);
        node.accepts_tasks()
            && node.node.replication_obstacle().is_none()
            && local.is_none_or(|it| it.copy.id == self.volume.copy.id)
    }

    fn can_run(&self, node: &NodeInfo<'_>) -> bool {
        group_obstacle(node, &self.services).is_none()
            && self.services.iter().all(|service| finds_inputs(self.view.state, service, node.id))
    }

    fn replicated(&self) -> impl Iterator<Item = &Volume> {
        self.group.iter().copied().filter(|volume| volume.replication.is_some())
    }

    fn is_current_on(&self, volume: &Volume, node: NodeId) -> bool {
        volume.node == node || self.view.state.failover_node(volume) == Some(node)
    }

    /// Whether a long-running service writes to one of the group's replicated volumes.
    fn is_writer(&self, service: &Service) -> bool {
        let writes = |volume: &Volume| {
            let users = volume.users.iter().filter(|user| user.service == service.spec.name);
            let mut written =
                users.flat_map(|user| service.spec.written_data(service.id, user.slot));
            written.any(|data| data.name == volume.copy.name)
        };
        !service.spec.mode.is_job() && self.replicated().any(writes)
    }
}

fn unusable_since(node: &NodeInfo<'_>, copy: &Replica) -> Option<Timestamp> {
    let down = (node.state == NodeState::Down).then_some(node.node.status.since);
    let incapable = node.node.replication_obstacle().map(|_| node.node.updated_at);
    [down, incapable, copy.failure.as_ref().map(|it| it.at)].into_iter().flatten().min()
}
