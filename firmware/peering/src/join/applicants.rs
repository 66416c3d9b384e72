//! Pending nodes, which have no credentials and wait for the administrator's approval.
//!
//! Any host on the network can apply under any name. The list is therefore short and never
//! persisted, and an approval is bound to one key.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use bramble_cluster::{Digest, NodeAdmission, NodeId};

/// Maximum pending nodes.
const APPLICANTS: usize = 32;
/// A pending node and its approval expire after this long without a request.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// Maximum displayed host name length.
const NAME: usize = 63;

/// A node waiting for approval to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applicant {
    /// The digest of its public key.
    pub key: Digest,
    /// Its self-reported host name.
    pub hostname: String,
    /// The source address of its request.
    pub address: IpAddr,
    /// Its node ID.
    pub node: NodeId,
    /// Whether it is approved, so that its next request succeeds.
    pub has_consent: bool,
}

/// The pending nodes, each with the time of its last request.
#[derive(Debug, Default)]
pub(crate) struct Applicants(Vec<(Applicant, Instant)>);

impl Applicants {
    /// Records a request and returns whether the node is approved.
    pub(crate) fn ask(&mut self, node: &NodeAdmission, address: IpAddr, now: Instant) -> bool {
        self.forget(now);
        let is_it = |it: &Applicant| (it.key, it.node) == (node.key, node.id);
        if let Some((known, asked)) = self.0.iter_mut().find(|(it, _)| is_it(it)) {
            *asked = now;
            return known.has_consent;
        }
        self.0.retain(|(other, _)| other.address != address && other.key != node.key);
        if self.0.len() < APPLICANTS {
            let letters = node.description.hostname.chars().filter(char::is_ascii_graphic);
            let (hostname, has_consent) = (letters.take(NAME).collect(), false);
            self.0.push((
                Applicant { key: node.key, hostname, address, node: node.id, has_consent },
                now,
            ));
        }
        false
    }

    /// Approves the pending node with this key. Returns `false` if there is none.
    pub(crate) fn consent(&mut self, key: Digest, now: Instant) -> bool {
        self.forget(now);
        let found = self.0.iter_mut().find(|(it, _)| it.key == key);
        found.map(|(it, _)| it.has_consent = true).is_some()
    }

    pub(crate) fn list(&mut self, now: Instant) -> Vec<Applicant> {
        self.forget(now);
        self.0.iter().map(|(it, _)| it.clone()).collect()
    }

    fn forget(&mut self, now: Instant) {
        self.0.retain(|(_, asked)| now.saturating_duration_since(*asked) < FORGOTTEN_AFTER);
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{NodeDescription, NodeSpec};

    use super::*;

    fn board(id: u128, key: u8) -> NodeAdmission {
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
        let (mut all, now, pi) = (Applicants::default(), Instant::now(), board(1, 1));
        assert!(!all.consent(pi.key, now), "nobody is let in before he asks");
        assert!(!all.ask(&pi, at(1), now) && !all.ask(&pi, at(1), now));
        assert_eq!(all.list(now)[0].hostname, "pi-4");
        assert!(all.consent(pi.key, now));
        assert!(!all.ask(&board(1, 2), at(2), now), "the same name and id are not enough");
        assert!(all.ask(&pi, at(1), now));
        assert!(!all.ask(&pi, at(1), now + FORGOTTEN_AFTER));
    }

    #[test]
    fn each_address_gets_one_entry_and_evicts_no_other() {
        let (mut all, now) = (Applicants::default(), Instant::now());
        all.ask(&board(1, 1), at(1), now);
        assert!(!(2..200).any(|key| all.ask(&board(2, key), at(2), now)));
        assert_eq!(all.list(now).len(), 2);
        assert!(!(2..200).any(|key| all.ask(&board(2, key), at(key), now)));
        assert_eq!((all.list(now).len(), all.list(now)[0].address), (APPLICANTS, at(1)));
    }
}
