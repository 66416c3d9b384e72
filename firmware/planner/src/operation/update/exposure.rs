//! The ways in which writes reach a stack although it is closed to clients.

use bramble_cluster::{ClusterState, ContainerNetwork, Service};

/// Images that accept clients over an outbound connection, which stays open.
const TUNNELS: [&str; 7] =
    ["cloudflared", "frpc", "netbird", "newt", "ngrok", "tailscale", "syncthing"];

/// Why clients can write to a service during a trial.
pub(super) fn of(state: &ClusterState, service: &Service) -> Option<String> {
    let task = &service.spec.task;
    let (container, mut networks) =
        (&task.container, task.networks.iter().filter_map(|used| state.network(&used.target)));
    let repository = container.image.name.rsplit('/').next().unwrap_or_default();
    let is_device = |target: &str| {
        target.starts_with("/dev/")
            && !["/dev/dri", "/dev/shm"].iter().any(|inert| target.starts_with(inert))
    };
    let mut targets = container
        .privileges
        .devices
        .iter()
        .map(|device| &device.target)
        .chain(container.mounts.iter().map(|mount| &mount.target));
    let reason = if task.network() == ContainerNetwork::Host {
        "uses the host's network"
    } else if networks.any(|network| network.spec.driver.is_lan()) {
        "has its own address on the LAN"
    } else if state
        .network_owner(task)
        .is_some_and(|owner| owner.spec.stack() != service.spec.stack())
    {
        "uses the network of another stack's service"
    } else if state.services().values().any(|other| {
        other.spec.stack() != service.spec.stack()
            && state.network_owner(&other.spec.task).is_some_and(|owner| owner.id == service.id)
    }) {
        "shares its network with another stack's service"
    } else if container.privileges.is_privileged
        || targets.any(|target| target.is_empty() || is_device(target))
    {
        "can receive data from a device"
    } else if repository.split([':', '@', '-']).any(|word| TUNNELS.contains(&word))
        || container
            .capabilities_added
            .iter()
            .any(|name| name.ends_with("NET_ADMIN") || name == "ALL")
    {
        "can accept clients through its own outbound connections"
    } else {
        return None;
    };
    Some(format!("{} {reason}, so clients cannot be kept out", service.spec.name))
}
