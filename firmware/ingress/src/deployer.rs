//! The leader's loop, which keeps the proxy's service and configuration current.

use std::{convert::Infallible, mem::replace, sync::Arc, time::Duration};

use bramble_cluster::{ClusterState, Command, ingress::PROXY_SERVICE};
use bramble_control::{Control, ControlError, images::resolve};
use bramble_planner::ingress::{next_command, problems};
use tokio::{sync::watch::error::RecvError, time::sleep};

use crate::caddy::Configuration;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Deploys the proxy whenever this node leads, and passes health warnings to `warn`.
///
/// # Errors
/// If the manager stops.
pub async fn run(
    control: Arc<Control>,
    warn: impl Fn(Vec<String>),
) -> Result<Infallible, RecvError> {
    let mut leadership = control.cluster.leadership.clone();
    loop {
        leadership.wait_for(|it| it.is_leader_here).await?;
        tokio::select! {
            stopped = lead(&control, &warn) => return stopped,
            lost = leadership.wait_for(|it| !it.is_leader_here) => drop(lost?),
        }
        warn(Vec::new());
    }
}

async fn lead(control: &Control, warn: &impl Fn(Vec<String>)) -> Result<Infallible, RecvError> {
    let mut states = control.cluster.states.clone();
    loop {
        let mut state = Arc::clone(&states.borrow_and_update());
        let error = step(control, &state).await.err();
        // A conflict with another change is no problem: the next step starts from its result.
        let failure = error.iter().filter(|_| !state.may_alter_proxy(&control.cluster.state()));
        let failure = failure.map(|error| format!("failed to update the proxy: {error}"));
        let warnings = problems(&state).into_iter().chain(failure);
        warn(warnings.map(|text| format!("ingress: {text}")).collect());
        // Repeating a rejected command on the same state would only fill the log.
        if error.is_some_and(|error| error.status().is_server_error()) {
            sleep(RETRY_INTERVAL).await;
        } else {
            states
                .wait_for(|next| replace(&mut state, Arc::clone(next)).may_alter_proxy(next))
                .await?;
        }
    }
}

async fn step(control: &Control, state: &ClusterState) -> Result<(), ControlError> {
    let planned =
        next_command(state, || Configuration::of(state).render().to_string().into_bytes().into());
    let Some(mut command) = planned else { return Ok(()) };
    if let Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } = &mut command
    {
        let previous = state.service(PROXY_SERVICE).map(|service| &service.spec);
        // The tasks of an unpinned service retry the pull, and report why it fails.
        if let Err(error) = resolve::pin(control, spec, previous).await {
            tracing::warn!(%error, "failed to resolve the image of the ingress proxy");
        }
    }
    control.cluster.change(command).await.map(drop)
}
