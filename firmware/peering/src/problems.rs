//! What a person must know and nobody here can mend.

use std::{collections::BTreeSet, net::SocketAddr};

use tokio::sync::watch;

/// What a person must know and nobody here can mend.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Problem {
    /// Two boards have the same identity.
    #[error(
        "another node, at {address}, has the same identity as this one: an SD card was cloned \
         after its first boot; flash one of the two cards again"
    )]
    SameIdentity {
        /// Where the other one is.
        address: SocketAddr,
    },
    /// This node was removed from its cluster.
    #[error("this node was removed from its cluster")]
    Removed,
}

/// How many problems are kept.
const PROBLEMS: usize = 16;

/// The problems of this board. Cheap to clone; all clones are the same.
#[derive(Debug, Clone, Default)]
pub(crate) struct Problems(watch::Sender<BTreeSet<Problem>>);

impl Problems {
    /// Tells of a problem, once.
    pub(crate) fn report(&self, problem: Option<Problem>) {
        let Some(problem) = problem else { return };
        self.0.send_if_modified(|problems| {
            let is_new = problems.len() < PROBLEMS && problems.insert(problem.clone());
            if is_new {
                tracing::error!("{problem}");
            }
            is_new
        });
    }

    pub(crate) fn clear(&self) {
        self.0.send_if_modified(|problems| !std::mem::take(problems).is_empty());
    }

    pub(crate) fn watch(&self) -> watch::Receiver<BTreeSet<Problem>> {
        self.0.subscribe()
    }
}
