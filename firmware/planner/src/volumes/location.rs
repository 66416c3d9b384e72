//! The nodes on which a slot finds its data.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::{
    ClusterState, DataSource, Feature, NodeId, NodeState, STACK_LABEL, Service, Slot, TaskSpec,
    Timestamp, VOLUME_LABEL, Volume, VolumeState, Volumes, shared_folder::SharedPath,
};

pub(crate) use super::wait::Wait;
use super::{choice::reunion_advice, replication::requests::blockage};
use crate::{
    backup::protection::{is_beside, labelled_target},
    scheduler::filter::{
        inputs::{await_inputs, finds_inputs},
        meets,
    },
    shared_folders::home_of,
};

/// `docker stack deploy` creates services one by one. New data of a stack is placed once no service
/// has been added for this long, so that the node suits all services that share it.
const STACK_DELAY: Duration = Duration::from_millis(500);

/// Where a slot may run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Location {
    /// The only nodes that have its data, and the name of the volume that decides this.
    pub(crate) required: Option<(BTreeSet<NodeId>, String)>,
    /// Sets of nodes to try first, in order.
    pub(crate) preferred: Vec<BTreeSet<NodeId>>,
    /// The last preference for new data.
    pub(crate) apart_from_backups: Option<BTreeSet<NodeId>>,
}

/// A slot that needs a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Locator<'a> {
    pub(crate) state: &'a ClusterState,
    /// The catalog, including the bindings that the current plan has made.
    pub(crate) volumes: &'a Volumes,
    pub(crate) service: &'a Service,
    pub(crate) spec: &'a TaskSpec,
    pub(crate) slot: Slot,
}

impl<'a> Locator<'a> {
    pub(crate) fn locate(&self, now: Timestamp) -> Result<Location, Wait> {
        if let Some(path) = self.state.abandoned_path(self.spec) {
            return Err(Wait::Step(format!("waits for {path}, which is being converted")));
        }
        let mut disks = self.state.disks_of(self.spec);
        if let Some(outage) = disks.find_map(|(name, disk)| self.state.disk_outage(name, disk)) {
            return Err(Wait::Outage(outage));
        }
        if awaits_tracking(self.state, &self.service.spec.task) {
            return Err(Wait::Brief("locating its volumes".to_owned()));
        }
        await_inputs(self.state, self.service, self.spec)?;
        let sources = self.volumes.sources(self.service, self.spec, self.slot);
        let Some(first) = sources.first() else { return Ok(Location::default()) };
        if !self.volumes.is_tracked() {
            return self.locate_untracked(first);
        }
        let (mut location, mut unbound) = (Location::default(), Vec::new());
        for source in &sources {
            let bound = self.volumes.bound(&source.name, &self.service.spec.name, self.slot);
            let home = home_of(self.state, source).map_err(Wait::Outage)?;
            match home.or(bound).or_else(|| self.volumes.replicated_named(&source.name)) {
                Some(volume) => {
                    self.check_replication(source, volume)?;
                    self.require(&mut location, &[volume])?;
                }
                None => unbound.push(source),
            }
        }
        // A name with a single copy can decide which copy of another name is meant.
        unbound.sort_by_key(|source| self.volumes.counts(&source.name, "").0);
        for source in &unbound {
            match self.slot {
                Slot::Node(node) => self.check_replaced_node(source, node)?,
                Slot::Replica(_) => self.choose(source, &mut location, now)?,
            }
        }
        if unbound.iter().any(|source| source.mount.replicated_size().is_some()) {
            let capable =
                self.state.nodes().values().filter(|it| it.replication_obstacle().is_none());
            location.preferred.push(capable.map(|node| node.id).collect());
        }
        let has_choice = !unbound.is_empty() || self.service.spec.may_leave_volumes();
        if has_choice && !self.service.spec.has_copy_per_node() {
            location.preferred.extend(self.nodes_for_sharers(&sources));
        }
        location
            .preferred
            .extend(unbound.iter().filter_map(|it| self.nodes_without_superseded(it)));
        if !unbound.is_empty() && !self.service.spec.has_copy_per_node() {
            location.apart_from_backups = self.nodes_apart_from_backups();
        }
        Ok(location)
    }

    fn nodes_apart_from_backups(&self) -> Option<BTreeSet<NodeId>> {
        let target = labelled_target(&self.state.backup_labels(self.service))?;
        let apart = self.state.task_nodes().filter(|node| !is_beside(self.state, node, &target));
        Some(apart.map(|node| node.id).collect())
    }

