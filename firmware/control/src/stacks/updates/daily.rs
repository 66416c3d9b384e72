//! The optional daily check for updates. It installs nothing.

use std::{sync::Arc, time::Duration};

use bramble_api_types::stack_update::AppUpdates;
use futures_util::FutureExt;
use tokio::time::sleep;

use super::available::offers;
use crate::{Control, ControlError, leader_loop, stacks::stored};

/// How soon a new or changed stack is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The last results. It contacts no registry or store. Runs on the leader.
pub fn results(control: &Control) -> AppUpdates {
    let state = control.cluster.state();
    AppUpdates {
        is_automatic: state.settings().checks_app_updates(),
        applications: control.update_checks.borrow().results(&state),
    }
}

/// Checks the stacks that are due, while this node leads and the check is on.
///
/// # Errors
/// If the manager stops.
pub async fn run(control: Arc<Control>) -> Result<!, ControlError> {
    // A failed check is shown beside its application, and is no problem of the node.
    let ignore = |_: Vec<String>| {};
    leader_loop::run(&control.cluster, "update check", &ignore, || lead(&control).boxed()).await
}

async fn lead(control: &Control) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    loop {
        states.wait_for(|state| state.settings().checks_app_updates()).await?;
        for stack in stored::list(control)? {
            let state = control.cluster.state();
            let is_due = state.settings().checks_app_updates()
                && control.update_checks.borrow().is_due(&state, &stack.name);
            drop(state);
            if is_due && let Err(error) = offers(control, &stack.name, true).boxed().await {
                tracing::debug!(stack = stack.name, %error, "failed to check for updates");
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
