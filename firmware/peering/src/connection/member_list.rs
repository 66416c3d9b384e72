//! The cluster's members and their keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use bramble_cluster::{ClusterId, Digest, NodeId, Version};
use serde::{Deserialize, Serialize};

use crate::trust::private_file::{self, StoreError};

/// This node's latest view of the cluster's members.
///
/// A certificate proves membership only at the time of signing. This list holds the current members
/// and their keys, so neither an old certificate nor the CA key is enough to connect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberList {
    /// The cluster version of this list. A restarting node may load a state older than its saved
    /// list, and must not treat nodes that joined in between as removed.
    pub version: Version,
    /// The digest of each node's key. Empty until the first list arrives.
    pub keys: BTreeMap<NodeId, Digest>,
    /// The nodes that were removed.
    pub removed: BTreeSet<NodeId>,
}

/// A node's membership state according to the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MembershipState {
    /// A member, however long it was offline and even if its certificate has expired.
    Member,
    /// Removed from the cluster.
    Removed,
    /// The key does not match the member with this ID.
    Impostor,
    /// There is no list yet, so only the certificate can be checked.
    NoList,
    /// Not in the list, possibly because it has just joined.
    Unknown,
}

impl MemberList {
    /// Returns the membership state of a node that presents `key`.
    pub(crate) fn membership_state(&self, node: NodeId, key: Digest) -> MembershipState {
        match self.keys.get(&node) {
            _ if self.removed.contains(&node) => MembershipState::Removed,
            _ if self.keys.is_empty() => MembershipState::NoList,
            Some(known) if *known == key => MembershipState::Member,
            Some(_) => MembershipState::Impostor,
            None => MembershipState::Unknown,
        }
    }

    /// Applies a newer list. Previous members that it omits count as removed.
    pub(crate) fn replace(&mut self, newer: Self) {
        if newer.version < self.version {
            return;
        }
        let previous = std::mem::replace(self, newer);
        if self.keys.is_empty() {
            self.keys = previous.keys;
            self.keys.retain(|node, _| !self.removed.contains(node));
            return;
        }
        self.removed.extend(previous.removed);
        self.removed.extend(previous.keys.into_keys());
        self.removed.retain(|node| !self.keys.contains_key(node));
    }
}

#[derive(Serialize, Deserialize)]
enum Stored {
    V1 {
        cluster: ClusterId,
        version: Version,
        keys: BTreeMap<NodeId, Digest>,
        removed: BTreeSet<NodeId>,
    },
}

/// Persists the list for use at startup, before any peer is reachable.
#[derive(Debug)]
pub(crate) struct MembersFile(PathBuf);

impl MembersFile {
    pub(crate) fn new(directory: &Path) -> Self {
        Self(directory.join("members"))
    }

    /// Loads the list. Returns an empty one if the file is corrupt or from another cluster.
    pub(crate) fn load(&self, cluster: ClusterId) -> Result<MemberList, StoreError> {
        match private_file::read_cached(&self.0)? {
            Some(Stored::V1 { cluster: saved_cluster, version, keys, removed })
                if saved_cluster == cluster =>
            {
                Ok(MemberList { version, keys, removed })
            }
            _ => Ok(MemberList::default()),
        }
    }

    /// Saves the list if it has changed.
    pub(crate) fn save(&self, cluster: ClusterId, members: &MemberList) -> Result<(), StoreError> {
        if self.load(cluster).is_ok_and(|saved| saved == *members) {
            return Ok(());
        }
        let MemberList { version, keys, removed } = members.clone();
        private_file::save(&self.0, &Stored::V1 { cluster, version, keys, removed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn node(number: u128) -> NodeId {
        NodeId::from_random(number)
    }

    fn key(number: u8) -> Digest {
        Digest::from_bytes([number; 32])
    }

    fn list(nodes: &[u8]) -> MemberList {
        let keys = nodes.iter().map(|number| (node((*number).into()), key(*number))).collect();
        MemberList { keys, ..MemberList::default() }
    }

    #[test]
    fn a_node_that_is_missing_in_the_next_list_was_removed() {
        let mut members = MemberList::default();
        assert_eq!(members.membership_state(node(1), key(1)), MembershipState::NoList);
        members.replace(list(&[1, 2]));
        members.replace(list(&[1]));
        assert_eq!(members.membership_state(node(1), key(1)), MembershipState::Member);
        assert_eq!(members.membership_state(node(1), key(9)), MembershipState::Impostor);
        assert_eq!(members.membership_state(node(2), key(2)), MembershipState::Removed);
        assert_eq!(members.membership_state(node(3), key(3)), MembershipState::Unknown);
    }

    #[test]
    fn an_older_list_removes_no_members() {
        let mut members = MemberList { version: Version(9), ..list(&[1, 2]) };
        members.replace(MemberList { version: Version(8), ..list(&[1]) });
        assert_eq!(members.membership_state(node(2), key(2)), MembershipState::Member);
    }

    #[test]
    fn an_empty_list_implies_no_removals() {
        let mut members = list(&[1, 2]);
        members.replace(MemberList { removed: BTreeSet::from([node(2)]), ..MemberList::default() });
        assert_eq!(members, MemberList { removed: BTreeSet::from([node(2)]), ..list(&[1]) });
    }

    #[test]
    fn the_saved_list_applies_only_to_its_cluster() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let file = MembersFile::new(directory.path());
        let (ours, other) = (ClusterId::from_random(1), ClusterId::from_random(2));
        assert_eq!(file.load(ours)?, MemberList::default());
        let members = MemberList { removed: BTreeSet::from([node(3)]), ..list(&[1, 2]) };
        file.save(ours, &members)?;
        assert_eq!(file.load(ours)?, members);
        assert_eq!(file.load(other)?, MemberList::default());
        Ok(())
    }
}
