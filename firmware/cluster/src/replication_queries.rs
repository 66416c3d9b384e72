//! Queries about replicated volumes that need the nodes, services and tasks too.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    ClusterState, DIRECTORY_LABEL, Feature, Node, NodeId, NodeState, REPLICATION_AVAILABLE,
    REPLICATION_LABEL, Rejection, Replication, ReplicationPhase, Slot, Task, Volume, is_within,
    limits,
};

impl Node {
    /// Why the node cannot hold a copy of a replicated volume.
    pub fn replication_obstacle(&self) -> Option<&str> {
        match self.description.engine_labels.get(REPLICATION_LABEL).map(String::as_str) {
            _ if self.description.is_witness => Some("it is a witness"),
            _ if !self.has_disk() => Some("it has no data partition"),
            Some(REPLICATION_AVAILABLE) => None,
            Some(reason) => Some(reason),
            None => Some("it has not reported support for DRBD"),
        }
    }
}

impl ClusterState {
    /// Checks that two nodes, including `primary`, can hold a copy.
    ///
    /// # Errors
    /// With the reasons of the nodes that cannot.
    pub fn check_replication(&self, primary: Option<NodeId>) -> Result<(), Rejection> {
        let refuse = |reason| Err(Rejection::invalid("request for a replicated volume", reason));
        self.why_no_replication(primary).map_or(Ok(()), refuse)
    }

    /// The reason that [`Self::check_replication`] gives.
    pub fn why_no_replication(&self, primary: Option<NodeId>) -> Option<String> {
        if let Some(reason) = self.outdated_member().or_else(|| incapacity(self.node(primary?)?)) {
            return Some(reason);
        }
        let members = || self.task_nodes().filter(|node| !node.has_left);
        if members().filter(|node| node.replication_obstacle().is_none()).count() > 1 {
            return None;
        }
        let mut hosts_by_reason = BTreeMap::<_, BTreeSet<_>>::new();
        let incapable = members().filter_map(|node| Some((node, node.replication_obstacle()?)));
        for (node, reason) in incapable.take(3) {
            hosts_by_reason.entry(reason).or_default().insert(node.description.hostname.as_str());
        }
        let mut reasons = vec!["it needs two nodes with DRBD".to_owned()];
        for (reason, hosts) in hosts_by_reason {
            reasons.push(unavailable_on(&Vec::from_iter(hosts).join(", "), reason));
        }
        Some(reasons.join("; "))
    }

    /// Why a plain volume cannot be converted. A second node is not required, so that a volume can
    /// be restored on the only survivor.
    pub fn conversion_obstacle(&self, volume: &Volume) -> Option<String> {
        let is_rival = |other: &Volume| {
            other.copy.id != volume.copy.id
                && !other.is_superseded
                && (other.replication.is_some() || !self.services_using(other).is_empty())
        };
        let is_adopted =
            volume.copy.labels.contains_key(DIRECTORY_LABEL) && self.supports(Feature::Protection);
        let reason = if volume.copy.is_path() {
            "it is a host path: use `bramble stack protect`, which copies it into a volume"
        } else if (volume.copy.is_mount && !is_adopted) || volume.copy.is_shared {
            "it is a mount: copy its files into a named volume first"
        } else if volume.users.iter().any(|user| matches!(user.slot, Slot::Node(_))) {
            "it belongs to a global service, which keeps a separate volume on each node"
        } else if self.volumes.named(&volume.copy.name).any(is_rival) {
            "another volume of that name is in use: scale its services to one replica and choose one with `bramble volume use`"
        } else if self.volumes.survey.is_retiring(volume.node, volume.copy.id) {
            "its former image is still being deleted"
        } else if self.free_minor().is_none() {
            "the cluster has reached its limit of replicated volumes"
        } else {
            return self.outdated_member().or_else(|| incapacity(self.node(volume.node)?));
        };
        Some(reason.to_owned())
    }

    /// The node that could take over from the primary now, without loss.
    pub fn failover_node(&self, volume: &Volume) -> Option<NodeId> {
        let replication = volume.replication.as_ref()?;
        let (node, _) = replication.peer_of(volume.node)?;
        (!replication.needs_consent && self.copy_gap(volume, node).is_none()).then_some(node)
    }

    /// Why a replicated volume does not have two usable copies.
    pub fn redundancy_gap(&self, volume: &Volume) -> Option<String> {
        let replication = volume.replication.as_ref()?;
        let reason = if replication.needs_consent {
            "no copy has been promoted since the cluster was recovered"
        } else if !replication.is_imported() {
            "it is being converted"
        } else if replication.copies.len() < 2 {
            "it has no second copy, which needs another active node with DRBD"
        } else if replication.kept().is_some() {
            "its damaged copy is being replaced"
        } else if let Some(mismatch) = replication.mismatch() {
            return Some(mismatch.describe(&volume.copy.name));
        } else {
            return volume.nodes().find_map(|node| self.copy_gap(volume, node));
        };
        Some(reason.to_owned())
    }