    fn check_replication(&self, source: &DataSource<'_>, volume: &Volume) -> Result<(), Wait> {
        if volume.replication.is_some() && matches!(self.slot, Slot::Node(_)) {
            return Err(Wait::Blocked(format!(
                "a global service cannot mount replicated volume {}",
                source.name
            )));
        }
        let Some(reason) = blockage(self.state, source, volume) else { return Ok(()) };
        Err(match volume.replication {
            None if source.mount.replicated_size().is_some() => Wait::Blocked(reason),
            _ if self.state.volume_outage(volume).is_some() => Wait::Outage(reason),
            _ => Wait::Step(reason),
        })
    }

    /// A node has one volume per name, so a new one avoids the nodes that keep an outdated copy.
    fn nodes_without_superseded(&self, source: &DataSource<'_>) -> Option<BTreeSet<NodeId>> {
        let (name, volumes) = (&source.name, self.volumes);
        volumes.named(name).next()?;
        let free = self
            .state
            .task_nodes()
            .map(|node| &node.id)
            .filter(|node| volumes.local(name, **node).is_none());
        volumes.named(name).all(|it| it.is_superseded).then(|| free.copied().collect())
    }

    /// While some node runs an older release, a slot stays on the node where it last ran.
    fn locate_untracked(&self, source: &DataSource<'_>) -> Result<Location, Wait> {
        let Some(outdated) = self.state.node_without(Feature::Volumes) else {
            return Err(Wait::Brief("locating its volumes".to_owned()));
        };
        let Some(node) = self.state.data_node(self.service, self.slot) else {
            return Ok(Location::default());
        };
        if self.service.spec.may_leave_volumes() {
            return Ok(Location { preferred: vec![[node].into()], ..Location::default() });
        }
        if self.state.member(node).is_none() {
            return Err(Wait::Outage(format!(
                "waits for volume {}: its node is no longer in the cluster; update or remove \
                 node {} and restore it, or set the label {VOLUME_LABEL}=leave to start empty",
                source.name, outdated.description.hostname
            )));
        }
        Ok(Location { required: Some(([node].into(), source.name.clone())), ..Location::default() })
    }

    /// Restricts a location to the nodes that hold one of these equivalent volumes.
    fn require(&self, location: &mut Location, volumes: &[&Volume]) -> Result<(), Wait> {
        let Some(first) = volumes.first() else { return Ok(()) };
        let (name, host) = (&first.copy.name, &first.hostname);
        if volumes.iter().any(|volume| volume.migration.is_some()) {
            return Err(Wait::Step(format!("waits for volume {name}, which is being moved")));
        }
        let available = volumes.iter().filter(|it| self.state.volume_outage(it).is_none());
        let mut nodes: BTreeSet<NodeId> = available.map(|volume| volume.node).collect();
        let is_own = SharedPath::parse(name).is_none();
        if self.service.spec.may_leave_volumes() && first.replication.is_none() && is_own {
            location.preferred.push(nodes);
            return Ok(());
        }
        if nodes.is_empty() {
            return Err(match self.state.volume_outage(first).filter(|_| !first.is_new()) {
                Some(outage) => Wait::Outage(outage),
                None => Wait::Brief(format!("locating volume {name}")),
            });
        }
        if let Some((others, other)) = &location.required {
            nodes = &nodes & others;
            let is_following = first.replication.is_some()
                && self.volumes.bound(name, &self.service.spec.name, self.slot).is_some()
                && self.volumes.bound(other, &self.service.spec.name, self.slot).is_some()
                && first.nodes().any(|node| others.contains(&node));
            if nodes.is_empty() && is_following {
                return Err(Wait::Step(format!(
                    "waits for volumes {other} and {name} to have the same primary"
                )));
            }
            if nodes.is_empty() {
                let remedy = if let Some(advice) = reunion_advice(self.state, first, other, others)
                {
                    advice
                } else if other.starts_with('/') && first.copy.is_path() {
                    format!("copy the files and run `bramble volume use {other} --node {host}`")
                } else if other.starts_with('/') {
                    let node = others.first().and_then(|node| self.state.node(*node));
                    let hostname = node.map_or("NODE", |node| &node.description.hostname);
                    format!("run `bramble volume move {name} {hostname}`")
                } else {
                    format!("run `bramble volume move {other} {host}`")
                };
                let text = format!("volumes {other} and {name} are on different nodes: {remedy}");
                return Err(Wait::Blocked(text));
            }
        }
        location.required = Some((nodes, name.clone()));
        Ok(())
    }

