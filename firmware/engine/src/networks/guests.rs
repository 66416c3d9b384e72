//! This board's containers on networks that span the cluster: its *guests* there. The cluster gives them
//! their addresses.
//!
//! The board says who is there until the cluster knows exactly that: after a lost answer, by another leader,
//! as another daemon. Who is gone is named no longer, and its addresses are free.

use std::{collections::BTreeMap, convert::Infallible, pin::Pin, sync::Arc, time::Duration};

use bramble_cluster::{
    Attachment, Command, ContainerId, Generation, Guest, MappedNetwork, NetworkId, NetworkMap,
    NodeId, Outcome, Rejection, Subnet,
};
use bramble_network::LinkedContainer;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::JoinError;

/// How long the cluster may take to give a container its addresses. An election is over by then.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long a network that was created a moment ago may take to be known on all boards.
const LATE: Duration = Duration::from_secs(2);
/// When to tell the cluster again what it seems not to know.
const AGAIN: Duration = Duration::from_secs(1);

/// Has the cluster agree on changes, from whichever board.
pub type Propose = Arc<dyn Fn(Vec<Command>) -> Proposed + Send + Sync>;
/// What became of them, or why nothing did.
pub type Proposed = Pin<Box<dyn Future<Output = Result<Vec<Outcome>, String>> + Send>>;

/// Those that the cluster should know.
type Wanted = BTreeMap<ContainerId, Guest>;

/// This board's guests, and what the cluster says of them.
#[derive(Debug)]
pub(super) struct Guests {
    /// `None` until it is clear which containers of an earlier daemon live.
    wanted: watch::Sender<Option<Wanted>>,
    heard: watch::Sender<Heard>,
}

/// What the cluster says.
#[derive(Debug, Clone, Default)]
pub(super) struct Heard {
    map: Arc<NetworkMap>,
    refused: BTreeMap<ContainerId, Rejection>,
    /// Why the cluster did not answer last; empty if it did.
    silence: String,
}

impl Guests {
    pub(super) fn new() -> Self {
        Self { wanted: watch::Sender::new(None), heard: watch::Sender::default() }
    }

    /// Goes on with those that an earlier daemon had.
    pub(super) fn take_over(&self, guests: Wanted) {
        self.wanted.send_modify(|wanted| wanted.get_or_insert_default().extend(guests));
    }

    /// A network of the cluster, by its name or id. One that is new may take a moment to be known.
    pub(super) async fn network(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        let mut heard = self.heard.subscribe();
        let is_member = heard.borrow().map.generation != Generation::default();
        let patience = if is_member { LATE } else { Duration::ZERO };
        let known = heard.wait_for(|heard| heard.network(name).is_some());
        drop(timeout(patience, known).await);
        self.known(name)
    }

    /// The same, as it is known now.
    pub(super) fn known(&self, name: &str) -> Option<(NetworkId, MappedNetwork)> {
        let heard = self.heard.borrow();
        heard.network(name).map(|(id, network)| (id, network.clone()))
    }

    /// Waits until the cluster has a network of that name or id.
    pub(super) async fn until_known(&self, name: &str) {
        let mut heard = self.heard.subscribe();
        // The sender is ours.
        drop(heard.wait_for(|heard| heard.network(name).is_some()).await);
    }

    /// Has the cluster know what a container wants, and waits for its addresses.
    pub(super) async fn enter(&self, guest: Guest) -> Result<Vec<Attachment>, JoinError> {
        // Before that nobody speaks to the cluster.
        drop(self.wanted.subscribe().wait_for(Option::is_some).await);
        let mut heard = self.heard.subscribe();
        let asked = guest.clone();
        self.put(guest);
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
        match timeout(PATIENCE, answer).await {
            Ok(answer) => answer,
            Err(_) => {
                let reason = match self.heard.borrow().silence.as_str() {
                    "" => "timed out waiting for the cluster".to_owned(),
                    reason => reason.to_owned(),
                };
                Err(JoinError::NoAddress { container: asked.name().to_owned(), reason })
            }
        }
    }

    /// What a container wants by now; the cluster hears of it soon.
    pub(super) fn put(&self, guest: Guest) {
        let id = guest.id;
        self.heard.send_modify(|heard| drop(heard.refused.remove(&id)));
        self.wanted.send_modify(|wanted| {
            wanted.get_or_insert_default().insert(id, guest);
        });
    }

