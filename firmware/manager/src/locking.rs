//! Applies the cluster's autolock setting to this manager's log. Managers do so one at a time,
//! because each briefly stops Raft.

use std::{sync::Arc, time::Duration};

use bramble_cluster::{NodeId, UnlockKey, Version, chain};
use tokio::time::sleep;

use crate::{Leadership, consensus::Consensus};

/// The time allowed for each preceding manager.
const STAGGER: Duration = Duration::from_millis(400);
/// Lets the request that changed the setting complete first.
const START_DELAY: Duration = Duration::from_millis(100);
/// Retry delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Keeps the log in line with the autolock setting.
pub(crate) async fn run(consensus: Consensus) {
    match follow(consensus).await {}
}

async fn follow(consensus: Consensus) -> ! {
    let (mut states, mut leadership) = (consensus.state(), consensus.leadership());
    let mut latest_version = Version::default();
    loop {
        let version = states.borrow_and_update().version();
        // A reopened log replays from its snapshot, so the state is briefly stale.
        let is_current = version >= latest_version && !consensus.is_locked();
        latest_version = latest_version.max(version);
        if let Some(lock) = desired_key(&consensus).filter(|_| is_current)
            && !consensus.has_lock(lock.as_ref())
        {
            // A key rotation is not staggered: it writes one small file, and a client is waiting.
            if lock.is_none() || !consensus.has_any_lock() {
                let delay = stagger_delay(&consensus.leadership().borrow(), consensus.node());
                sleep(delay).await;
            }
            if desired_key(&consensus).as_ref() == Some(&lock)
                && !set(&consensus, lock.as_ref()).await
            {
                sleep(RETRY_DELAY).await;
            }
            continue;
        }
        let changed = tokio::select! {
            changed = states.changed() => changed,
            changed = leadership.changed() => changed,
        };
        if changed.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The desired unlock key. The outer `None` means that it is not known yet.
fn desired_key(consensus: &Consensus) -> Option<Option<UnlockKey>> {
    if consensus.is_dormant() {
        // There is no log to lock.
        return Some(None);
    }
    let leadership = consensus.leadership().borrow().clone();
    let has_leader = leadership.leader.is_some_and(|leader| leader != consensus.node());
    let state = Arc::clone(&consensus.state().borrow());
    let cluster = state.cluster().filter(|_| has_leader || leadership.is_leader_here)?;
    Some(cluster.unlock_key.clone())
}

async fn set(consensus: &Consensus, key: Option<&UnlockKey>) -> bool {
    match consensus.set_lock(key).await {
        Ok(()) => {
            tracing::info!(is_locked = key.is_some(), "updated this manager's autolock state");
            true
        }
        Err(error) => {
            let error = chain(&error);
            tracing::warn!(error, "failed to update this manager's autolock state");
            false
        }
    }
}

/// How long a manager waits until those before it are done. The leader is the last one.
fn stagger_delay(leadership: &Leadership, me: NodeId) -> Duration {
    let mut voters: Vec<NodeId> = leadership.voters.iter().copied().collect();
    voters.sort_by_key(|voter| Some(*voter) == leadership.leader);
    let index = voters.iter().position(|voter| *voter == me).unwrap_or(0);
    START_DELAY + STAGGER * u32::try_from(index).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_locks_its_log_last() {
        let node = NodeId::from_random;
        let voters = [1, 2, 3].map(node).into();
        let leadership = Leadership { voters, leader: Some(node(1)), ..Leadership::default() };
        let delays = [1, 2, 3].map(|number| stagger_delay(&leadership, node(number)));
        assert!(delays[1] < delays[2] && delays[2] < delays[0], "{delays:?}");
    }
}
