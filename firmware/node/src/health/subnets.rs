//! Health warnings for cluster networks that overlap this node's subnets, routes or resolvers.

use std::time::Duration;

use bramble_cluster::{MappedNetwork, Subnet};
use bramble_peering::Peering;
use bramble_planner::problems::Source;

use crate::{CurrentAgent, HealthWarnings};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// A large LAN can overlap every network, which must not crowd out other warnings.
const WARNINGS_MAX: usize = 4;

/// Keeps these warnings current.
pub async fn watch(agent: CurrentAgent, peering: Peering, warnings: HealthWarnings) -> ! {
    let maps = agent.wait().await.network_map();
    loop {
        let local = peering.description().networks;
        let mut networks = Vec::from_iter(maps.borrow().networks.values().cloned());
        networks.sort_by_key(|network| !network.is_ingress);
        let clashes = networks.into_iter().filter_map(|network| clash(&network, &local));
        warnings.set(Source::Subnets, clashes.take(WARNINGS_MAX).collect());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn clash(network: &MappedNetwork, local: &[Subnet]) -> Option<String> {
    if network.driver.is_lan() {
        return None;
    }
    let (subnet, other) = network
        .subnets
        .iter()
        .find_map(|subnet| Some((subnet, local.iter().find(|it| it.overlaps(*subnet))?)))?;
    let name = &network.name;
    let remedy = if network.is_ingress {
        format!(
            "drain all nodes, run `docker network create -d overlay --ingress {name}`, then activate them"
        )
    } else {
        "remove the network or its stack and create it again, without a fixed subnet".to_owned()
    };
    Some(format!(
        "network {name} ({subnet}) overlaps {other}, which this node needs to reach: {remedy}"
    ))
}

#[cfg(test)]
mod tests {
    use bramble_cluster::NetworkDriver;

    use super::*;

    #[test]
    fn only_an_overlapping_overlay_network_clashes() {
        let warning = |driver, local: &str| {
            let network = MappedNetwork {
                name: "app".to_owned(),
                subnets: vec!["10.1.0.0/24".parse().unwrap()],
                is_ingress: false,
                is_encrypted: false,
                driver,
            };
            clash(&network, &[local.parse().unwrap()])
        };
        for local in ["10.0.0.0/8", "10.1.0.53/32"] {
            let text = warning(NetworkDriver::Mesh, local).unwrap();
            assert!(text.starts_with(&format!("network app (10.1.0.0/24) overlaps {local}")));
        }
        assert_eq!(warning(NetworkDriver::Mesh, "10.1.1.0/24"), None);
        assert_eq!(warning(NetworkDriver::Macvlan, "10.1.0.0/24"), None);
    }
}