    /// A global service does not start empty on a new SD card under an old host name.
    fn check_replaced_node(&self, source: &DataSource<'_>, node: NodeId) -> Result<(), Wait> {
        let local = self.volumes.local(&source.name, node);
        if local.is_some_and(|it| it.copy.is_shared) {
            return self.require(&mut Location::default(), local.as_slice());
        }
        let Some(node) = self.state.node(node) else { return Ok(()) };
        // Where the cluster assigns names, a node that was removed can return under another name.
        let may_succeed = |it: &Volume| {
            self.state.removed_nodes().get(&it.node).is_some_and(|at| *at <= node.created_at)
                && self.state.nodes().values().any(|node| !node.configured_name.is_empty())
        };
        // In that case, and after a cluster restore, data whose hostname is gone may belong on this
        // node.
        let is_unplaced = |it: &Volume| {
            local.is_none_or(|local| local.copy.is_empty)
                && (self.state.awaits_restore(it) || may_succeed(it))
                && self.state.nodes().values().all(|node| node.description.hostname != it.hostname)
        };
        let mut former = self.volumes.named(&source.name).filter(|it| {
            let is_used = it.users.iter().any(|user| user.service == self.service.spec.name);
            (it.hostname == node.description.hostname || is_unplaced(it))
                && it.node != node.id
                && !it.is_new()
                && (is_used || (it.copy.is_shared && self.state.awaits_restore(it)))
        });
        match former.find_map(|volume| self.state.volume_outage(volume)) {
            Some(outage) if !self.service.spec.may_leave_volumes() => Err(Wait::Outage(outage)),
            _ => Ok(()),
        }
    }

    /// Finds the data of a name that the slot is not bound to yet.
    fn choose(
        &self,
        source: &DataSource<'_>,
        location: &mut Location,
        now: Timestamp,
    ) -> Result<(), Wait> {
        let (name, service) = (&source.name, &self.service.spec.name);
        let is_per_node = self.service.spec.has_copy_per_node()
            && !source.is_per_slot
            && source.mount.replicated_size().is_none();
        let (copies, bound) = self.volumes.counts(name, service);
        if is_per_node && bound > 0 {
            if bound < copies {
                let is_free = |it: &&Volume| {
                    !it.is_superseded && it.users.iter().all(|user| user.service != *service)
                };
                let free = self.volumes.named(name).filter(is_free);
                location.preferred.push(free.map(|it| it.node).collect());
            }
            return Ok(());
        }
        self.await_survey(name, now)?;
        let candidates = self.candidates(name, location);
        // Nodes do not look for such a path in advance, so any node may have the network mount.
        let is_surveyed = self.volumes.survey().names.contains(name) && !source.is_per_slot;
        if !is_surveyed && candidates.iter().all(|it| it.copy.is_shared && it.copy.is_path()) {
            return Ok(());
        }
        if !is_per_node && !self.service.spec.may_leave_volumes() && self.is_ambiguous(&candidates)
        {
            let hosts: BTreeSet<&str> = candidates.iter().map(|it| it.hostname.as_str()).collect();
            return Err(Wait::Blocked(format!(
                "volume {name} exists on several nodes ({}): choose one with `bramble volume use \
                 {name} --node NODE`",
                Vec::from_iter(hosts).join(", ")
            )));
        }
        // An empty directory that no service has written to is not worth waiting for.
        if candidates.iter().all(|it| it.copy.is_empty && it.users.is_empty()) {
            location.preferred.push(candidates.iter().map(|it| it.node).collect());
            return Ok(());
        }
        self.require(location, &candidates)
    }

    fn await_survey(&self, name: &str, now: Timestamp) -> Result<(), Wait> {
        let mut ready = self.state.task_nodes().filter(|it| it.status.state == NodeState::Ready);
        if let Some(node) = ready.find(|node| !self.volumes.has_answered(node.id)) {
            let host = &node.description.hostname;
            return Err(Wait::Brief(format!("waits for {host} to report whether it has {name}")));
        }
        // A stored stack was deployed in one entry.
        let is_incremental = |stack: &String| {
            self.state.stacks().get(stack).is_none_or(|it| it.version < self.service.spec_version)
        };
        let settled = self.volumes.surveyed_at() + STACK_DELAY;
        if now < settled && self.service.spec.labels.get(STACK_LABEL).is_some_and(is_incremental) {
            return Err(Wait::Until(settled));
        }
        Ok(())
    }

