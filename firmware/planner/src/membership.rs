//! Chooses the Raft voters.
//!
//! There is one voter for one or two nodes, three from three nodes and five from seven. A live
//! voter keeps its vote; a down voter is replaced as soon as another node is ready. The
//! administrator may pin a node as manager or worker; the pin of a down manager is ignored. The
//! count stays odd unless pins prevent it. Dead nodes never raise it above three: five voters with
//! two dead tolerate no further failure, while three live ones tolerate one.
//!
//! At most one witness votes, and only beside two nodes or more. A sole voter gets a [`standby`],
//! and hands its vote to an active node when it is drained.

use std::{collections::BTreeSet, sync::LazyLock, time::Duration};

use bramble_cluster::{
    Availability, ClusterState, Command, DRAINED_LABEL, Node, NodeDescription, NodeId, NodeState,
    Role, format,
};

use crate::{
    draft::Draft,
    plan::Subject,
    timing::DEAD_AFTER,
    view::{NodeInfo, View},
};

/// How long a drained sole voter keeps its vote. A script that drains or activates one node after
/// another ends within this time, so none of its commands meets the change of leader.
pub(crate) const HANDOVER_DELAY: Duration = Duration::from_secs(5);

/// The target number of voters for a number of eligible nodes.
const fn target(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=6 => 3,
        _ => 5,
    }
}

/// The worker that should receive the log of a sole voter, so that the state survives the loss of
/// either. `learners` receive it now.
pub fn standby(
    state: &ClusterState,
    voters: &BTreeSet<NodeId>,
    learners: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    // Releases without witnesses can neither lock a learner's log nor recover from it.
    static USED: LazyLock<format::SchemaUsage> = LazyLock::new(|| {
        format::used(&NodeDescription { is_witness: true, ..NodeDescription::default() })
    });
    if voters.len() != 1 {
        return None;
    }
    let others = || state.task_nodes().filter(|node| !node.has_left && !voters.contains(&node.id));
    // A pinned worker must never need the unlock key.
    let accepts_pinned = others().count() == 1 && state.cluster()?.unlock_key.is_none();
    let is_ready = |node: &Node| node.status.state == NodeState::Ready;
    others()
        .filter(|node| may_vote(node) || accepts_pinned)
        .filter(|node| node.description.capabilities.lacks(&USED).is_none())
        .filter(|node| is_ready(node) || learners.contains(&node.id))
        .min_by_key(|node| (!is_ready(node), !learners.contains(&node.id), node.id))
        .map(|node| node.id)
}

/// Updates the nodes' roles to match the current voters.
pub(crate) fn set_roles(view: &View<'_>, draft: &mut Draft<'_>) {
    if view.sessions.voters.is_empty() {
        return;
    }
    for node_info in &view.nodes {
        let id = node_info.node.id;
        let role = if view.sessions.voters.contains(&id) { Role::Manager } else { Role::Worker };
        if node_info.node.role != role {
            draft.last_command(Command::SetNodeRole { id, role });
        }
    }
}

/// The new voter set, if it should change.
pub(crate) fn choose_voters(view: &View<'_>, draft: &mut Draft<'_>) -> Option<BTreeSet<NodeId>> {
    let current = &view.sessions.voters;
    if current.is_empty() {
        return None;
    }
    let chosen = choose(view, draft);
    if chosen == *current || !is_safe(view, current, &chosen) {
        return None;
    }
    let names = |ids: &mut dyn Iterator<Item = &NodeId>| -> Vec<String> {
        ids.map(|id| match view.node(*id) {
            Some(node_info) => node_info.name().to_owned(),
            None => id.to_string(),
        })
        .collect()
    };
    let joined = names(&mut chosen.difference(current)).join(", ");
    let left = names(&mut current.difference(&chosen)).join(", ");
    let text = match (joined.is_empty(), left.is_empty()) {
        (false, false) => format!("{joined} replaces {left} as a voter"),
        (false, true) => format!("{joined} becomes a voter"),
        _ => format!("{left} is no longer a voter"),
    };
    draft.reason(Subject::Cluster, text);
    Some(chosen)
}

