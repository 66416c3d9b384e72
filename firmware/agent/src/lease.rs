//! Forwards lease renewals to the supervisor, which stops at-most-once tasks if the daemon cannot.

use std::{convert::Infallible, time::Duration};

use bramble_containers::{CallError, Supervisor};

use crate::{error::AgentError, orders::Orders};

/// Renews the supervisor's lease on each confirmation from the leader.
pub(crate) async fn renew(
    orders: Orders,
    supervisor: Supervisor,
) -> Result<Infallible, AgentError> {
    let mut leases = orders.lease();
    loop {
        leases.changed().await.map_err(|_| AgentError::Ended)?;
        let lease = leases.borrow_and_update().clone();
        let left = lease.until.since(orders.now());
        // A late renewal changes nothing: the previous lease has expired or will expire.
        if left == Duration::ZERO && !lease.tasks.is_empty() {
            continue;
        }
        match supervisor.lease(lease.tasks, left).await {
            Ok(()) => {}
            Err(CallError::Refused(refusal)) => {
                tracing::debug!(%refusal, "the supervisor is too old to enforce task leases");
            }
            Err(_) => return Err(AgentError::SupervisorGone),
        }
    }
}
