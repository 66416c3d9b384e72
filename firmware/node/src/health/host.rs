//! Health warnings for a Linux host: its firewall, and a disabled memory controller.

use std::{collections::BTreeSet, future::pending};

use bramble_api_types::trace::Finding;
use bramble_cluster::{NetworkMap, PortConfig, PortProtocol};
use bramble_network::firewall::{Changes, Firewall, Traffic};
use bramble_planner::problems::Source;

use crate::{CurrentAgent, HealthWarnings};

/// Leaves room for other warnings when a large port range is blocked.
const WARNINGS_MAX: usize = 8;
const NO_MEMORY_CONTROLLER: &str = "memory limits are ignored because the kernel's memory \
    controller is disabled: add `cgroup_enable=memory` to the kernel command line \
    (/boot/firmware/cmdline.txt on Raspberry Pi OS) and reboot";

type Targets = Vec<(PortProtocol, u16)>;

/// Keeps these warnings and the exemption from dockerd's policy current.
pub async fn watch(agent: CurrentAgent, warnings: HealthWarnings) -> ! {
    if !bramble_containers::has_memory_controller() {
        warnings.add(Source::Cgroups, NO_MEMORY_CONTROLLER);
    }
    loop {
        let changes = Changes::listen().await;
        let mut firewall = Firewall::read().await;
        match firewall.reconcile(true).await {
            Ok(true) => firewall = Firewall::read().await,
            Ok(false) => {}
            Err(error) => firewall.errors.push(error.to_string()),
        }
        // `None` on a standalone node.
        let ports = agent.get().map(|agent| all_targets(&agent.network_map().borrow()));
        let mut blocks = firewall.blocks(ports.as_deref().unwrap_or_default());
        blocks.retain(|it| it.is_certain && (ports.is_some() || it.traffic != Traffic::Cluster));
        let texts = blocks.into_iter().map(|block| block.text).chain(firewall.errors);
        warnings.set(Source::Firewall, texts.take(WARNINGS_MAX).collect());
        tokio::select! {
            () = changes.wait() => {}
            () = ports_changed(&agent, ports) => {}
        }
    }
}

async fn ports_changed(agent: &CurrentAgent, known: Option<Targets>) {
    let mut maps = agent.wait().await.network_map();
    let is_closed = maps.wait_for(|map| Some(all_targets(map)) != known).await.is_err();
    if is_closed {
        pending::<()>().await;
    }
}

fn all_targets(map: &NetworkMap) -> Targets {
    targets(map.endpoints.values().flat_map(|endpoint| &endpoint.ports))
}

/// Filter rules see a packet after NAT, with the container's port.
fn targets<'a>(ports: impl Iterator<Item = &'a PortConfig>) -> Targets {
    ports.map(|port| (port.protocol, port.target)).collect::<BTreeSet<_>>().into_iter().collect()
}

/// What the firewall does with requests to a service that publishes `ports`.
pub(crate) async fn trace(ports: &[PortConfig]) -> Vec<(Finding, String)> {
    let firewall = Firewall::read().await;
    let blocks = firewall.blocks(&targets(ports.iter())).into_iter().filter_map(|block| {
        let is_on_path = match block.traffic {
            Traffic::Published(_) => !ports.is_empty(),
            Traffic::Containers | Traffic::Dns => ports.is_empty(),
            // The probes show whether tasks on other nodes are reachable.
            Traffic::Cluster => false,
        };
        match (is_on_path, block.is_certain) {
            (true, true) => Some((Finding::Broken, block.text)),
            (false, false) => None,
            _ => Some((Finding::Noted, block.text)),
        }
    });
    let notes = firewall.exemption().map(str::to_owned).into_iter().chain(firewall.errors);
    blocks.chain(notes.map(|text| (Finding::Noted, text))).collect()
}
