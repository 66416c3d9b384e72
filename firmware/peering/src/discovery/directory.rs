//! The known node addresses, managers and leader.
//!
//! Addresses are only hints. A wrong one costs a failed attempt, because the peer must present the
//! right certificate. They come from the cluster state, sessions and mDNS. The most recently
//! confirmed address is tried first.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::{NodeId, Peer, limits};
use tokio::sync::watch;

/// Maximum address hints per node.
pub(crate) const MAX_HINTS: usize = 8;
/// Maximum confirmed addresses per node.
pub(crate) const MAX_CONFIRMED: usize = 4;

/// The known node addresses, managers and leader. Clones share state.
#[derive(Debug, Clone, Default)]
pub struct Directory(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    state: Mutex<DirectoryState>,
    changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct DirectoryState {
    nodes: BTreeMap<NodeId, NodeAddresses>,
    managers: BTreeSet<NodeId>,
    leader: Option<NodeId>,
}

/// One node's addresses. Hints are unauthenticated, so they never evict confirmed addresses.
#[derive(Debug, Default)]
struct NodeAddresses {
    /// Addresses at which the node authenticated, most recent first.
    confirmed: Vec<SocketAddr>,
    /// Unconfirmed addresses, most promising first.
    hinted: Vec<SocketAddr>,
}

impl Directory {
    /// Returns the node's addresses, most promising first.
    pub fn addresses(&self, node: NodeId) -> Vec<SocketAddr> {
        self.state().addresses(node)
    }

    /// Returns the node with its known addresses.
    pub fn peer(&self, node: NodeId) -> Peer {
        Peer { id: node, addresses: self.addresses(node) }
    }

    /// Whether any node has authenticated at this IP address, on any port.
    pub(crate) fn is_confirmed_ip(&self, ip: IpAddr) -> bool {
        let state = self.state();
        let mut confirmed = state.nodes.values().flat_map(|entry| &entry.confirmed);
        confirmed.any(|address| address.ip() == ip)
    }

    /// The last known managers.
    pub fn managers(&self) -> Vec<Peer> {
        let state = self.state();
        let peer = |id: &NodeId| Peer { id: *id, addresses: state.addresses(*id) };
        state.managers.iter().map(peer).collect()
    }

    /// The last known leader.
    pub fn leader(&self) -> Option<NodeId> {
        self.state().leader
    }

    /// A counter that increases with every change to the directory.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Records that the node authenticated at `address`, which moves to the front.
    pub fn confirm(&self, node: NodeId, address: SocketAddr) {
        if !is_connectable(&address) {
            return;
        }
        self.change(|state| state.entry_for(node).is_some_and(|entry| entry.confirm(address)));
    }

    /// Adds unconfirmed addresses for the node.
    pub fn hint(&self, node: NodeId, addresses: &[SocketAddr]) {
        self.change(|state| {
            let Some(entry) = state.entry_for(node) else { return false };
            let mut is_changed = false;
            for address in
                addresses.iter().filter(|address| is_connectable(address)).take(MAX_HINTS)
            {
                is_changed |= entry.hint(*address);
            }
            is_changed
        });
    }

    /// Puts the addresses from a node's current announcement ahead of its other hints.
    pub(crate) fn announced(&self, node: NodeId, addresses: &[SocketAddr]) {
        self.change(|state| state.entry_for(node).is_some_and(|entry| entry.announce(addresses)));
    }

    /// Sets the managers and adds their addresses as hints.
    pub fn set_managers(&self, managers: &[Peer]) {
        for manager in managers.iter().take(limits::NODES) {
            self.hint(manager.id, &manager.addresses);
        }
        let ids = managers.iter().take(limits::NODES).map(|manager| manager.id).collect();
        self.change(|state| std::mem::replace(&mut state.managers, ids) != state.managers);
    }

    /// Sets the leader.
    pub fn set_leader(&self, leader: Option<NodeId>) {
        self.change(|state| std::mem::replace(&mut state.leader, leader) != state.leader);
    }

    /// Forgets a permanently removed node.
    pub fn forget(&self, node: NodeId) {
        self.change(|state| {
            let was_known = state.nodes.remove(&node).is_some();
            state.managers.remove(&node) || was_known
        });
    }

    /// Clears the directory after this node has left its cluster.
    pub(crate) fn clear(&self) {
        self.change(|state| {
            *state = DirectoryState::default();
            true
        });
    }

    fn change(&self, change: impl FnOnce(&mut DirectoryState) -> bool) {
        let is_changed = change(&mut self.state());
        if is_changed {
            self.0.changes.send_modify(|count| *count += 1);
        }
    }

    fn state(&self) -> MutexGuard<'_, DirectoryState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DirectoryState {
    fn addresses(&self, node: NodeId) -> Vec<SocketAddr> {
        let Some(entry) = self.nodes.get(&node) else { return Vec::new() };
        entry.confirmed.iter().chain(&entry.hinted).copied().collect()
    }

    fn entry_for(&mut self, node: NodeId) -> Option<&mut NodeAddresses> {
        let is_full = self.nodes.len() >= 2 * limits::NODES && !self.nodes.contains_key(&node);
        if is_full { None } else { Some(self.nodes.entry(node).or_default()) }
    }
}

impl NodeAddresses {
    fn confirm(&mut self, address: SocketAddr) -> bool {
        if self.confirmed.first() == Some(&address) {
            return false;
        }
        self.hinted.retain(|other| *other != address);
        self.confirmed.retain(|other| *other != address);
        self.confirmed.insert(0, address);
        self.confirmed.truncate(MAX_CONFIRMED);
        true
    }

    fn hint(&mut self, address: SocketAddr) -> bool {
        let is_known = self.confirmed.contains(&address) || self.hinted.contains(&address);
        if is_known || self.hinted.len() >= MAX_HINTS {
            return false;
        }
        self.hinted.push(address);
        true
    }

    fn announce(&mut self, addresses: &[SocketAddr]) -> bool {
        let before = self.hinted.clone();
        let is_new =
            |address: &&SocketAddr| is_connectable(address) && !self.confirmed.contains(address);
        let new_addresses = addresses.iter().filter(is_new).take(MAX_HINTS);
        let mut hinted: Vec<_> = new_addresses.copied().collect();
        hinted.extend(before.iter().filter(|address| !addresses.contains(address)));
        hinted.truncate(MAX_HINTS);
        self.hinted = hinted;
        self.hinted != before
    }
}

/// Whether the address can identify one node. 0.0.0.0 would connect to the local host.
fn is_connectable(address: &SocketAddr) -> bool {
    let ip = address.ip();
    address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::from_random(1);

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn the_last_confirmed_address_is_tried_first() {
        let directory = Directory::default();
        directory.hint(NODE, &[address(1), address(2)]);
        directory.confirm(NODE, address(3));
        directory.confirm(NODE, address(2));
        directory.hint(NODE, &[address(1), address(4)]);
        directory.announced(NODE, &[address(3), address(5)]);
        let order = [2, 3, 5, 1, 4].map(address);
        assert_eq!(directory.addresses(NODE), order);
    }

    #[test]
    fn hints_do_not_evict_confirmed_addresses() {
        let directory = Directory::default();
        directory.confirm(NODE, address(1));
        for port in 100..200 {
            directory.hint(NODE, &[address(port)]);
            directory.announced(NODE, &[address(port + 1)]);
        }
        let addresses = directory.addresses(NODE);
        assert_eq!((addresses[0], addresses.len()), (address(1), 1 + MAX_HINTS));
        for node in 0..10_000 {
            directory.hint(NodeId::from_random(node), &[address(1)]);
        }
        assert!(directory.state().nodes.len() <= 2 * limits::NODES);
    }

    #[test]
    fn unusable_addresses_are_ignored() {
        let directory = Directory::default();
        for text in ["0.0.0.0:7420", "[::]:7420", "10.0.0.1:0", "224.0.0.251:7420"] {
            let address = text.parse().unwrap();
            directory.hint(NODE, &[address]);
            directory.announced(NODE, &[address]);
            directory.confirm(NODE, address);
        }
        assert_eq!(directory.addresses(NODE), []);
    }

    #[test]
    fn watchers_are_notified_only_of_changes() {
        let directory = Directory::default();
        let mut changes = directory.changes();
        directory.confirm(NODE, address(1));
        assert!(changes.has_changed().expect("the channel is open"));
        changes.mark_unchanged();
        directory.confirm(NODE, address(1));
        directory.set_managers(&[]);
        directory.set_leader(None);
        assert!(!changes.has_changed().expect("the channel is open"));
        directory.set_leader(Some(NODE));
        directory.set_managers(&[directory.peer(NODE)]);
        assert!(changes.has_changed().expect("the channel is open"));
        assert_eq!(directory.managers(), [Peer { id: NODE, addresses: vec![address(1)] }]);
        assert_eq!(directory.leader(), Some(NODE));
    }
}
