//! The leader's loop, which keeps the proxy's service and configuration current.

use std::{mem::replace, sync::Arc, time::Duration};

use bramble_cluster::{ClusterState, Command, ingress::PROXY_SERVICE};
use bramble_control::{
    Control, ControlError, images::resolve, ingress::advance_image, leader_loop,
};
use bramble_planner::ingress::{image_advance, next_command, problems};

use crate::caddy::Configuration;

const ADVANCE_RETRY: Duration = Duration::from_secs(3_600);

/// Deploys the proxy whenever this node leads, and passes health warnings to `warn`.
///
/// # Errors
/// If the manager stops.
pub async fn run(control: Arc<Control>, warn: impl Fn(Vec<String>)) -> Result<!, ControlError> {
    let work = || async {
        tokio::select! {
            result = lead(&control, &warn) => result,
            result = keep_image_current(&control) => result,
        }
    };
    leader_loop::run(&control.cluster, "ingress", &warn, work).await
}

async fn lead(control: &Control, warn: &impl Fn(Vec<String>)) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    loop {
        let mut state = Arc::clone(&states.borrow_and_update());
        let error = step(control, &state).await.err();
        // A conflict with another change is harmless: the next step starts from its result.
        let error = error.filter(|_| !state.may_alter_proxy(&control.cluster.state()));
        let mut warnings = problems(&state);
        if let Some(error) = error {
            let text = format!("failed to update the proxy: {error}");
            if error.status().is_server_error() {
                return Err(ControlError::Unavailable(text));
            }
            // Repeating a rejected command on the same state would only fill the log.
            warnings.push(text);
        }
        warn(warnings.iter().map(|text| format!("ingress: {text}")).collect());
        states.wait_for(|next| replace(&mut state, Arc::clone(next)).may_alter_proxy(next)).await?;
    }
}

async fn keep_image_current(control: &Control) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    loop {
        states.wait_for(|state| image_advance(state).is_some()).await?;
        if let Err(error) = advance_image(control).await {
            tracing::debug!(%error, "the ingress proxy keeps its image");
        }
        tokio::time::sleep(ADVANCE_RETRY).await;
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
