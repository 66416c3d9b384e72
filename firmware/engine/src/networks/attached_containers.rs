//! Standalone containers on overlay networks, whose addresses the cluster assigns.
//!
//! The node proposes changes until the cluster's list matches its own, which covers lost responses,
//! leader changes and daemon restarts. Removing a container frees its addresses.

use std::{collections::BTreeMap, pin::Pin, sync::Arc, time::Duration};

use bramble_cluster::{
    AttachedContainer, Attachment, Command, ContainerId, Generation, MappedNetwork, NetworkId,
    NetworkMap, NodeId, Outcome, Rejection, Subnet,
};
use bramble_network::LinkedContainer;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::JoinError;

/// The timeout for address assignment, long enough for an election.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a new network may take to propagate to all nodes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before a proposal is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Proposes commands to the cluster, from any node.
pub type Propose = Arc<dyn Fn(Vec<Command>) -> Proposed + Send + Sync>;
/// The outcomes of the commands, or the reason why the proposal failed.
pub type Proposed = Pin<Box<dyn Future<Output = Result<Vec<Outcome>, String>> + Send>>;

/// The containers that should be registered.
type DesiredContainers = BTreeMap<ContainerId, AttachedContainer>;

/// The desired and the registered state of this node's overlay containers.
#[derive(Debug)]
pub(super) struct AttachedContainers {
    /// `None` until an earlier daemon's containers have been adopted.
    desired: watch::Sender<Option<DesiredContainers>>,
    view: watch::Sender<ClusterView>,
}

/// The latest state received from the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct ClusterView {
    map: Arc<NetworkMap>,
    rejected: BTreeMap<ContainerId, Rejection>,
    /// The last proposal's error; empty after a success.
    proposal_error: String,
}

impl AttachedContainers {
    pub(super) fn new() -> Self {
        Self { desired: watch::Sender::new(None), view: watch::Sender::default() }
    }

    /// Adopts an earlier daemon's overlay containers.
    pub(super) fn recover(&self, attached_containers: DesiredContainers) {
        self.desired
            .send_modify(|desired| desired.get_or_insert_default().extend(attached_containers));
    }

    /// Finds an overlay network by name or ID, waiting briefly for a new one to propagate.
    pub(super) async fn network(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        let mut view = self.view.subscribe();
        let is_member = view.borrow().map.generation != Generation::default();
        let time_limit = if is_member { PROPAGATION_TIMEOUT } else { Duration::ZERO };
        let known = view.wait_for(|view| view.network(name).is_some());
        drop(timeout(time_limit, known).await);
        self.known(name)
    }

    /// Finds an overlay network without waiting.
    pub(super) fn known(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        let view = self.view.borrow();
        view.network(name).map(|(id, network)| (id, network.clone()))
    }

    /// Waits until the cluster has a network with this name or ID.
    pub(super) async fn wait_for_network(&self, name: &str) {
        let mut view = self.view.subscribe();
        // `self` holds the sender, so this never fails.
        drop(view.wait_for(|view| view.network(name).is_some()).await);
    }