fn choose(view: &View<'_>, draft: &mut Draft<'_>) -> BTreeSet<NodeId> {
    let current = &view.sessions.voters;
    let (mut witnesses, mut candidates): (Vec<_>, Vec<_>) =
        view.nodes.iter().partition(|node_info| node_info.node.description.is_witness);
    witnesses.retain(|node_info| is_eligible(node_info, current.contains(&node_info.id)));
    let leaving = departing_voter(view, draft);
    let nodes = candidates
        .iter()
        .filter(|node_info| is_eligible(node_info, current.contains(&node_info.id)));
    if nodes.count() >= 2 {
        candidates.extend(
            witnesses.into_iter().min_by_key(|node_info| preference(view, node_info, leaving)),
        );
    }
    let managers = candidates.iter().filter(|node_info| is_pinned_manager(node_info)).count();
    let eligible = candidates.iter().filter(|node_info| may_vote(node_info.node));
    let (eligible, alive) =
        (eligible.clone().count(), eligible.filter(|it| !is_dead(it, draft)).count());
    candidates.retain(|node_info| is_eligible(node_info, current.contains(&node_info.node.id)));
    candidates.sort_by_cached_key(|node_info| preference(view, node_info, leaving));
    let desired = target(alive).max(target(eligible).min(3)).max(managers);
    let desired = if desired % 2 == 0 { desired + 1 } else { desired };
    let mut count = desired.min(candidates.len());
    // Four voters tolerate one failure, as three do, so the fourth only adds a point of failure.
    if count % 2 == 0 && count > managers {
        count = count.saturating_sub(1);
    }
    candidates.truncate(count.max(1));
    candidates.iter().map(|node_info| node_info.node.id).collect()
}

fn is_pinned_manager(node_info: &NodeInfo<'_>) -> bool {
    node_info.node.spec.role == Some(Role::Manager) && node_info.state == NodeState::Ready
}

/// Pinned workers and nodes that have left never vote.
fn may_vote(node: &Node) -> bool {
    node.spec.role != Some(Role::Worker) && !node.has_left
}

/// Whether a node has been down for too long to be expected back.
fn is_dead(node_info: &NodeInfo<'_>, draft: &mut Draft<'_>) -> bool {
    let status = &node_info.node.status;
    node_info.state == NodeState::Down
        && status.state == NodeState::Down
        && draft.has_elapsed(status.since, DEAD_AFTER)
}

/// A non-voter must be ready to be promoted.
fn is_eligible(node_info: &NodeInfo<'_>, is_voter: bool) -> bool {
    may_vote(node_info.node)
        && (is_voter || (node_info.state == NodeState::Ready && !node_info.is_leaving))
}

/// The sort key for voters, lowest first: pinned, staying, leader, ready, already voting, not
/// drained, oldest member.
fn preference(
    view: &View<'_>,
    node_info: &NodeInfo<'_>,
    leaving: Option<NodeId>,
) -> impl Ord + use<> {
    let node: &Node = node_info.node;
    let is_voter = view.sessions.voters.contains(&node.id);
    (
        !is_pinned_manager(node_info),
        leaving == Some(node.id),
        // A leader that has just given its vote away must not take it back.
        node.id != view.sessions.leader || !is_voter,
        node_info.state != NodeState::Ready,
        !is_voter,
        node.spec.availability != Availability::Active,
        node.created_at,
        node.id,
    )
}

/// A sole voter that is drained, and so about to be switched off, while an active node could take
/// its place. An OS update drains it only for a reboot.
fn departing_voter(view: &View<'_>, draft: &mut Draft<'_>) -> Option<NodeId> {
    let voters = &view.sessions.voters;
    let voter = view.node(*voters.first().filter(|_| voters.len() == 1)?)?.node;
    if voter.spec.availability != Availability::Drain
        || voter.spec.labels.contains_key(DRAINED_LABEL)
        || voter.description.is_witness
    {
        return None;
    }
    let successors =
        view.nodes.iter().filter(|other| other.accepts_tasks() && is_eligible(other, false));
    let available_since = successors.map(|successor| successor.node.updated_at).min()?;
    draft.has_elapsed(voter.updated_at.max(available_since), HANDOVER_DELAY).then_some(voter.id)
}

/// Whether live nodes form a majority of both the old and new voter sets, so that the change
/// commits and quorum survives it.
fn is_safe(view: &View<'_>, current: &BTreeSet<NodeId>, chosen: &BTreeSet<NodeId>) -> bool {
    let is_live = |id: &&NodeId| {
        **id == view.sessions.leader
            || view.node(**id).is_some_and(|node_info| node_info.state == NodeState::Ready)
            // A departing node still votes on its own removal.
            || view.sessions.contacts.get(*id).is_some_and(|contact| contact.is_connected)
    };
    let has_majority =
        |voters: &BTreeSet<NodeId>| voters.iter().filter(is_live).count() > voters.len() / 2;
    !chosen.is_empty() && has_majority(current) && has_majority(chosen)
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod two_nodes;
