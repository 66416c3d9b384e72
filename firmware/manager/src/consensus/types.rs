//! openraft's type configuration, and the equivalent types for disk and wire.
//!
//! openraft's types never leave this directory. Only [`RaftVote`], [`Position`], [`VoterSets`] and
//! [`Item`] are stored or sent, and their encoding is frozen.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    sync::Arc,
};

use bramble_cluster::{Entry, NodeId, Outcome, Timestamp};
use openraft::{EntryPayload, Membership, StoredMembership, vote::RaftLeaderId};
use serde::{Deserialize, Serialize};

/// openraft's node ID. A newtype, because openraft's test suite needs `From<u64>`, which [`NodeId`]
/// should not implement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub(crate) struct Voter(pub(crate) NodeId);

impl fmt::Display for Voter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl fmt::Debug for Voter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl From<u64> for Voter {
    fn from(number: u64) -> Self {
        Self(NodeId::from_random(u128::from(number)))
    }
}

/// A proposed entry, shared by the log, the network and `apply`.
///
/// Unlike the enclosing type, it gains fields over time. A node that cannot decode all of it
/// rejects the entry instead of applying a part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal(
    #[serde(with = "bramble_cluster::format::embedded_strict")] pub(crate) Arc<Entry>,
);

/// The whole state after an entry that was imported from storage format 1.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImportedState {
    /// The time of the entry.
    pub(crate) at: Timestamp,
    /// Encoded as in a snapshot.
    pub(crate) state: Vec<u8>,
}

/// Omits the state, which holds the CA's private key.
impl fmt::Debug for ImportedState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ImportedState({} bytes)", self.state.len())
    }
}

/// The input of the state machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Payload {
    /// Commands to apply.
    Entry(Proposal),
    /// A state that replaces the current one.
    Imported(ImportedState),
}

impl fmt::Display for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entry(proposal) => write!(formatter, "{} commands", proposal.0.commands.len()),
            Self::Imported(_) => formatter.write_str("imported state"),
        }
    }
}

openraft::declare_raft_types!(
    /// Standard Raft with one leader per term, so that other code can identify a leader by term.
    pub(crate) Types:
        D = Payload,
        R = Vec<Outcome>,
        NodeId = Voter,
        Node = (),
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, Voter>,
        AsyncRuntime = super::runtime::Runtime,
);

pub(crate) type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, Voter>;
pub(crate) type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type RaftEntry = openraft::Entry<CommittedLeaderId, RaftPayload>;
pub(crate) type RaftPayload = EntryPayload<Payload, RaftMembership>;
pub(crate) type RaftMembership = Membership<Voter, ()>;
pub(crate) type AppliedMembership = StoredMembership<CommittedLeaderId, RaftMembership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, RaftMembership>;

/// The position of a log entry.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub(crate) struct Position {
    /// The term in which the entry was proposed.
    pub(crate) term: u64,
    /// The zero-based index.
    pub(crate) index: u64,
}

impl From<LogId> for Position {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}

impl From<Position> for LogId {
    fn from(position: Position) -> Self {
        Self::new_term_index(position.term, position.index)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.term, self.index)
    }
}

/// A Raft vote: the term, the candidate and whether it won.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftVote {
    pub(crate) term: u64,
    pub(crate) candidate: NodeId,
    /// Whether the candidate is known to have become leader.
    pub(crate) is_won: bool,
}

impl From<Vote> for RaftVote {
    fn from(vote: Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            candidate: vote.leader_id.voted_for.0,
            is_won: vote.committed,
        }
    }
}

impl From<RaftVote> for Vote {
    fn from(vote: RaftVote) -> Self {
        let leader_id = LeaderId { term: vote.term, voted_for: Voter(vote.candidate) };
        Self { leader_id, committed: vote.is_won }
    }
}

/// A Raft membership: one voter set, or two during joint consensus, and the learners.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterSets {
    /// A quorum of each is needed.
    pub(crate) sets: Vec<BTreeSet<NodeId>>,
    /// Nodes that receive the log without voting.
    pub(crate) learners: BTreeSet<NodeId>,
}

impl VoterSets {
    /// The union of the voter sets.
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.sets.iter().flatten().copied().collect()
    }
}

impl From<&RaftMembership> for VoterSets {
    fn from(membership: &RaftMembership) -> Self {
        Self {
            sets: membership
                .get_joint_config()
                .iter()
                .map(|set| set.iter().map(|voter| voter.0).collect())
                .collect(),
            learners: membership.non_write_voter_ids().map(|voter| voter.0).collect(),
        }
    }
}

impl TryFrom<VoterSets> for RaftMembership {
    type Error = io::Error;

    fn try_from(voters: VoterSets) -> Result<Self, io::Error> {
        let nodes: BTreeMap<Voter, ()> = voters
            .voters()
            .into_iter()
            .chain(voters.learners.iter().copied())
            .map(|node| (Voter(node), ()))
            .collect();
        let sets =
            voters.sets.into_iter().map(|set| set.into_iter().map(Voter).collect()).collect();
        Self::new(sets, nodes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// A log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Item {
    pub(crate) position: Position,
    pub(crate) content: Content,
}

/// The payload of a log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    /// A new leader's no-op entry, which commits earlier entries.
    Blank,
    /// Changes of the cluster's state.
    Entry(Proposal),
    /// A change of the voters.
    Voters(VoterSets),
    /// Replaces a format 1 entry that was not known to be committed when it was imported.
    Imported(ImportedState),
}

impl From<&RaftEntry> for Item {
    fn from(entry: &RaftEntry) -> Self {
        let content = match &entry.payload {
            EntryPayload::Blank => Content::Blank,
            EntryPayload::Normal(Payload::Entry(proposal)) => Content::Entry(proposal.clone()),
            EntryPayload::Normal(Payload::Imported(state)) => Content::Imported(state.clone()),
            EntryPayload::Membership(membership) => Content::Voters(membership.into()),
        };
        Self { position: entry.log_id.into(), content }
    }
}

impl TryFrom<Item> for RaftEntry {
    type Error = io::Error;

    fn try_from(item: Item) -> Result<Self, io::Error> {
        let payload = match item.content {
            Content::Blank => EntryPayload::Blank,
            Content::Entry(proposal) => EntryPayload::Normal(Payload::Entry(proposal)),
            Content::Imported(state) => EntryPayload::Normal(Payload::Imported(state)),
            Content::Voters(voters) => EntryPayload::Membership(voters.try_into()?),
        };
        Ok(Self { log_id: item.position.into(), payload })
    }
}