    /// A volume with a copy on a node that is not redundant or is changing its primary, so that the
    /// node should not be rebooted.
    pub fn volume_depending_on(&self, node: NodeId) -> Option<&Volume> {
        let mut on_node = self
            .volumes
            .replicated()
            .filter(|(volume, it)| !volume.is_superseded && it.copies.contains_key(&node));
        let found =
            on_node.find(|(volume, it)| !it.is_serving() || self.redundancy_gap(volume).is_some());
        found.map(|(volume, _)| volume)
    }

    /// Why no task can start on a replicated volume now.
    pub fn replication_wait(&self, volume: &Volume) -> Option<String> {
        let replication = volume.replication.as_ref()?;
        let activity = if replication.phase != ReplicationPhase::Active {
            "converted"
        } else if replication.handover.is_some() {
            "handed over to its other node"
        } else {
            "mounted"
        };
        let text = || format!("waits for volume {}, which is being {activity}", volume.copy.name);
        self.volume_outage(volume).or_else(|| (!replication.is_serving()).then(text))
    }

    /// Whether a container may have a volume open. A task that requests replication is withheld
    /// until the import has ended, so it need not stop for it.
    pub fn is_volume_open(&self, volume: &Volume) -> bool {
        let is_imported = volume.replication.as_ref().is_some_and(Replication::is_imported);
        let requests = |task: &Task| {
            self.volumes
                .of_task(task)
                .any(|(it, _)| it.name == volume.copy.name && it.mount.replicated_size().is_some())
        };
        let source = volume.replication.as_ref().and_then(|it| it.source.as_ref());
        let binds = |task: &Task| {
            source.is_some_and(|root| task.spec.bound_paths().any(|path| is_within(&path, root)))
        };
        self.tasks_using(volume).any(|task| is_imported || !requests(task))
            || self.tasks_on(volume.node).any(|task| task.is_alive() && binds(task))
    }

    pub(crate) fn replication_outage(
        &self,
        volume: &Volume,
        replication: &Replication,
    ) -> Option<String> {
        let name = &volume.copy.name;
        let promote =
            |host: &str| format!("`bramble volume promote {name} --node {host} --accept-loss`");
        if replication.needs_consent {
            return Some(format!(
                "waits for volume {name}: after --force-new-cluster either copy may be stale; \
                 choose one with {}",
                promote("NODE")
            ));
        }
        let cause = self.copy_gap(volume, volume.node)?;
        let other = replication
            .peer_of(volume.node)
            .filter(|(node, copy)| copy.has_data && self.member(*node).is_some());
        let remedy = match other.map(|(node, copy)| (node, &copy.hostname, copy.is_in_sync)) {
            Some((node, host, true)) => self.copy_gap(volume, node).unwrap_or_else(|| {
                format!("the copy on {host} takes over if its services can run there")
            }),
            Some((node, host, false)) if replication.fallback == Some(node) => {
                format!("the copy on {host} is current, and resumes once it is available")
            }
            Some((_, host, false)) => {
                format!(
                    "the copy on {host} is stale; to use it anyway, run {}, or restore a backup",
                    promote(host)
                )
            }
            None => format!("there is no other copy; if it is lost, {}", volume.remedy()),
        };
        Some(format!("waits for volume {name}: {cause}; {remedy}"))
    }

    /// The lowest DRBD minor that no image has.
    pub(crate) fn free_minor(&self) -> Option<u16> {
        let retired = self.volumes.survey.retired.iter().map(|it| it.minor);
        let taken: Vec<u16> =
            self.volumes.replicated().map(|(_, it)| it.minor).chain(retired).collect();
        (0..limits::REPLICATED_VOLUMES).find(|minor| !taken.contains(minor))
    }

    /// Why a node's copy could not serve the volume.
    fn copy_gap(&self, volume: &Volume, id: NodeId) -> Option<String> {
        let copy = volume.replication.as_ref()?.copies.get(&id)?;
        let (name, host) = (&volume.copy.name, &copy.hostname);
        Some(match (self.member(id), &copy.failure) {
            (None, _) => format!("{host} is no longer in the cluster"),
            (Some(node), _) if node.status.state == NodeState::Down => format!("{host} is down"),
            (_, Some(failure)) => format!("the copy on {host} failed: {}", failure.reason),
            _ if !copy.is_in_sync => format!("the copy on {host} is not in sync yet"),
            _ if id != volume.node && self.volumes.local(name, id).is_some() => {
                format!("{host} has another volume named {name}, which must be removed")
            }
            (Some(node), None) => return incapacity(node),
        })
    }

    fn outdated_member(&self) -> Option<String> {
        self.require(Feature::Replication).err().map(|error| error.to_string())
    }
}

fn incapacity(node: &Node) -> Option<String> {
    Some(unavailable_on(&node.description.hostname, node.replication_obstacle()?))
}

fn unavailable_on(hosts: &str, reason: &str) -> String {
    format!("DRBD is unavailable on {hosts}: {reason}")
}
