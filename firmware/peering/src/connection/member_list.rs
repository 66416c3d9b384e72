//! Who is in the cluster, and by which key each is known.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use bramble_cluster::{ClusterId, Digest, NodeId, Version};
use serde::{Deserialize, Serialize};

use crate::trust::private_file::{self, StoreError};

/// The nodes of the cluster, as this board last heard.
///
/// A certificate shows who was a member when it was signed. This says who is one now, and with which key, so
/// that a board that was removed, or has the key of the authority, gains nothing by it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberList {
    /// The cluster's version that this is of. A board that starts may have an older state than the one that it
    /// had heard of members by: whoever joined in between was not removed.
    pub version: Version,
    /// The digest of each node's key; none at all if nothing was heard yet.
    pub keys: BTreeMap<NodeId, Digest>,
    /// The nodes that were removed.
    pub removed: BTreeSet<NodeId>,
}

/// What the list says of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is a member. Then it does not matter for how long it was away, and whether its certificate ran out.
    Member,
    /// It was removed.
    Removed,
    /// It shows another key than the member of this name.
    Impostor,
    /// There is no list yet: its certificate has to do.
    Unheard,
    /// It is not in the list. It may have joined a moment ago.
    Unknown,
}

impl MemberList {
    /// What it says of a node with this key.
    pub(crate) fn standing(&self, node: NodeId, key: Digest) -> Standing {
        match self.keys.get(&node) {
            _ if self.removed.contains(&node) => Standing::Removed,
            _ if self.keys.is_empty() => Standing::Unheard,
            Some(known) if *known == key => Standing::Member,
            Some(_) => Standing::Impostor,
            None => Standing::Unknown,
        }
    }

    /// Takes the place of an older list: whoever was in that one, and is not in this one, was removed.
    pub(crate) fn replace(&mut self, newer: Self) {
        if newer.version < self.version {
            return;
        }
        let former = std::mem::replace(self, newer);
        if self.keys.is_empty() {
            self.keys = former.keys;
            self.keys.retain(|node, _| !self.removed.contains(node));
            return;
        }
        self.removed.extend(former.removed);
        self.removed.extend(former.keys.into_keys());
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

/// The file that holds the list, for a board that starts and has nobody to ask yet.
#[derive(Debug)]
pub(crate) struct MembersFile(PathBuf);

impl MembersFile {
    pub(crate) fn new(directory: &Path) -> Self {
        Self(directory.join("members"))
    }

    /// The list of this cluster. One that is damaged, or of another cluster, says nothing.
    pub(crate) fn load(&self, cluster: ClusterId) -> Result<MemberList, StoreError> {
        match private_file::read_cached(&self.0)? {
            Some(Stored::V1 { cluster: its, version, keys, removed }) if its == cluster => {
                Ok(MemberList { version, keys, removed })
            }
            _ => Ok(MemberList::default()),
        }
    }

    /// Keeps a list, unless it is there already.
    pub(crate) fn save(&self, cluster: ClusterId, members: &MemberList) -> Result<(), StoreError> {
        if self.load(cluster).is_ok_and(|kept| kept == *members) {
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
        assert_eq!(members.standing(node(1), key(1)), Standing::Unheard);
        members.replace(list(&[1, 2]));
        members.replace(list(&[1]));
        assert_eq!(members.standing(node(1), key(1)), Standing::Member);
        assert_eq!(members.standing(node(1), key(9)), Standing::Impostor);
        assert_eq!(members.standing(node(2), key(2)), Standing::Removed);
        assert_eq!(members.standing(node(3), key(3)), Standing::Unknown);
    }

    #[test]
    fn a_board_that_starts_with_an_older_state_takes_nobody_for_removed() {
        let mut members = MemberList { version: Version(9), ..list(&[1, 2]) };
        members.replace(MemberList { version: Version(8), ..list(&[1]) });
        assert_eq!(members.standing(node(2), key(2)), Standing::Member);
    }

    #[test]
    fn whoever_tells_of_no_members_removes_none() {
        let mut members = list(&[1, 2]);
        members.replace(MemberList { removed: BTreeSet::from([node(2)]), ..MemberList::default() });
        assert_eq!(members, MemberList { removed: BTreeSet::from([node(2)]), ..list(&[1]) });
    }

    #[test]
    fn a_board_that_starts_knows_the_members_of_its_own_cluster() -> anyhow::Result<()> {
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
