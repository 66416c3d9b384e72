//! The status LED, which shows the node's role and health.

use std::convert::Infallible;

use bramble_host::led::{Led, Sign};
use bramble_manager::Manager;
use bramble_peering::{Membership, Peering};

use crate::{HealthWarnings, Stopped};

/// Updates the LED whenever the role or the health changes.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn run(
    mut led: Led,
    peering: Peering,
    manager: Manager,
    warnings: HealthWarnings,
) -> Result<Infallible, Stopped> {
    let mut membership = peering.membership();
    let mut leadership = manager.leadership();
    let mut warnings = warnings.watch();
    loop {
        let is_member = matches!(*membership.borrow_and_update(), Membership::Member(_));
        let is_leader = leadership.borrow_and_update().is_leader_here;
        let has_warnings = !warnings.borrow_and_update().is_empty();
        if let Err(error) = led.show(sign(is_member, is_leader, has_warnings)) {
            tracing::debug!(%error, "failed to set the status LED");
        }
        tokio::select! {
            changed = membership.changed() => changed.map_err(|_| Stopped("peering"))?,
            changed = leadership.changed() => changed.map_err(|_| Stopped("the manager"))?,
            Ok(()) = warnings.changed() => {}
        }
    }
}

fn sign(is_member: bool, is_leader: bool, has_warnings: bool) -> Sign {
    match (has_warnings, is_member, is_leader) {
        (true, ..) => Sign::Fault,
        (_, true, true) => Sign::Leader,
        (_, true, false) => Sign::Member,
        (_, false, _) => Sign::Seeking,
    }
}