    /// Registers a container and waits for its addresses.
    pub(super) async fn register(
        &self,
        attached: AttachedContainer,
    ) -> Result<Vec<Attachment>, JoinError> {
        // Nothing is proposed until the earlier daemon's containers have been adopted.
        drop(self.desired.subscribe().wait_for(Option::is_some).await);
        let mut view = self.view.subscribe();
        let requested = attached.clone();
        self.put(attached);
        let result = async {
            loop {
                if let Some(result) = view.borrow_and_update().assignment(&requested) {
                    return result;
                }
                if view.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        match timeout(TIMEOUT, result).await {
            Ok(result) => result,
            Err(_) => {
                let reason = match self.view.borrow().proposal_error.as_str() {
                    "" => "timed out waiting for the cluster".to_owned(),
                    reason => reason.to_owned(),
                };
                Err(JoinError::NoAddress { container: requested.name().to_owned(), reason })
            }
        }
    }

    /// Updates a container's desired state, which is proposed in the background.
    pub(super) fn put(&self, attached: AttachedContainer) {
        let id = attached.id;
        self.view.send_modify(|view| drop(view.rejected.remove(&id)));
        self.desired.send_modify(|desired| {
            desired.get_or_insert_default().insert(id, attached);
        });
    }

    /// Unregisters a container that has exited or left all overlay networks.
    pub(super) fn remove(&self, id: ContainerId) {
        self.desired.send_if_modified(|desired| {
            desired.as_mut().is_some_and(|desired| desired.remove(&id).is_some())
        });
        self.view.send_if_modified(|view| view.rejected.remove(&id).is_some());
    }

    /// Subscribes to the state received from the cluster.
    pub(super) fn subscribe(&self) -> watch::Receiver<ClusterView> {
        self.view.subscribe()
    }

    /// Reconciles the cluster's list of this node's overlay containers.
    pub(super) async fn reconcile(
        &self,
        node: NodeId,
        mut maps: watch::Receiver<Arc<NetworkMap>>,
        propose: Propose,
    ) -> ! {
        let mut desired = self.desired.subscribe();
        loop {
            let map = Arc::clone(&maps.borrow_and_update());
            let commands = {
                let (desired, view) = (desired.borrow_and_update(), self.view.borrow());
                let desired = desired.as_ref();
                desired
                    .map(|desired| pending_commands(node, desired, &map, &view.rejected))
                    .unwrap_or_default()
            };
            self.view.send_modify(|view| view.map = map);
            let is_idle = commands.is_empty();
            if !is_idle {
                let outcomes = propose(commands.clone()).await;
                self.view.send_modify(|view| view.record_outcomes(&commands, outcomes));
            }
            tokio::select! {
                changed = maps.changed() => if changed.is_err() {
                    // The agent has stopped, so the daemon is about to exit.
                    std::future::pending::<()>().await;
                },
                _ = desired.changed() => {}
                () = sleep(RETRY_DELAY), if !is_idle => {}
            }
        }
    }
}

impl ClusterView {
    fn network(&self, name: &str) -> Option<(NetworkId, &MappedNetwork)> {
        let networks = || self.map.networks.iter().map(|(id, network)| (*id, network));
        let named = networks().find(|(_, network)| network.name == name);
        named.or_else(|| networks().find(|(id, _)| id.to_string() == name))
    }

    fn record_outcomes(&mut self, commands: &[Command], outcomes: Result<Vec<Outcome>, String>) {
        match outcomes {
            Ok(outcomes) => {
                self.proposal_error.clear();
                for (command, outcome) in commands.iter().zip(outcomes) {
                    if let (Command::PutAttachedContainer(attached), Err(rejection)) =
                        (command, outcome)
                    {
                        self.rejected.insert(attached.id, rejection);
                    }
                }
            }
            Err(reason) => self.proposal_error = reason,
        }
    }

    /// A container's attachments or rejection; `None` while the request is pending.
    fn assignment(
        &self,
        desired: &AttachedContainer,
    ) -> Option<Result<Vec<Attachment>, JoinError>> {
        if let Some(rejection) = self.rejected.get(&desired.id) {
            return Some(Err(JoinError::Refused(rejection.clone())));
        }
        let known = self
            .map
            .attached_containers
            .get(&desired.id)
            .filter(|it| it.names == names(desired))?;
        if !known.error.is_empty() {
            let (container, reason) = (desired.name().to_owned(), known.error.clone());
            return Some(Err(JoinError::NoAddress { container, reason }));
        }
        let is_settled = |id: &NetworkId| {
            let subnets = self.map.networks.get(id).map(|network| network.subnets.as_slice());
            let has_address = |subnet: &Subnet| {
                known.attachments.iter().any(|it| it.network == *id && it.subnet == *subnet)
            };
            subnets.is_some_and(|all| !all.is_empty() && all.iter().all(has_address))
        };
        known.names.keys().all(is_settled).then(|| Ok(known.attachments.clone()))
    }

    /// A running container's new endpoints, if the cluster has changed its addresses. After a long
    /// outage of this node, the old ones may have been reassigned.
    pub(super) fn reassigned(&self, container: &LinkedContainer) -> Option<LinkedContainer> {
        let attachments = self.assignment(container.attached_container.as_ref()?)?.ok()?;
        let mut moved = container.clone();
        for attachment in &mut moved.attachments {
            let is_match = |it: &&Attachment| {
                (it.network, it.subnet) == (attachment.network, attachment.subnet)
            };
            let Some(assigned) =
                attachments.iter().find(is_match).filter(|assigned| assigned.ip != attachment.ip)
            else {
                continue;
            };
            for port in moved.ports.iter_mut().filter(|port| port.target.0 == attachment.ip) {
                port.target.0 = assigned.ip;
            }
            *attachment = *assigned;
        }
        (moved != *container).then_some(moved)
    }
}

/// A container's DNS names on each network.
fn names(attached: &AttachedContainer) -> BTreeMap<NetworkId, Vec<String>> {
    attached
        .attachments
        .iter()
        .map(|attachment| (attachment.network, attachment.names.clone()))
        .collect()
}

/// The commands that bring the cluster's list of this node's overlay containers up to date.
fn pending_commands(
    node: NodeId,
    desired: &DesiredContainers,
    map: &NetworkMap,
    rejected: &BTreeMap<ContainerId, Rejection>,
) -> Vec<Command> {
    if map.generation == Generation::default() {
        // No network map has arrived yet.
        return Vec::new();
    }
    let local = map.attached_containers.iter().filter(|(_, attached)| attached.node == node);
    let removals = local.filter(|(id, _)| !desired.contains_key(*id));
    let removals = removals.map(|(id, _)| Command::RemoveAttachedContainer { id: *id });
    let is_known = |attached: &&AttachedContainer| {
        let known = map.attached_containers.get(&attached.id);
        known.is_some_and(|known| known.names == names(attached))
            || rejected.contains_key(&attached.id)
    };
    let new = desired.values().filter(|attached| !is_known(attached));
    removals
        .chain(new.map(|attached| Command::PutAttachedContainer(Box::new(attached.clone()))))
        .collect()
}

#[cfg(test)]
mod tests;
