//! The status LED, which shows the node's role and health.

use std::time::Duration;

use bramble_host::led::{Led, LedState};
use bramble_manager::Manager;
use bramble_peering::{Membership, Peering};
use tokio::time::{Instant, sleep_until};

use crate::{HealthWarnings, Stopped};

const BLINK_DURATION: Duration = Duration::from_secs(30);

/// Updates the LED whenever the role or the health changes.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn run(
    mut led: Led,
    peering: Peering,
    manager: Manager,
    warnings: HealthWarnings,
) -> Result<!, Stopped> {
    let mut membership = peering.membership();
    let mut leadership = manager.leadership();
    let mut warnings = warnings.watch();
    let mut blink_until = Instant::now();
    loop {
        let is_member = matches!(*membership.borrow_and_update(), Membership::Member(_));
        let is_leader = leadership.borrow_and_update().is_leader_here;
        let has_warnings = !warnings.borrow_and_update().is_empty();
        let is_blinking = Instant::now() < blink_until;
        let usual = led_state(is_member, is_leader, has_warnings);
        if let Err(error) = led.show(if is_blinking { LedState::Identify } else { usual }) {
            tracing::debug!(%error, "failed to set the status LED");
        }
        tokio::select! {
            changed = membership.changed() => changed.map_err(|_| Stopped("peering"))?,
            changed = leadership.changed() => changed.map_err(|_| Stopped("the manager"))?,
            Ok(()) = warnings.changed() => {}
            () = peering.blink_requested() => blink_until = Instant::now() + BLINK_DURATION,
            () = sleep_until(blink_until), if is_blinking => {}
        }
    }
}

fn led_state(is_member: bool, is_leader: bool, has_warnings: bool) -> LedState {
    match (has_warnings, is_member, is_leader) {
        (true, ..) => LedState::Fault,
        (_, true, true) => LedState::Leader,
        (_, true, false) => LedState::Member,
        (_, false, _) => LedState::Discovering,
    }
}
