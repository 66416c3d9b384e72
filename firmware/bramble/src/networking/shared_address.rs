//! The address that the boards share: what this board's settings say of it, and what is wrong with it.

use std::{convert::Infallible, net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bramble_control::{Control, swarm::offer_floating_ip};
use bramble_node::{CurrentAgent, HealthWarnings};
use tokio::time::sleep;
use tracing::{debug, info};

/// Who finds that the setting cannot be used.
const SETTING: &str = "address_shared";
/// Between two attempts to tell the cluster.
const TELL_AGAIN: Duration = Duration::from_secs(5);

/// Offers the address in this board's settings to a cluster that has none, and says what is wrong with the
/// one that it has.
///
/// # Errors
/// Only when the agent has ended.
pub(crate) async fn run(
    control: Arc<Control>,
    configured: Option<Ipv4Addr>,
    agent: CurrentAgent,
    problems: HealthWarnings,
) -> Result<Infallible> {
    tokio::select! {
        never = offer(control, configured, &problems) => match never {},
        ended = report(&agent, &problems) => ended,
    }
}

async fn offer(
    control: Arc<Control>,
    configured: Option<Ipv4Addr>,
    problems: &HealthWarnings,
) -> Infallible {
    let mut is_refused = false;
    while let Some(address) = configured {
        match offer_floating_ip(&control, address).await {
            Ok(shared) => {
                problems.set(SETTING, Vec::new());
                if shared != address.to_string() {
                    info!(
                        "the cluster's floating IP is {shared}, but this node's configuration \
                         specifies {address}"
                    );
                }
                break;
            }
            Err(error) if error.status().as_u16() == 400 => {
                // A cluster that has just been founded may not know yet where its boards are.
                if is_refused {
                    problems.set(SETTING, vec![format!("[network] address_shared: {error}")]);
                }
                is_refused = true;
            }
            Err(error) => debug!(%error, "the floating IP is not yet stored in the cluster"),
        }
        sleep(TELL_AGAIN).await;
    }
    std::future::pending().await
}

async fn report(agent: &CurrentAgent, problems: &HealthWarnings) -> Result<Infallible> {
    let mut problem = agent.wait().await.address_problem();
    loop {
        let text = problem.borrow_and_update().clone();
        problems.set("floating IP", text.into_iter().collect());
        problem.changed().await.context("the agent has stopped")?;
    }
}
