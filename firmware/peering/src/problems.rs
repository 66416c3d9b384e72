//! Health warnings about identity and membership.

use std::{collections::BTreeSet, net::SocketAddr};

use tokio::sync::watch;

/// A health warning that needs an administrator's action.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Problem {
    /// Two nodes have the same identity.
    #[error(
        "another node, at {address}, has the same identity as this one: an SD card was cloned \
         after its first boot; flash one of the two cards again, then restart the other node to \
         clear this warning"
    )]
    SameIdentity {
        /// The other node's address.
        address: SocketAddr,
    },
    /// This node was removed from its cluster.
    #[error("this node was removed from its cluster")]
    Removed,
}

/// Maximum stored warnings.
const MAX_PROBLEMS: usize = 16;

/// This node's health warnings. Clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Problems(watch::Sender<BTreeSet<Problem>>);

impl Problems {
    /// Records and logs a warning unless it is already present.
    pub(crate) fn report(&self, problem: Option<Problem>) {
        let Some(problem) = problem else { return };
        self.0.send_if_modified(|problems| {
            let is_new = problems.len() < MAX_PROBLEMS && problems.insert(problem.clone());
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
