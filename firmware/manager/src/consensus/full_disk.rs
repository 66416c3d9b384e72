//! Full disks: what is still agreed on, and who leads.
//!
//! A leader whose disk is full hands over to a manager whose disk has room. While there is none, or
//! a quorum has no room, nobody gets more than there is; but what frees room, what people ask of
//! boards, what boards report and what the planner does about it goes on: into the reserve that
//! each manager's log has ([`log`](super::log)), as far as that goes.

use std::{
    sync::PoisonError,
    time::{Duration, Instant},
};

use bramble_cluster::{ClusterState, Command, NodeId, ServiceId, ServiceMode, ServiceSpec, format};
use futures_util::{Stream, StreamExt as _, stream::FuturesUnordered};
use serde::Serialize;
use tokio::time::timeout;

use crate::consensus::{
    Consensus, Running,
    link::Lane,
    space::{FOLLOWERS_ROOM, LEADERS_ROOM},
    types::Item,
    wire::{Refusal, Reply, Request},
};

/// Who takes leadership over has this much room, so that it does not hand it back soon.
const SUCCESSORS_ROOM: u64 = 2 * LEADERS_ROOM;
/// What proposals leave of the reserve: for votes, and for who votes.
const VOTES_ROOM: u64 = 512 * 1024;
/// How long a manager may take to say how much room it has.
const ASK_PATIENCE: Duration = Duration::from_millis(500);
/// After a hand-over the next one waits, should this node lead again: the longer, the more often it
/// does. A cluster that changes its leader all the time is worse than one that grows no more.
const PAUSE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(300));

/// The last time that this node handed over for want of room.
#[derive(Debug, Default)]
pub(super) struct LastHandOver {
    at: Option<Instant>,
    pause: Duration,
}

impl LastHandOver {
    fn is_over(&self) -> bool {
        self.at.is_none_or(|at| at.elapsed() >= self.pause)
    }

    fn note(&mut self) {
        let is_again = self.at.is_some_and(|at| at.elapsed() < 2 * self.pause);
        self.pause = if is_again { (2 * self.pause).min(PAUSE.1) } else { PAUSE.0 };
        self.at = Some(Instant::now());
    }
}

impl Running {
    /// Whether the disk has so many bytes left.
    fn has_room(&self, bytes: u64) -> bool {
        if !self.log.has_reserve() {
            // The disk was full when the log last wrote: what was asked before is worth nothing.
            self.space.forget();
        }
        self.space.has(bytes)
    }

    /// Whether a follower has room for these items.
    pub(super) fn has_room_to_follow(&self, items: &[Item]) -> bool {
        self.has_room(FOLLOWERS_ROOM) || self.log.room() > size(items) + VOTES_ROOM / 2
    }
}

impl Consensus {
    /// Looks for room for these commands: here, where this node leads, and on a quorum. If there is
    /// none here, somebody else leads when this returns, if anybody can.
    pub(super) async fn find_room(
        &self,
        running: &Running,
        commands: &[Command],
    ) -> Result<(), Refusal> {
        if is_growth(commands, &self.inner.state.borrow()) {
            if running.has_room(LEADERS_ROOM) {
                return self.find_room_on_a_quorum();
            }
        } else if running.has_room(LEADERS_ROOM) || running.log.room() > size(commands) + VOTES_ROOM
        {
            return Ok(());
        }
        Err(self.make_way().await)
    }

    /// Whether a quorum has room for more. A manager that does not say counts as one without, but
    /// only one that says so is a reason to refuse: whether there is a quorum is for the log to
    /// find out.
    fn find_room_on_a_quorum(&self) -> Result<(), Refusal> {
        let needed = self.inner.leadership.borrow().voters.len() / 2;
        let room = self.inner.others_room.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = |free: u64| free < FOLLOWERS_ROOM;
        let full = room.iter().find(|(_, free)| is_full(**free)).map(|(voter, _)| *voter);
        let with_room = room.values().filter(|free| !is_full(**free)).count();
        match full {
            Some(full) if with_room < needed => Err(Refusal::DiskFull(full)),
            _ => Ok(()),
        }
    }

    /// Asks the other managers how much room their disks have.
    fn ask_for_room(&self) -> impl Stream<Item = (NodeId, u64)> + Send + Unpin {
        let mut voters = self.inner.leadership.borrow().voters.clone();
        voters.remove(&self.inner.node);
        let ask = |voter: NodeId| {
            let links = self.inner.links.clone();
            async move {
                let asked = links.ask(voter, Lane::Control, Request::Room);
                match timeout(ASK_PATIENCE, asked).await {
                    Ok(Ok(Reply::Room(free))) => Some((voter, free)),
                    _ => None,
                }
            }
        };
        let replies: FuturesUnordered<_> = voters.into_iter().map(ask).collect();
        replies.filter_map(std::future::ready)
    }

    /// What a leader does about room from time to time: it learns how much the others have, and
    /// lets one of them lead if its own disk is full.
    pub(super) fn look_for_room(&self, running: &Running) {
        if self.inner.leadership.borrow().leader != Some(self.inner.node) {
            return;
        }
        let (consensus, is_full) = (self.clone(), !running.has_room(LEADERS_ROOM));
        bramble_threads::spawn(async move {
            let room = consensus.ask_for_room().collect().await;
            *consensus.inner.others_room.lock().unwrap_or_else(PoisonError::into_inner) = room;
            if is_full {
                consensus.make_way().await;
            }
        });
    }

    /// Hands leadership to a manager with room, if there is one; says what to answer whoever needs
    /// room here.
    async fn make_way(&self) -> Refusal {
        let mut last = self.inner.last_hand_over.lock().await;
        let leader = self.inner.leadership.borrow().leader;
        if leader != Some(self.inner.node) {
            return Refusal::NotLeader(leader);
        }
        let has_room = |(voter, free): &(NodeId, u64)| {
            std::future::ready(*free >= SUCCESSORS_ROOM && !self.inner.is_witness(*voter))
        };
        let successor = match last.is_over() {
            true => self.ask_for_room().filter(has_room).next().await,
            false => None,
        };
        let Some((successor, _)) = successor else {
            return Refusal::DiskFull(self.inner.node);
        };
        tracing::warn!(%successor, "the disk is full: transferring leadership to a manager with free space");
        last.note();
        self.hand_over_and_wait(successor).await;
        Refusal::NotLeader(Some(successor))
    }
}

/// Whether the cluster would have more to keep or to run after one of these commands, as a person
/// wants it. Whoever adds a command that makes the cluster larger names it here.
fn is_growth(commands: &[Command], state: &ClusterState) -> bool {
    commands.iter().any(|command| match command {
        Command::Found { .. } | Command::CreateService { .. } | Command::DeployStack(_) => true,
        Command::UpdateService { id, spec, .. } => !is_reduction(state, *id, spec),
        // Among the others: a new board may be the one that has room.
        _ => false,
    })
}

/// Whether a service is wanted as before, but for having fewer replicas.
fn is_reduction(state: &ClusterState, id: ServiceId, wanted: &ServiceSpec) -> bool {
    let Some(service) = state.service(id) else { return false };
    let ServiceMode::Replicated { replicas: before } = service.spec.mode else { return false };
    let ServiceMode::Replicated { replicas } = wanted.mode else { return false };
    let mode = service.spec.mode;
    replicas <= before && ServiceSpec { mode, ..wanted.clone() } == service.spec
}

fn size<T: Serialize + ?Sized>(what: &T) -> u64 {
    format::encode(what).len() as u64
}
