//! Refuses a service whose every task would be rejected or stay pending.
//!
//! These checks are not part of the state machine, which must replay older logs unchanged.

use bramble_cluster::{ClusterState, ServiceMode, ServiceSpec, template::Context};

/// Checks the templates, and the settings that a node converts for the runtime.
pub(super) fn check_container(spec: &ServiceSpec) -> Result<(), String> {
    let mut context = Context { labels: spec.labels.clone(), ..Context::default() };
    (context.service.1, context.node.1) = (spec.name.clone(), "node".to_owned());
    for (name, text) in spec.task.container.templates() {
        context.expand(text).map_err(|reason| format!("invalid template in {name}: {reason}"))?;
    }
    let mut container = spec.task.container.clone();
    container.hostname = context.expand(&container.hostname)?;
    bramble_workload::check_task(container, &spec.task)
}

/// Checks that a task can get each of its fixed addresses.
pub(super) fn check_fixed_addresses(
    state: &ClusterState,
    spec: &ServiceSpec,
) -> Result<(), String> {
    for ip in &spec.task.fixed_addresses {
        let refuse = |reason: &str| Err(format!("invalid fixed address {ip}: {reason}"));
        if !matches!(
            spec.mode,
            ServiceMode::Replicated { replicas: ..=1 }
                | ServiceMode::ReplicatedJob { concurrent: ..=1, .. }
        ) {
            return refuse("the service must have a single replica");
        }
        let mut networks = spec.task.networks.iter().filter_map(|it| state.network(&it.target));
        let Some((network, subnet)) = networks.find_map(|network| {
            let mut requested = network.spec.subnets.iter().map(|it| it.subnet);
            Some((
                network,
                network.subnet_of(*ip).or_else(|| requested.find(|it| it.contains(*ip)))?,
            ))
        }) else {
            return refuse("it is in no subnet of the service's networks");
        };
        let reserved =
            [subnet.address(0), network.gateway(subnet), subnet.address(subnet.size() - 1)];
        if reserved.contains(&Some(*ip)) {
            return refuse("it is the subnet's network, gateway or broadcast address");
        }
        let mut nodes = state.nodes().values().map(|node| &node.description);
        if let Some(node) = nodes.find(|node| node.addresses.iter().any(|it| it.ip() == *ip)) {
            return refuse(&format!("node {} has it", node.hostname));
        }
        // Addresses may move within a stack, whose deployment checks them together.
        let is_own = |other: &ServiceSpec| {
            other.name == spec.name || (other.stack().is_some() && other.stack() == spec.stack())
        };
        let holder = state.services().values().find(|it| {
            (!is_own(&it.spec) && it.spec.task.fixed_addresses.contains(ip))
                || it.endpoint.addresses.iter().any(|address| address.ip == *ip)
        });
        if let Some(holder) = holder {
            return refuse(&format!("service {} has it", holder.spec.name));
        }
    }
    Ok(())
}
