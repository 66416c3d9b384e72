//! Passes the leader's word on to the keeper, which ends what must not run twice if this daemon cannot.

use std::{convert::Infallible, time::Duration};

use bramble_containers::{CallError, Keeper};

use crate::{error::AgentError, orders::Orders};

/// Renews the keeper's lease with each word of the leader, for ever.
pub(crate) async fn renew(orders: Orders, keeper: Keeper) -> Result<Infallible, AgentError> {
    let mut leases = orders.lease();
    loop {
        leases.changed().await.map_err(|_| AgentError::Ended)?;
        let lease = leases.borrow_and_update().clone();
        let left = lease.until.since(orders.now());
        // A word that came too late changes nothing: the one before has run out, or will.
        if left == Duration::ZERO && !lease.tasks.is_empty() {
            continue;
        }
        match keeper.lease(lease.tasks, left).await {
            Ok(()) => {}
            Err(CallError::Refused(refusal)) => {
                tracing::debug!(%refusal, "the supervisor is too old to enforce task leases");
            }
            Err(_) => return Err(AgentError::KeeperGone),
        }
    }
}
