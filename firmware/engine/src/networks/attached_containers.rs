//! Standalone containers on overlay networks, whose addresses the cluster assigns.
//!
//! The node proposes changes until the cluster's list matches its own, which covers lost responses,
//! leader changes and daemon restarts. Removing a container frees its addresses.

use std::{collections::BTreeMap, convert::Infallible, pin::Pin, sync::Arc, time::Duration};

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
type Wanted = BTreeMap<ContainerId, AttachedContainer>;

/// The desired and the registered state of this node's overlay containers.
#[derive(Debug)]
pub(super) struct AttachedContainers {
    /// `None` until an earlier daemon's containers have been adopted.
    wanted: watch::Sender<Option<Wanted>>,
    heard: watch::Sender<ClusterView>,
}

/// The latest state received from the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct ClusterView {
    map: Arc<NetworkMap>,
    refused: BTreeMap<ContainerId, Rejection>,
    /// The last proposal's error; empty after a success.
    proposal_error: String,
}

impl AttachedContainers {
    pub(super) fn new() -> Self {
        Self { wanted: watch::Sender::new(None), heard: watch::Sender::default() }
    }

    /// Adopts an earlier daemon's overlay containers.
    pub(super) fn take_over(&self, attached_containers: Wanted) {
        self.wanted
            .send_modify(|wanted| wanted.get_or_insert_default().extend(attached_containers));
    }

    /// Finds an overlay network by name or ID, waiting briefly for a new one to propagate.
    pub(super) async fn network(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        let mut heard = self.heard.subscribe();
        let is_member = heard.borrow().map.generation != Generation::default();
        let time_limit = if is_member { PROPAGATION_TIMEOUT } else { Duration::ZERO };
        let known = heard.wait_for(|heard| heard.network(name).is_some());
        drop(timeout(time_limit, known).await);
        self.known(name)
    }

    /// Finds an overlay network without waiting.
    pub(super) fn known(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        let heard = self.heard.borrow();
        heard.network(name).map(|(id, network)| (id, network.clone()))
    }

    /// Waits until the cluster has a network with this name or ID.
    pub(super) async fn until_known(&self, name: &str) {
        let mut heard = self.heard.subscribe();
        // `self` holds the sender, so this never fails.
        drop(heard.wait_for(|heard| heard.network(name).is_some()).await);
    }

