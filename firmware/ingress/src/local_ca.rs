//! The leader's loop, which keeps the certificates of the local CA current.

use std::{mem::replace, sync::Arc, time::Duration};

use bramble_control::{Control, ControlError, cluster::Cluster, leader_loop, local_ca};
use tokio::time::{Instant, timeout};

/// Timers do not notice when the wall clock is set.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Issues and renews certificates whenever this node leads. Fails if the manager stops.
pub async fn run(control: Arc<Control>, warn: impl Fn(Vec<String>)) -> Result<!, ControlError> {
    let controller = || lead(&control.cluster, || warn(Vec::new()));
    leader_loop::run(&control.cluster, "local CA", &warn, controller).await
}

async fn lead(cluster: &Cluster, clear_warnings: impl Fn()) -> Result<!, ControlError> {
    let (mut states, started) = (cluster.states.clone(), Instant::now());
    loop {
        let mut state = Arc::clone(&states.borrow_and_update());
        local_ca::reconcile(cluster, started.elapsed()).await?;
        clear_warnings();
        if !state.local_ca().is_some_and(|ca| ca.is_enabled) {
            drop(state);
            states.wait_for(|next| next.local_ca().is_some_and(|ca| ca.is_enabled)).await?;
            continue;
        }
        let changed = states.wait_for(|next| {
            let previous = replace(&mut state, Arc::clone(next));
            previous.may_alter_proxy(next) || previous.cluster() != next.cluster()
        });
        timeout(POLL_INTERVAL, changed).await.ok().transpose()?;
    }
}
