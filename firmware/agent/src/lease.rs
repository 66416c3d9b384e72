//! Forwards lease renewals to the supervisor, which stops at-most-once tasks if the daemon cannot.

use std::time::Duration;

use bramble_containers::{CallError, Supervisor};

use crate::{assignment::AssignmentState, error::AgentError};

/// Renews the supervisor's lease on each confirmation from the leader.
pub(crate) async fn renew(
    assignments: AssignmentState,
    supervisor: Supervisor,
) -> Result<!, AgentError> {
    let mut leases = assignments.lease();
    loop {
        leases.changed().await.map_err(|_| AgentError::ComponentExited)?;
        let lease = leases.borrow_and_update().clone();
        let remaining = lease.until.since(assignments.now());
        // A late renewal changes nothing: the previous lease has expired or will expire.
        if remaining == Duration::ZERO && !lease.tasks.is_empty() {
            continue;
        }
        match supervisor.lease(lease.tasks, remaining).await {
            Ok(()) => {}
            Err(CallError::Refused(refusal)) => {
                tracing::debug!(%refusal, "the supervisor is too old to enforce task leases");
            }
            Err(_) => return Err(AgentError::SupervisorGone),
        }
    }
}