    /// A container is gone, or wants nothing of the cluster any more.
    pub(super) fn remove(&self, id: ContainerId) {
        self.wanted.send_if_modified(|wanted| {
            wanted.as_mut().is_some_and(|wanted| wanted.remove(&id).is_some())
        });
        self.heard.send_if_modified(|heard| heard.refused.remove(&id).is_some());
    }

    /// What the cluster says, and each change of that.
    pub(super) fn heard(&self) -> watch::Receiver<Heard> {
        self.heard.subscribe()
    }

    /// Has the cluster know exactly those that are here.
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
                wanted.map(|wanted| news(node, wanted, &map, &heard.refused)).unwrap_or_default()
            };
            self.heard.send_modify(|heard| heard.map = map);
            let is_idle = news.is_empty();
            if !is_idle {
                let outcomes = propose(news.clone()).await;
                self.heard.send_modify(|heard| heard.note(&news, outcomes));
            }
            tokio::select! {
                changed = maps.changed() => if changed.is_err() {
                    // The agent is gone, and this daemon soon.
                    std::future::pending::<()>().await;
                },
                _ = wanted.changed() => {}
                () = sleep(AGAIN), if !is_idle => {}
            }
        }
    }
}

impl Heard {
    fn network(&self, name: &str) -> Option<(NetworkId, &MappedNetwork)> {
        let networks = || self.map.networks.iter().map(|(id, network)| (*id, network));
        let named = networks().find(|(_, network)| network.name == name);
        named.or_else(|| networks().find(|(id, _)| id.to_string() == name))
    }

    fn note(&mut self, commands: &[Command], outcomes: Result<Vec<Outcome>, String>) {
        match outcomes {
            Ok(outcomes) => {
                self.silence.clear();
                for (command, outcome) in commands.iter().zip(outcomes) {
                    if let (Command::PutGuest(guest), Err(rejection)) = (command, outcome) {
                        self.refused.insert(guest.id, rejection);
                    }
                }
            }
            Err(reason) => self.silence = reason,
        }
    }

    /// What a guest has where it wants to be; `None` while nobody has decided.
    fn answer(&self, wanted: &Guest) -> Option<Result<Vec<Attachment>, JoinError>> {
        if let Some(rejection) = self.refused.get(&wanted.id) {
            return Some(Err(JoinError::Refused(rejection.clone())));
        }
        let known = self.map.guests.get(&wanted.id).filter(|it| it.names == names(wanted))?;
        if !known.error.is_empty() {
            let (container, reason) = (wanted.name().to_owned(), known.error.clone());
            return Some(Err(JoinError::NoAddress { container, reason }));
        }
        let is_settled = |id: &NetworkId| {
            let subnets = self.map.networks.get(id).map(|network| network.subnets.as_slice());
            let has = |subnet: &Subnet| {
                known.places.iter().any(|it| it.network == *id && it.subnet == *subnet)
            };
            subnets.is_some_and(|all| !all.is_empty() && all.iter().all(has))
        };
        known.names.keys().all(is_settled).then(|| Ok(known.places.clone()))
    }

    /// What a running container should have, if the cluster gave it other addresses than it has: its board
    /// was away for so long that others may have got them.
    pub(super) fn moved(&self, container: &LinkedContainer) -> Option<LinkedContainer> {
        let places = self.answer(container.guest.as_ref()?)?.ok()?;
        let mut moved = container.clone();
        for place in &mut moved.places {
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

/// What others call a guest on each of its networks.
fn names(guest: &Guest) -> BTreeMap<NetworkId, Vec<String>> {
    guest.places.iter().map(|place| (place.network, place.names.clone())).collect()
}

/// What the cluster must hear, so that it knows this board's guests as they are.
fn news(
    node: NodeId,
    wanted: &Wanted,
    map: &NetworkMap,
    refused: &BTreeMap<ContainerId, Rejection>,
) -> Vec<Command> {
    if map.generation == Generation::default() {
        // Nothing was heard yet.
        return Vec::new();
    }
    let own = map.guests.iter().filter(|(_, guest)| guest.node == node);
    let gone = own.filter(|(id, _)| !wanted.contains_key(*id));
    let gone = gone.map(|(id, _)| Command::RemoveGuest { id: *id });
    let is_known = |guest: &&Guest| {
        let known = map.guests.get(&guest.id);
        known.is_some_and(|known| known.names == names(guest)) || refused.contains_key(&guest.id)
    };
    let new = wanted.values().filter(|guest| !is_known(guest));
    gone.chain(new.map(|guest| Command::PutGuest(Box::new(guest.clone())))).collect()
}

#[cfg(test)]
mod tests;