    /// The volumes that a name can refer to, narrowed by everything that indicates a choice.
    fn candidates(&self, name: &str, location: &Location) -> Vec<&'a Volume> {
        let is_allowed = |it: &Volume| self.state.node(it.node).is_none_or(|n| meets(n, self.spec));
        let all = self.volumes.named(name).filter(|it| !it.is_superseded);
        // With a constraint, a path means the one on the nodes that it selects.
        let mut candidates: Vec<_> =
            all.filter(|it| !it.copy.is_path() || is_allowed(it)).collect();
        let has_task = |it: &Volume| {
            it.users.iter().any(|user| {
                let service = self.state.service_by_name(&user.service);
                service.is_some_and(|it| self.state.tasks_in(it.id, user.slot).next().is_some())
            })
        };
        let criteria: [&dyn Fn(&Volume) -> bool; 5] = [
            &is_allowed,
            &has_task,
            &|it| !self.state.services_using(it).is_empty(),
            &|it| it.copy.is_shared && it.copy.is_path(),
            &|it| !it.copy.is_empty || !it.users.is_empty(),
        ];
        for criterion in criteria {
            if candidates.iter().any(|it| criterion(it)) {
                candidates.retain(|it| criterion(it));
            }
        }
        // The slot's other data breaks a tie, but never against a copy that a service has used.
        let was_used = candidates.iter().any(|it| !it.users.is_empty());
        let is_beside = |it: &&Volume| {
            location.required.as_ref().is_some_and(|(nodes, _)| nodes.contains(&it.node))
                && (!was_used || !it.users.is_empty())
        };
        if candidates.iter().any(is_beside) {
            candidates.retain(is_beside);
        }
        candidates
    }

    fn is_ambiguous(&self, candidates: &[&Volume]) -> bool {
        let [first, _, ..] = candidates else { return false };
        let all = |test: &dyn Fn(&Volume) -> bool| candidates.iter().all(|it| test(it));
        let are_equivalent = all(&|it| it.copy.is_shared)
            || all(&|it| it.copy.is_empty && it.users.is_empty())
            || all(&|it| it.copy.fingerprint != 0 && it.copy.fingerprint == first.copy.fingerprint)
            || all(&|it| self.state.services_using(it).iter().any(|s| s.spec.has_copy_per_node()));
        !are_equivalent
    }

    /// The best nodes for all services that share data with this one, directly or through others:
    /// first those that hold some of it, then those that meet all their constraints.
    fn nodes_for_sharers(&self, sources: &[DataSource<'_>]) -> [BTreeSet<NodeId>; 2] {
        let mut names: BTreeSet<String> = sources.iter().map(|it| it.name.clone()).collect();
        let single = self.state.services().values().filter(|it| !it.spec.has_copy_per_node());
        let mut rest: Vec<_> = single
            .map(|it| (it, self.volumes.sources(it, &it.spec.task, Slot::Replica(1))))
            .collect();
        let mut nodes: Vec<_> = self.state.task_nodes().collect();
        let is_local = |name: &str| !self.volumes.named(name).any(|it| it.copy.is_shared);
        while let Some(index) = rest.iter().position(|(_, others)| {
            others.iter().any(|it| names.iter().any(|name| it.overlaps(name)) && is_local(&it.name))
        }) {
            let (service, others) = rest.swap_remove(index);
            names.extend(others.into_iter().map(|source| source.name));
            let spec = &service.spec.task;
            nodes.retain(|node| {
                meets(node, spec)
                    && self.state.unmounted_disk(node, spec).is_none()
                    && finds_inputs(self.state, service, node.id)
            });
        }
        let held = names.iter().flat_map(|name| self.volumes.named(name)).filter(|it| {
            let has_data = !it.users.is_empty() || !(it.copy.is_empty || it.copy.is_shared);
            has_data && !it.is_superseded && it.state != VolumeState::Missing
        });
        [held.map(|it| it.node).collect(), nodes.iter().map(|node| node.id).collect()]
    }
}

/// Whether a task writes to installed data, which the cluster can track but does not track yet.
pub(super) fn awaits_tracking(state: &ClusterState, spec: &TaskSpec) -> bool {
    let mut mounts = spec.container.mounts.iter();
    !state.volumes().survey().has_installed_data
        && mounts.any(|mount| !mount.is_read_only && mount.binds_installed_data())
        && state.supports(Feature::InstalledData)
}
