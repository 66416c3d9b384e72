//! Batches the nodes' changes into proposals.
//!
//! A change is proposed immediately unless a proposal is in flight, in which case it joins the next
//! one. A busy cluster writes few large entries, and an idle one adds no latency.

use std::time::Duration;

use bramble_cluster::{Command, limits};
use tokio::{sync::mpsc, time::timeout};

use super::uncommitted::Uncommitted;
use crate::{consensus::COMMIT_TIMEOUT, consensus_handle::ConsensusHandle};

/// Maximum batches per proposal.
const MAX_BATCHES_PER_PROPOSAL: usize = 256;

/// Proposal timeout. Nodes resend unacknowledged reports.
const PROPOSAL_TIMEOUT: Duration = COMMIT_TIMEOUT;

/// Changes requested by one node.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) commands: Vec<Command>,
    /// The acknowledgement to send after the commit, and its channel.
    pub(crate) ack: Option<(mpsc::Sender<Ack>, Ack)>,
}

/// Acknowledges a committed message by its sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ack {
    Reports(u64),
    Images(u64),
    Description(u64),
}

/// Proposes incoming batches.
pub(super) async fn run(consensus: ConsensusHandle, mut batches: mpsc::Receiver<Batch>) -> ! {
    let mut pending = Vec::new();
    let mut uncommitted = Uncommitted::default();
    loop {
        if batches.recv_many(&mut pending, MAX_BATCHES_PER_PROPOSAL).await == 0 {
            // The dispatcher holds a sender, so the process must be exiting.
            std::future::pending::<()>().await;
        }
        let mut commands = Vec::new();
        let mut ack = Vec::new();
        for mut batch in pending.drain(..) {
            batch.commands.retain(|command| uncommitted.admit(&consensus.state(), command));
            if batch.commands.is_empty() {
                acknowledge(batch.ack);
                continue;
            }
            if commands.len() + batch.commands.len() > limits::COMMANDS {
                propose(&consensus, std::mem::take(&mut commands), std::mem::take(&mut ack)).await;
            }
            commands.extend(batch.commands);
            ack.extend(batch.ack);
        }
        // A proposal that timed out can still be applied, but only before a later one.
        if !commands.is_empty() && propose(&consensus, commands, ack).await {
            uncommitted = Uncommitted::default();
        }
    }
}

fn acknowledge(acks: impl IntoIterator<Item = (mpsc::Sender<Ack>, Ack)>) {
    for (session, message) in acks {
        // If the queue is full or closed, the report is submitted again.
        let _ = session.try_send(message);
    }
}

/// Returns whether the commands were committed.
async fn propose(
    consensus: &ConsensusHandle,
    commands: Vec<Command>,
    ack: Vec<(mpsc::Sender<Ack>, Ack)>,
) -> bool {
    match timeout(PROPOSAL_TIMEOUT, (consensus.propose)(commands)).await {
        Ok(Ok(outcomes)) => {
            for rejection in outcomes.iter().filter_map(|outcome| outcome.as_ref().err()) {
                tracing::debug!(%rejection, "node report rejected");
            }
            acknowledge(ack);
            return true;
        }
        Ok(Err(error)) => tracing::debug!(%error, "failed to propose node reports"),
        Err(_) => tracing::warn!("timed out committing node reports"),
    }
    false
}
