//! Spec validation. The API and the state machine share it, so their errors match.

mod attached_container;
mod container;
mod secret_or_config;
mod text;

use std::{collections::BTreeSet, net::IpAddr};

use crate::{
    ClusterSpec, EndpointSpec, Image, NetworkSpec, NodeDescription, NodeSpec, Placement, Rejection,
    ResourceLimits, RestartCondition, RestartPolicy, SCHEDULE_LABEL, Schedule, ServiceMode,
    ServiceSpec, SubnetSpec, TaskSpec, UpdateConfig, VOLUME_LABEL, format, limits,
};
pub use attached_container::attached_container;
pub use secret_or_config::secret_or_config_spec;
use text::{duration, labels, list, optional_duration, text};

/// The networks that exist on every node.
const BUILTIN_NETWORKS: [&str; 3] = ["bridge", "host", "none"];

/// The ports that nodes listen on, with their purposes. Publishing one would shadow it on every
/// node.
const RESERVED_PORTS: [(u16, &str); 4] = [
    (2_376, "the remote API"),
    (7_420, "cluster traffic"),
    (crate::DASHBOARD_PORT, "the HTTPS dashboard"),
    (7_500, "the built-in registry"),
];

/// Checks the spec of a service.
pub fn service_spec(spec: &ServiceSpec) -> Result<(), Rejection> {
    match spec.stack() {
        Some(_) => dotted_name(&spec.name)?,
        None => name("name", &spec.name)?,
    }
    labels("labels", &spec.labels)?;
    if !matches!(spec.labels.get(VOLUME_LABEL).map_or("keep", String::as_str), "keep" | "leave") {
        return Err(Rejection::invalid(VOLUME_LABEL, "must be keep or leave"));
    }
    if let ServiceMode::Replicated { replicas: slots }
    | ServiceMode::ReplicatedJob { completions: slots, .. } = spec.mode
        && slots > limits::REPLICAS
    {
        return Err(Rejection::over_limit("replicas", limits::REPLICAS as usize));
    }
    if spec.mode.is_job() && spec.task.restart.condition == RestartCondition::Any {
        let reason = "a job cannot restart completed tasks: use on-failure or none";
        return Err(Rejection::invalid("restart condition", reason));
    }
    if Schedule::of(&spec.labels)?.is_some() && !spec.mode.is_job() {
        return Err(Rejection::invalid(
            SCHEDULE_LABEL,
            "only jobs can have a schedule: use mode replicated-job or global-job",
        ));
    }
    task_spec(&spec.task)?;
    update_config("update", &spec.update)?;
    update_config("rollback", &spec.rollback)?;
    endpoint(&spec.endpoint)?;
    if spec.registry_login.len() > limits::LOGIN_BYTES {
        return Err(Rejection::over_limit(
            "registry credentials size in bytes",
            limits::LOGIN_BYTES,
        ));
    }
    let size = format::encode(spec).len();
    if size > limits::SPEC_BYTES {
        return Err(Rejection::over_limit("service spec size in bytes", limits::SPEC_BYTES));
    }
    Ok(())
}

/// Checks the spec of a node.
pub fn node_spec(spec: &NodeSpec) -> Result<(), Rejection> {
    text::max_length("name", &spec.name, limits::LABEL_BYTES)?;
    labels("node labels", &spec.labels)
}

/// Checks a node's description.
pub fn node_description(description: &NodeDescription) -> Result<(), Rejection> {
    let short = |field: &str, value: &str| text::max_length(field, value, 253);
    short("hostname", &description.hostname)?;
    short("platform", &description.platform.os)?;
    short("platform", &description.platform.architecture)?;
    short("engine version", &description.engine_version)?;
    labels("engine labels", &description.engine_labels)?;
    list("networks", description.networks.len(), limits::NODE_ADDRESSES)?;
    list("gateways", description.gateways.len(), limits::NODE_ADDRESSES)?;
    list("devices", description.devices.len(), limits::NODE_DEVICES)?;
    for device in &description.devices {
        list("device names", device.names.len(), limits::DEVICES)?;
        let usb = device.usb.iter().map(|usb| &usb.serial);
        let mut texts = device.names.iter().chain([&device.path]).chain(usb);
        texts.try_for_each(|it| text::max_length("device", it, limits::LABEL_BYTES))?;
    }
    list("addresses", description.addresses.len(), limits::NODE_ADDRESSES)
}

/// Checks the spec of the cluster.
pub fn cluster_spec(spec: &ClusterSpec) -> Result<(), Rejection> {
    list("rejected nodes", spec.rejected_nodes.len(), limits::REJECTED_NODES)?;
    if spec.task_history_limit > limits::TASK_HISTORY {
        return Err(Rejection::over_limit("task history", limits::TASK_HISTORY as usize));
    }
    list("address pools", spec.address_pools.len(), limits::NODE_ADDRESSES)?;
    if !matches!(spec.subnet_prefix, 0 | 16..=29) {
        return Err(Rejection::invalid(
            "subnet size",
            "the prefix length must be between 16 and 29",
        ));
    }
    for pool in &spec.address_pools {
        if !pool.is_ipv4() || pool.prefix() >= limits::INGRESS_PREFIX {
            let reason = format!("{pool} must be an IPv4 subnet of size /21 or larger");
            return Err(Rejection::invalid("address pool", reason));
        }
    }
    spec.floating_ip.map_or(Ok(()), floating_ip)
}

