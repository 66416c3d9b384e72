//! Pending nodes, which have no credentials and wait for the administrator's approval.
//!
//! Any host on the network can apply under any name. The list is therefore short and never
//! persisted, and an approval is bound to one key.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use bramble_cluster::{Digest, MODEL_LABEL, NodeAdmission, NodeId};

use crate::JoinRefusal;

/// Engine labels that only a request for approval has. They never enter the cluster state.
pub(crate) const SERIAL_LABEL: &str = "pending.serial";
pub(crate) const MAC_LABEL: &str = "pending.mac";

/// Maximum pending nodes.
const PENDING_NODES_MAX: usize = 32;
/// A pending node and its approval expire after this long without a request.
const EXPIRY: Duration = Duration::from_secs(60);
/// Maximum length of a self-reported text.
const MAX_TEXT_LENGTH: usize = 63;

/// A node waiting for approval to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingNode {
    /// The digest of the node's public key.
    pub key: Digest,
    /// The node's self-reported host name.
    pub hostname: String,
    /// The source address of the node's request.
    pub address: IpAddr,
    /// The node ID.
    pub node: NodeId,
    /// Whether the node is approved, so that its next request succeeds.
    pub has_consent: bool,
    /// The node's self-reported model.
    pub model: String,
    /// The node's self-reported serial number.
    pub serial: String,
    /// The node's self-reported MAC address.
    pub mac: String,
    /// Whether the node's release can blink on request and accept a name.
    pub is_current: bool,
    /// The name that the administrator chose, or empty.
    name: String,
    must_blink: bool,
}

/// The pending nodes, each with the time of its last request.
#[derive(Debug, Default)]
pub(crate) struct PendingNodes(Vec<(PendingNode, Instant)>);

impl PendingNodes {
    /// Records a request, and refuses it unless the node is approved.
    pub(crate) fn record_request(
        &mut self,
        node: &NodeAdmission,
        address: IpAddr,
        now: Instant,
    ) -> Result<(), JoinRefusal> {
        self.remove_expired(now);
        let is_same_node = |it: &PendingNode| (it.key, it.node) == (node.key, node.id);
        if let Some((entry, requested_at)) = self.0.iter_mut().find(|(it, _)| is_same_node(it)) {
            *requested_at = now;
            return match std::mem::take(&mut entry.must_blink) {
                _ if entry.has_consent => Ok(()),
                true => Err(JoinRefusal::Blink),
                false => Err(JoinRefusal::Waiting),
            };
        }
        self.0.retain(|(other, _)| other.address != address && other.key != node.key);
        if self.0.len() < PENDING_NODES_MAX {
            let labels = &node.description.engine_labels;
            let label = |name: &str| printable(labels.get(name).map_or("", String::as_str));
            let pending_node = PendingNode {
                key: node.key,
                hostname: printable(&node.description.hostname).replace(' ', ""),
                address,
                node: node.id,
                has_consent: false,
                model: label(MODEL_LABEL),
                serial: label(SERIAL_LABEL),
                mac: label(MAC_LABEL),
                is_current: labels.contains_key(MAC_LABEL),
                name: String::new(),
                must_blink: false,
            };
            self.0.push((pending_node, now));
        }
        Err(JoinRefusal::Waiting)
    }

    /// Approves the pending node with this key. Returns `false` if there is none.
    pub(crate) fn consent(&mut self, key: Digest, name: &str, now: Instant) -> bool {
        self.remove_expired(now);
        self.find(key).map(|it| (it.has_consent, it.name) = (true, name.to_owned())).is_some()
    }

    /// Answers the next request of this node with [`JoinRefusal::Blink`].
    pub(crate) fn blink(&mut self, key: Digest) {
        if let Some(pending_node) = self.find(key) {
            pending_node.must_blink = pending_node.is_current;
        }
    }

    /// The name that a node was approved under, or empty.
    pub(crate) fn chosen_name(&mut self, key: Digest) -> String {
        self.find(key).map(|it| it.name.clone()).unwrap_or_default()
    }

    fn find(&mut self, key: Digest) -> Option<&mut PendingNode> {
        self.0.iter_mut().map(|(it, _)| it).find(|it| it.key == key)
    }

    pub(crate) fn list(&mut self, now: Instant) -> Vec<PendingNode> {
        self.remove_expired(now);
        self.0.iter().map(|(it, _)| it.clone()).collect()
    }

    fn remove_expired(&mut self, now: Instant) {
        self.0.retain(|(_, requested_at)| now.saturating_duration_since(*requested_at) < EXPIRY);
    }
}

fn printable(text: &str) -> String {
    text.chars().filter(|letter| matches!(letter, ' '..='~')).take(MAX_TEXT_LENGTH).collect()
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{NodeDescription, NodeSpec};

    use super::*;

    fn node(id: u128, key: u8) -> NodeAdmission {
        let description =
            NodeDescription { hostname: "pi-4\u{1b}\n".to_owned(), ..Default::default() };
        let (id, key) = (NodeId::from_random(id), Digest::from_bytes([key; 32]));
        NodeAdmission { id, spec: NodeSpec::default(), description, key }
    }

    fn at(number: u8) -> IpAddr {
        [192, 0, 2, number].into()
    }

    #[test]
    fn approval_is_bound_to_one_key_and_expires() {
        let (mut pending, now, pi) = (PendingNodes::default(), Instant::now(), node(1, 1));
        assert!(!pending.consent(pi.key, "", now), "a node must ask first");
        assert!(
            pending.record_request(&pi, at(1), now).is_err()
                && pending.record_request(&pi, at(1), now).is_err()
        );
        assert_eq!(pending.list(now)[0].hostname, "pi-4");
        assert!(pending.consent(pi.key, "", now));
        assert!(
            pending.record_request(&node(1, 2), at(2), now).is_err(),
            "the same name and id are not enough"
        );
        assert!(pending.record_request(&pi, at(1), now).is_ok());
        assert!(pending.record_request(&pi, at(1), now + EXPIRY).is_err());
    }

    #[test]
    fn hardware_is_bounded_text_and_an_older_release_is_not_asked_to_blink() {
        let (mut pending, now, mut new) = (PendingNodes::default(), Instant::now(), node(1, 1));
        new.description.engine_labels.insert(MAC_LABEL.to_owned(), "\u{202e}a\r".repeat(99));
        for (node, host, response) in
            [(new, 1, JoinRefusal::Blink), (node(2, 2), 2, JoinRefusal::Waiting)]
        {
            pending.record_request(&node, at(host), now).unwrap_err();
            pending.blink(node.key);
            assert_eq!(pending.record_request(&node, at(host), now), Err(response));
            assert_eq!(pending.record_request(&node, at(host), now), Err(JoinRefusal::Waiting));
        }
        assert_eq!(pending.list(now)[0].mac, "a".repeat(MAX_TEXT_LENGTH));
    }

    #[test]
    fn each_address_gets_one_entry_and_evicts_no_other() {
        let (mut pending, now) = (PendingNodes::default(), Instant::now());
        pending.record_request(&node(1, 1), at(1), now).unwrap_err();
        assert!(!(2..200).any(|key| pending.record_request(&node(2, key), at(2), now).is_ok()));
        assert_eq!(pending.list(now).len(), 2);
        assert!(!(2..200).any(|key| pending.record_request(&node(2, key), at(key), now).is_ok()));
        assert_eq!(
            (pending.list(now).len(), pending.list(now)[0].address),
            (PENDING_NODES_MAX, at(1))
        );
    }
}
