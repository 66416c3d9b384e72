//! The checks of a deployment that involve several objects.

use std::{collections::BTreeMap, net::IpAddr};

use bramble_cluster::{
    ClusterState, ContainerNetwork, DIRECTORY_LABEL, Feature, Kind, STACK_LABEL, SUBPATH_LABEL,
    ServiceMode, ServiceSpec, StackDeployment,
};
use bramble_planner::{backup::label_warnings, separations, unplaceable, volumes::handover};

use super::location::about;
use crate::{
    ControlError,
    services::data::{has_same_target, mounts, source_of},
};

/// Fails if a service could never start in the resulting state, and otherwise returns warnings.
pub(super) fn review(
    before: &ClusterState,
    after: &ClusterState,
    deployment: &StackDeployment,
) -> Result<Vec<String>, ControlError> {
    handover::check_orphans(before, deployment).map_err(ControlError::BadRequest)?;
    let stack = deployment.name.as_str();
    let (mut warnings, mut holders) = (Vec::new(), BTreeMap::new());
    for service in after.services_of(stack) {
        let (spec, name) = (&service.spec, &service.spec.name);
        for ip in &spec.task.fixed_addresses {
            if let Some(other) = holders.insert(ip, name) {
                let message = format!("services {other} and {name} have the same address {ip}");
                return Err(ControlError::BadRequest(message));
            }
        }
        if let Some(old) =
            before.service_by_name(name).filter(|_| !before.stacks().contains_key(stack))
        {
            check_subpaths(&old.spec, spec).map_err(ControlError::BadRequest)?;
        }
        let sidecar = check_sidecar(after, spec)
            .map_err(|reason| about(Kind::Service, name, &ControlError::BadRequest(reason)))?;
        // While a node is outdated, the stack is not stored and the order is not overridden.
        let order = handover::order_warning(
            if before.supports(Feature::Stacks) { after } else { before },
            spec,
        );
        let twin = handover::twin_warning(after, spec, |other| other.spec.stack() == Some(stack));
        let is_idle = spec.mode == ServiceMode::Replicated { replicas: 0 };
        let placement = unplaceable(after, &spec.task).filter(|_| !is_idle);
        let found = [sidecar, order, twin, placement]
            .into_iter()
            .flatten()
            .chain(label_warnings(after, service));
        warnings.extend(found.map(|warning| format!("{name}: {warning}")));
        for port in &spec.endpoint.ports {
            for ip in port.host_ips.iter().filter(|ip| !can_publish_on(after, **ip)) {
                warnings.push(format!(
                    "{name}: port {} is restricted to {ip}, which is not a node's cluster address",
                    port.published
                ));
            }
        }
    }
    let apart =
        separations(after, after.volumes().surveyed_at(), |it| it.spec.stack() == Some(stack));
    warnings.extend(apart.iter().map(|(name, text)| format!("{name}: it {text}")));
    // This must not depend on the submitted content, or a read-only client could guess a secret.
    let deployed = before.stacks().get(stack).map(|stack| stack.version);
    for object in before.secrets_and_configs().values() {
        let (spec, is_edited) = (&object.spec, deployed.is_some_and(|it| object.revision > it));
        if is_edited && spec.labels.get(STACK_LABEL).is_some_and(|it| it == stack) {
            warnings.push(format!(
                "{} {} was updated since the last deployment: the stack's content replaces it",
                spec.kind.kind(),
                spec.name
            ));
        }
    }
    Ok(warnings)
}

/// Earlier releases ignored `subpath`, so the service's files are at the root of the volume.
fn check_subpaths(old: &ServiceSpec, new: &ServiceSpec) -> Result<(), String> {
    for mount in mounts(new).filter(|mount| mount.label(DIRECTORY_LABEL).is_none()) {
        let (Some(subpath), volume) = (mount.label(SUBPATH_LABEL), source_of(mount)) else {
            continue;
        };
        let mut same =
            mounts(old).filter(|it| has_same_target(it, mount) && source_of(it) == volume);
        if same.any(|it| it.label(SUBPATH_LABEL).is_none()) {
            return Err(format!(
                "service {} has the whole volume {volume}, so subpath {subpath} would hide its \
                 files: remove `subpath`, or remove the service and move the files there",
                new.name
            ));
        }
    }
    Ok(())
}

fn check_sidecar(state: &ClusterState, spec: &ServiceSpec) -> Result<Option<String>, String> {
    let name = &spec.task.network_of;
    match state.network_owner(&spec.task).map(|owner| &owner.spec) {
        None if name.is_empty() => Ok(None),
        None => Ok(Some(format!("it stays pending until a service has the container name {name}"))),
        Some(owner) if owner.task.network() == ContainerNetwork::Host => {
            Err(format!("{name} has the host network: use `network_mode: host`"))
        }
        Some(owner) => match owner.mode {
            ServiceMode::Replicated { replicas: ..=1 } | ServiceMode::Global => Ok(None),
            _ => Err(format!("to share its network, {name} must be global or have one replica")),
        },
    }
}

fn can_publish_on(state: &ClusterState, ip: IpAddr) -> bool {
    let mut addresses = state.nodes().values().flat_map(|node| &node.description.addresses);
    (ip.is_ipv4() && ip.is_loopback())
        || state.cluster().is_some_and(|it| it.spec.floating_ip == Some(ip))
        || addresses.any(|address| address.ip() == ip)
}