/// Checks that an address can be the floating IP.
fn floating_ip(ip: IpAddr) -> Result<(), Rejection> {
    let is_host_address = match ip {
        IpAddr::V4(ip) => {
            let is_special = ip.is_unspecified() || ip.is_loopback() || ip.is_link_local();
            !is_special && (1..224).contains(&ip.octets()[0])
        }
        IpAddr::V6(_) => false,
    };
    if is_host_address {
        return Ok(());
    }
    let reason = format!("{ip} is not a usable IPv4 host address");
    Err(Rejection::invalid("floating IP", reason))
}

/// Checks the spec of a network.
pub fn network_spec(spec: &NetworkSpec) -> Result<(), Rejection> {
    dotted_name(&spec.name)?;
    if BUILTIN_NETWORKS.contains(&spec.name.as_str()) {
        let reason = format!("{} is a predefined network", spec.name);
        return Err(Rejection::invalid("name", reason));
    }
    labels("labels", &spec.labels)?;
    labels("options", &spec.options)?;
    if spec.driver.is_lan() {
        lan_network(spec)?;
    }
    let invalid = |reason: String| Err(Rejection::invalid("subnet", reason));
    for (index, SubnetSpec { subnet, range, gateway, reserved }) in spec.subnets.iter().enumerate()
    {
        if spec.subnets[..index].iter().any(|it| it.subnet.is_ipv4() == subnet.is_ipv4()) {
            return invalid(format!(
                "cannot add {subnet}: a network has at most one IPv4 and one IPv6 subnet"
            ));
        }
        let is_usable = if subnet.is_ipv4() {
            (8..=29).contains(&subnet.prefix())
        } else {
            (32..=112).contains(&subnet.prefix())
        };
        if !is_usable {
            return invalid(format!("{subnet} is too large or too small for a network"));
        }
        if spec.is_ingress && subnet.is_ipv4() && subnet.prefix() > limits::INGRESS_PREFIX {
            return invalid(format!(
                "{subnet} is too small for the ingress network: use a /22 or larger"
            ));
        }
        if range.is_some_and(|range| !subnet.contains_subnet(range)) {
            return invalid(format!("the range is not in {subnet}"));
        }
        list("auxiliary addresses", reserved.len(), limits::LIST)?;
        if let Some(ip) = reserved.values().find(|ip| !subnet.contains(**ip)) {
            return invalid(format!("the auxiliary address {ip} is not in {subnet}"));
        }
        if gateway.is_some_and(|gateway| !subnet.contains(gateway)) {
            return invalid(format!("the gateway is not in {subnet}"));
        }
    }
    Ok(())
}

/// Checks the rules specific to macvlan and ipvlan networks.
fn lan_network(spec: &NetworkSpec) -> Result<(), Rejection> {
    if spec.is_ingress {
        let reason = "the ingress network must use the overlay driver";
        return Err(Rejection::invalid("driver", reason));
    }
    if !matches!(spec.subnets.as_slice(), [one] if one.subnet.is_ipv4()) {
        let reason =
            "macvlan and ipvlan networks need the IPv4 subnet of your LAN, such as 192.168.1.0/24";
        return Err(Rejection::invalid("subnet", reason));
    }
    Ok(())
}

/// Checks an image as a node reports it.
pub fn image(image: &Image) -> Result<(), Rejection> {
    list("image names", image.names.len(), limits::IMAGE_NAMES)?;
    image.names.iter().try_for_each(|name| text::max_length("image name", name, 512))
}

/// Checks a name that is used in host names: letters and digits, with `-` and `_` only in between.
pub fn name(field: &str, name: &str) -> Result<(), Rejection> {
    let invalid = |reason: &str| Err(Rejection::invalid(field, reason));
    if name.is_empty() {
        return invalid("must not be empty");
    }
    if name.len() > limits::NAME_BYTES {
        return Err(Rejection::over_limit(
            format!("characters in the {field}"),
            limits::NAME_BYTES,
        ));
    }
    let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let is_outer = |byte: Option<char>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric());
    if !name.bytes().all(is_inner)
        || !is_outer(name.chars().next())
        || !is_outer(name.chars().next_back())
    {
        return invalid(
            "must contain only letters, digits, - and _, and begin and end with a letter or digit",
        );
    }
    Ok(())
}

/// Compose also allows dots inside the names of a stack's objects.
fn dotted_name(dotted: &str) -> Result<(), Rejection> {
    name("name", &dotted.replace('.', "-"))
}

