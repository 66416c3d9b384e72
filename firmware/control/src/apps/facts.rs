//! Collects the cluster state that a conversion needs.

use bramble_api_types::partial::Partial;
use bramble_catalog::{Entry, Facts};
use bramble_cluster::{ClusterState, ContainerNetwork, DeviceSource, settings::TIME_ZONE};
use serde_json::Value;

use crate::{Control, ControlError, peer, random::random};

/// The ports and host names of `stack` itself count as free.
pub(super) async fn gather(
    control: &Control,
    entry: &Entry,
    stack: &str,
) -> Result<Facts, ControlError> {
    let mut facts = Facts { seed: random()?, ..Facts::default() };
    let published = container_ports(control).await;
    facts.ports.extend(published.value);
    facts.unanswered = published.unanswered;
    let state = control.cluster.state();
    let ingress = match state.is_ingress_enabled() {
        true => state.ingress_settings().clone(),
        false => state.initial_ingress_settings(),
    };
    facts.http_port = ingress.http_port;
    facts.ports.extend([ingress.http_port, ingress.https_port]);
    facts.shared_folders = state.shared_folders().map(|shared| shared.name.to_owned()).collect();
    facts.time_zone = time_zone(&state);
    for service in state.services().values().filter(|it| it.spec.stack() != Some(stack)) {
        let ports = service.spec.endpoint.ports.iter().chain(&service.endpoint.ports);
        facts.ports.extend(ports.map(|port| port.published));
        let routes = service.spec.routes(service.id).unwrap_or_default();
        if service.spec.task.network() != ContainerNetwork::Own {
            facts.ports.extend(routes.iter().map(|route| route.port));
        }
        facts.hosts.extend(routes.into_iter().map(|route| route.host));
    }
    for node in state.task_nodes().filter(|node| !node.has_left).map(|node| &node.description) {
        let mut devices = entry.devices();
        devices.retain(|path| DeviceSource::Path(path.clone()).is_present_in(&node.devices));
        facts.devices.push(devices);
        facts.hosts.insert(format!("{}.local", node.hostname.to_ascii_lowercase()));
        facts.memory_bytes = facts.memory_bytes.max(node.resources.memory_bytes);
    }
    Ok(facts)
}

/// The cluster's time zone; empty if none is set.
pub(super) fn time_zone(state: &ClusterState) -> String {
    state.settings().get(TIME_ZONE).unwrap_or_default().to_owned()
}

/// The ports that standalone containers publish, which only their nodes know.
async fn container_ports(control: &Control) -> Partial<Vec<u16>> {
    let mut ports = Vec::new();
    let others = peer::ask_others::<Vec<Value>>(control, "/containers/json").await;
    let unanswered = peer::unanswered(&others);
    // A node that is down must not prevent an installation, and a port conflict loses no data.
    for container in others.into_iter().filter_map(|answer| answer.result.ok()).flatten() {
        if container["Labels"]["com.docker.swarm.task.id"].is_null() {
            let listed = container["Ports"].as_array().into_iter().flatten();
            ports.extend(listed.filter_map(|it| u16::try_from(it["PublicPort"].as_u64()?).ok()));
        }
    }
    for container in control.engine.list() {
        let attached = control.engine.networks().container(container.state.run);
        ports.extend(attached.unwrap_or_default().ports.iter().map(|port| port.port));
    }
    Partial { value: ports, unanswered }
}
