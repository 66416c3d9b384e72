//! A node's inventory: its description and its list of images.
//!
//! A node sends each of them only when it changes or a session opens. The leader must therefore
//! submit the latest one until it is committed.

use std::{mem::discriminant, time::Duration};

use bramble_cluster::Command;
use tokio::time::Instant;

use super::Ack;

/// How long to wait for a commit before an inventory is submitted again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A description or image list that is waiting for its commit.
pub(super) struct Submission {
    pub(super) command: Command,
    pub(super) ack: Ack,
    at: Instant,
}

/// A session's latest submission of each kind, until it is committed.
#[derive(Default)]
pub(super) struct Unacknowledged(Vec<Submission>);

impl Unacknowledged {
    pub(super) fn replace(&mut self, command: Command, ack: Ack) {
        self.0.retain(|earlier| discriminant(&earlier.ack) != discriminant(&ack));
        self.0.push(Submission { command, ack, at: Instant::now() });
    }

    pub(super) fn remove(&mut self, ack: Ack) {
        self.0.retain(|submission| submission.ack != ack);
    }

    pub(super) fn take_overdue(&mut self) -> Vec<Submission> {
        self.0.extract_if(.., |submission| submission.at.elapsed() >= RETRY_INTERVAL).collect()
    }
}