fn task_spec(task: &TaskSpec) -> Result<(), Rejection> {
    container::container_spec(&task.container)?;
    resources(&task.resources)?;
    restart(&task.restart)?;
    placement(&task.placement)?;
    list("networks", task.networks.len(), limits::LIST)?;
    list("fixed addresses", task.fixed_addresses.len(), limits::LIST)?;
    for network in &task.networks {
        text("network", &network.target)?;
        list("network aliases", network.aliases.len(), limits::LIST)?;
        network.aliases.iter().try_for_each(|alias| text("network alias", alias))?;
    }
    if let Some(driver) = &task.log_driver {
        text("log driver", &driver.name)?;
        labels("log options", &driver.options)?;
    }
    Ok(())
}

fn resources(resources: &ResourceLimits) -> Result<(), Rejection> {
    let memory = resources.limit_memory_bytes;
    if memory != 0 && memory < limits::MEMORY_BYTES_MIN {
        return Err(Rejection::invalid("memory limit", "must be at least 4 MiB"));
    }
    let cpus = resources.limit_nano_cpus;
    if cpus != 0 && cpus < limits::NANO_CPUS_MIN {
        return Err(Rejection::invalid("cpu limit", "must be at least 0.001"));
    }
    if memory != 0 && resources.reserved_memory_bytes > memory {
        return Err(Rejection::invalid("memory reservation", "must not exceed the memory limit"));
    }
    if cpus != 0 && resources.reserved_nano_cpus > cpus {
        return Err(Rejection::invalid("cpu reservation", "must not exceed the cpu limit"));
    }
    Ok(())
}

fn restart(policy: &RestartPolicy) -> Result<(), Rejection> {
    optional_duration("restart delay", policy.delay)?;
    optional_duration("restart window", policy.window)
}

fn placement(placement: &Placement) -> Result<(), Rejection> {
    list("constraints", placement.constraints.len(), limits::LIST)?;
    list("placement preferences", placement.preferences.len(), limits::LIST)?;
    list("platforms", placement.platforms.len(), limits::LIST)?;
    for constraint in &placement.constraints {
        if !is_constrainable(&constraint.attribute) {
            let reason = format!("unknown attribute {}", constraint.attribute);
            return Err(Rejection::invalid("constraint", reason));
        }
        text("constraint", &constraint.attribute)?;
        text("constraint", &constraint.value)?;
    }
    for preference in &placement.preferences {
        text("placement preference", &preference.attribute)?;
    }
    for platform in &placement.platforms {
        text("platform", &platform.os)?;
        text("platform", &platform.architecture)?;
    }
    Ok(())
}

/// Names a value that format 2 can decode but rejects. Its state would diverge if that were proposed.
pub fn newer_value(spec: &ServiceSpec) -> Option<&'static str> {
    let spreads = &spec.task.placement.preferences;
    if spec.name.contains('.') {
        Some("dots in service names")
    } else if spreads.iter().any(|spread| !is_label(&spread.attribute)) {
        Some("spread descriptors other than labels")
    } else {
        Schedule::has_named_zone(&spec.labels).then_some("IANA time zones")
    }
}

fn is_constrainable(attribute: &str) -> bool {
    matches!(
        attribute,
        "node.id" | "node.hostname" | "node.role" | "node.platform.os" | "node.platform.arch"
    ) || is_label(attribute)
}

fn is_label(attribute: &str) -> bool {
    ["node.labels.", "engine.labels."]
        .iter()
        .any(|prefix| attribute.strip_prefix(prefix).is_some_and(|name| !name.is_empty()))
}

fn update_config(field: &str, config: &UpdateConfig) -> Result<(), Rejection> {
    duration(&format!("{field} delay"), config.delay)?;
    duration(&format!("{field} monitor"), config.monitor)?;
    if config.max_failure_millionths > 1_000_000 {
        return Err(Rejection::invalid(
            format!("{field} max failure ratio"),
            "must be between 0 and 1",
        ));
    }
    Ok(())
}

fn endpoint(endpoint: &EndpointSpec) -> Result<(), Rejection> {
    list("ports", endpoint.ports.len(), limits::LIST)?;
    let mut published = BTreeSet::new();
    for port in &endpoint.ports {
        text("port name", &port.name)?;
        if port.target == 0 {
            return Err(Rejection::invalid("target port", "must be between 1 and 65535"));
        }
        if let Some((reserved, purpose)) =
            RESERVED_PORTS.iter().find(|(reserved, _)| *reserved == port.published)
        {
            let reason = format!("port {reserved} is reserved for {purpose}: choose another port");
            return Err(Rejection::invalid("published port", reason));
        }
        if port.published != 0 && !published.insert((port.published, port.protocol)) {
            let reason = format!("{}/{} is published twice", port.published, port.protocol);
            return Err(Rejection::invalid("published port", reason));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