    /// Registers a container and waits for its addresses.
    pub(super) async fn enter(
        &self,
        attached: AttachedContainer,
    ) -> Result<Vec<Attachment>, JoinError> {
        // Nothing is proposed until the earlier daemon's containers have been adopted.
        drop(self.wanted.subscribe().wait_for(Option::is_some).await);
        let mut heard = self.heard.subscribe();
        let asked = attached.clone();
        self.put(attached);
        let answer = async {
            loop {
                if let Some(answer) = heard.borrow_and_update().answer(&asked) {
                    return answer;
                }
                if heard.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        match timeout(TIMEOUT, answer).await {
            Ok(answer) => answer,
            Err(_) => {
                let reason = match self.heard.borrow().proposal_error.as_str() {
                    "" => "timed out waiting for the cluster".to_owned(),
                    reason => reason.to_owned(),
                };
                Err(JoinError::NoAddress { container: asked.name().to_owned(), reason })
            }
        }
    }

    /// Updates a container's desired state, which is proposed in the background.
    pub(super) fn put(&self, attached: AttachedContainer) {
        let id = attached.id;
        self.heard.send_modify(|heard| drop(heard.refused.remove(&id)));
        self.wanted.send_modify(|wanted| {
            wanted.get_or_insert_default().insert(id, attached);
        });
    }

    /// Unregisters a container that has exited or left all overlay networks.
    pub(super) fn remove(&self, id: ContainerId) {
        self.wanted.send_if_modified(|wanted| {
            wanted.as_mut().is_some_and(|wanted| wanted.remove(&id).is_some())
        });
        self.heard.send_if_modified(|heard| heard.refused.remove(&id).is_some());
    }

    /// Subscribes to the state received from the cluster.
    pub(super) fn heard(&self) -> watch::Receiver<ClusterView> {
        self.heard.subscribe()
    }

    /// Reconciles the cluster's list of this node's overlay containers.
    pub(super) async fn keep(
        &self,
        node: NodeId,
        mut maps: watch::Receiver<Arc<NetworkMap>>,
        propose: Propose,
    ) -> Infallible {
        let mut wanted = self.wanted.subscribe();
        loop {
            let map = Arc::clone(&maps.borrow_and_update());
            let news = {
                let (wanted, heard) = (wanted.borrow_and_update(), self.heard.borrow());
                let wanted = wanted.as_ref();
                wanted
                    .map(|wanted| pending_commands(node, wanted, &map, &heard.refused))
                    .unwrap_or_default()
            };
            self.heard.send_modify(|heard| heard.map = map);
            let is_idle = news.is_empty();
            if !is_idle {
                let outcomes = propose(news.clone()).await;
                self.heard.send_modify(|heard| heard.note(&news, outcomes));
            }
            tokio::select! {
                changed = maps.changed() => if changed.is_err() {
                    // The agent has stopped, so the daemon is about to exit.
                    std::future::pending::<()>().await;
                },
                _ = wanted.changed() => {}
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

    fn note(&mut self, commands: &[Command], outcomes: Result<Vec<Outcome>, String>) {
        match outcomes {
            Ok(outcomes) => {
                self.proposal_error.clear();
                for (command, outcome) in commands.iter().zip(outcomes) {
                    if let (Command::PutAttachedContainer(attached), Err(rejection)) =
                        (command, outcome)
                    {
                        self.refused.insert(attached.id, rejection);
                    }
                }
            }
            Err(reason) => self.proposal_error = reason,
        }
    }

    /// A container's attachments or rejection; `None` while the request is pending.
    fn answer(&self, wanted: &AttachedContainer) -> Option<Result<Vec<Attachment>, JoinError>> {
        if let Some(rejection) = self.refused.get(&wanted.id) {
            return Some(Err(JoinError::Refused(rejection.clone())));
        }
        let known =
            self.map.attached_containers.get(&wanted.id).filter(|it| it.names == names(wanted))?;
        if !known.error.is_empty() {
            let (container, reason) = (wanted.name().to_owned(), known.error.clone());
            return Some(Err(JoinError::NoAddress { container, reason }));
        }
        let is_settled = |id: &NetworkId| {
            let subnets = self.map.networks.get(id).map(|network| network.subnets.as_slice());
            let has = |subnet: &Subnet| {
                known.attachments.iter().any(|it| it.network == *id && it.subnet == *subnet)
            };
            subnets.is_some_and(|all| !all.is_empty() && all.iter().all(has))
        };
        known.names.keys().all(is_settled).then(|| Ok(known.attachments.clone()))
    }

    /// A running container's new endpoints, if the cluster has changed its addresses. After a long
    /// outage of this node, the old ones may have been reassigned.
    pub(super) fn moved(&self, container: &LinkedContainer) -> Option<LinkedContainer> {
        let places = self.answer(container.attached_container.as_ref()?)?.ok()?;
        let mut moved = container.clone();
        for place in &mut moved.attachments {
            let is_it = |it: &&Attachment| (it.network, it.subnet) == (place.network, place.subnet);
            let Some(now) = places.iter().find(is_it).filter(|now| now.ip != place.ip) else {
                continue;
            };
            for port in moved.ports.iter_mut().filter(|port| port.target.0 == place.ip) {
                port.target.0 = now.ip;
            }
            *place = *now;
        }
        (moved != *container).then_some(moved)
    }
}

/// A container's DNS names on each network.
fn names(attached: &AttachedContainer) -> BTreeMap<NetworkId, Vec<String>> {
    attached.attachments.iter().map(|place| (place.network, place.names.clone())).collect()
}

/// The commands that bring the cluster's list of this node's overlay containers up to date.
fn pending_commands(
    node: NodeId,
    wanted: &Wanted,
    map: &NetworkMap,
    refused: &BTreeMap<ContainerId, Rejection>,
) -> Vec<Command> {
    if map.generation == Generation::default() {
        // No network map has arrived yet.
        return Vec::new();
    }
    let own = map.attached_containers.iter().filter(|(_, attached)| attached.node == node);
    let gone = own.filter(|(id, _)| !wanted.contains_key(*id));
    let gone = gone.map(|(id, _)| Command::RemoveAttachedContainer { id: *id });
    let is_known = |attached: &&AttachedContainer| {
        let known = map.attached_containers.get(&attached.id);
        known.is_some_and(|known| known.names == names(attached))
            || refused.contains_key(&attached.id)
    };
    let new = wanted.values().filter(|attached| !is_known(attached));
    gone.chain(new.map(|attached| Command::PutAttachedContainer(Box::new(attached.clone()))))
        .collect()
}

#[cfg(test)]
mod tests;
