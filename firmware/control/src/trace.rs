//! Follows a request to a service from this node, and reports where it stops.
//!
//! The leader provides the expected [`Route`]. This node compares it with its network map and probes it.

mod builder;
mod route;

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use bramble_api_types::{escape_component, trace::Trace};
use bramble_cluster::{PortConfig, PublishMode};
use futures_util::{StreamExt, stream};

use self::builder::{Probe, TraceBuilder};
pub use self::route::Route;
use crate::{Control, ControlError, leader, peer::Call};

/// Long enough for a lost SYN, which is retransmitted after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Further tasks are reported as not probed.
const PROBES_MAX: usize = 128;
const CONCURRENT_PROBES: usize = 32;
/// A container that refuses a connection to this port is reachable.
const CLOSED_PORT: u16 = 1;

/// Traces requests to a service or a published port, from any node.
pub async fn trace(control: &Control, target: &str) -> Result<Trace, ControlError> {
    let call = Call::get(format!("/bramble/network/way?to={}", escape_component(target)));
    let local = async { Route::find(&control.cluster.state(), target) };
    let route = leader::run(control, call, local).await?;
    let probes = probes(&route, &control.cluster.node.to_string());
    let probed = stream::iter(probes)
        .map(|(probe, address)| async move { (probe, connect(control, address).await) });
    let probed: Vec<_> = probed.buffered(CONCURRENT_PROBES).collect().await;
    // The probes start on the node, so they bypass its forwarding rules.
    let firewall = match route.has_host_network {
        true => Vec::new(),
        false => control.node.firewall(&route.ports).await,
    };
    let hostname = control.node.facts().description.hostname;
    Ok(TraceBuilder::new(&hostname, &route, &control.node.network_map()).finish(&probed, firewall))
}

async fn connect(control: &Control, address: SocketAddr) -> io::Result<Duration> {
    let started = Instant::now();
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, control.node.connect(address)).await;
    connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
    Ok(started.elapsed())
}

/// Each task at each port, and the published ports on this node.
fn probes(route: &Route, node: &str) -> Vec<(Probe, SocketAddr)> {
    let mut probes = Vec::new();
    let ports: Vec<&PortConfig> = route.ports.iter().filter(|it| Route::can_probe(it)).collect();
    let serving = || route.tasks.iter().filter(|task| task.is_serving);
    for task in serving() {
        let Some(ip) = task.ip else { continue };
        let at = |port: u16, probed: Probe| (probed, SocketAddr::new(ip, port));
        probes.extend(ports.iter().map(|port| {
            at(port.target, Probe::Task { id: task.id.clone(), port: Some(port.target) })
        }));
        if ports.is_empty() {
            probes.push(at(CLOSED_PORT, Probe::Task { id: task.id.clone(), port: None }));
        }
    }
    probes.truncate(PROBES_MAX);
    // A host-mode port is closed on nodes without a task.
    let has_local_task = serving().any(|task| task.node == node);
    let open = ports.iter().filter(|port| port.mode == PublishMode::Ingress || has_local_task);
    if serving().next().is_some() && !route.has_host_network {
        probes.extend(open.map(|port| {
            let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port.published);
            (Probe::Published { published: port.published }, address)
        }));
    }
    probes
}
