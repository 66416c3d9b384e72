//! The floating IP: the address in this node's configuration, and health warnings about it.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use bramble_control::{Control, swarm::offer_floating_ip};
use bramble_planner::problems::Source;
use tokio::time::sleep;
use tracing::{debug, info};

use crate::{CurrentAgent, HealthWarnings, Stopped};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Offers `address` to a cluster that has no floating IP.
pub async fn offer(control: Arc<Control>, address: Ipv4Addr, warnings: HealthWarnings) -> ! {
    let mut is_refused = false;
    loop {
        match offer_floating_ip(&control, address).await {
            Ok(floating_ip) => {
                warnings.set(Source::FloatingIpSetting, Vec::new());
                if floating_ip != address.to_string() {
                    info!(
                        "the cluster's floating IP is {floating_ip}, but this node's configuration \
                         specifies {address}"
                    );
                }
                break;
            }
            Err(error) if error.status().as_u16() == 400 => {
                // A new cluster may not know its nodes' subnets yet.
                if is_refused {
                    warnings.set(
                        Source::FloatingIpSetting,
                        vec![format!("[network] address_shared: {error}")],
                    );
                }
                is_refused = true;
            }
            Err(error) => debug!(%error, "the floating IP is not yet stored in the cluster"),
        }
        sleep(RETRY_INTERVAL).await;
    }
    std::future::pending().await
}

/// Raises a warning while this node cannot hold the cluster's floating IP.
///
/// # Errors
/// If the agent stops.
pub async fn watch(agent: CurrentAgent, warnings: HealthWarnings) -> Result<!, Stopped> {
    let mut fault = agent.wait().await.address_problem();
    loop {
        let text = fault.borrow_and_update().clone();
        warnings.set(Source::FloatingIp, text.into_iter().collect());
        fault.changed().await.map_err(|_| Stopped("the agent"))?;
    }
}
