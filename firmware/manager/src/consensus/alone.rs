//! Going on alone: a person has decided that the other managers are lost for good.
//!
//! What this node has applied becomes a snapshot in which it alone votes, and the log is emptied. The
//! snapshot lies behind everything that the others can know. So one of them that returns by itself hears
//! that it is no manager any more, forgets its log, and comes back as a node like any other. But a majority
//! of them that returns together goes on without this one: nobody can tell them apart then.

use std::collections::BTreeSet;

use super::{
    Consensus, END_PATIENCE, StartError, folder,
    snapshot::{Head, Image},
    types::{Position, VoterSets},
};

/// Why a node cannot go on alone.
#[derive(Debug, thiserror::Error)]
pub enum AloneError {
    /// It holds no log.
    #[error(
        "this node is not a voter and has no copy of the cluster state: run the command on a \
         manager"
    )]
    NoLog,
    /// There is a leader: nothing is lost.
    #[error("the cluster still has a leader and a quorum")]
    Led,
    /// Log or snapshot cannot be written.
    #[error("failed to reinitialize the Raft log")]
    Log(#[source] StartError),
}

impl Consensus {
    /// Makes this node the only one that votes, with all that it has applied.
    ///
    /// # Errors
    /// If it holds no log, or nothing is lost.
    pub async fn go_on_alone(&self) -> Result<(), AloneError> {
        let running = self.running().ok_or(AloneError::NoLog)?;
        if self.inner.leadership.borrow().leader.is_some() {
            return Err(AloneError::Led);
        }
        let last = running.log.ends().1.unwrap_or_default();
        let applied = Position { term: last.term, index: last.index + 1 };
        drop(running);
        tracing::warn!(node = %self.inner.node, "forcing a new cluster with this node as its only manager");
        self.rewrite(applied).await.map_err(AloneError::Log)?;
        self.begin(false).await.map(drop).map_err(AloneError::Log)
    }

    async fn rewrite(&self, applied: Position) -> Result<(), StartError> {
        let _lifecycle = self.inner.lifecycle.lock().await;
        if !self.end(END_PATIENCE).await {
            return Err(StartError::Restore { reason: "the Raft log is still in use".to_owned() });
        }
        let voters =
            VoterSets { sets: vec![BTreeSet::from([self.inner.node])], learners: BTreeSet::new() };
        let at = self.inner.last_instant.get();
        let head = Head { applied: Some(applied), voters_since: Some(applied), voters, at };
        let image = Image { head, state: self.inner.state.borrow().clone() };
        let (folder, node, key) = self.inner.disk();
        let rewritten =
            bramble_threads::spawn_blocking(move || folder::restart(&folder, node, &key, &image));
        rewritten.await.map_err(|error| StartError::Restore { reason: error.to_string() })?
    }
}
