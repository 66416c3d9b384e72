//! Converts and checks a request for a new network.

use std::sync::Arc;

use bramble_api_types::{
    enum_names::parse_enum,
    json::InvalidField,
    network::{IpamConfig, NewNetwork, OVERLAY},
    submitted::Submitted,
};
use bramble_cluster::{
    Availability, ClusterState, ENCRYPTED_OPTION, NetworkDriver, NetworkSpec, Node, NodeState,
    SubnetSpec,
};
use hyper::StatusCode;

use crate::ControlError;

/// The options of macvlan and ipvlan networks.
const LAN_OPTIONS: [&str; 3] = ["parent", "macvlan_mode", "ipvlan_mode"];

/// A checked request.
pub(crate) struct NetworkRequest {
    pub spec: NetworkSpec,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    /// Whether it is local to one node, like Docker's `bridge`.
    pub is_local: bool,
}

/// Translates a request.
pub(crate) fn translate(request: Submitted<NewNetwork>) -> Result<NetworkRequest, ControlError> {
    let unknown = request.dropped_fields(&request.value);
    let mut request = request.value;
    check_supported(&request)?;
    let mut warnings = Vec::new();
    let mut driver = NetworkDriver::Mesh;
    let is_local = match request.driver.as_str() {
        OVERLAY => request.scope == "local",
        "macvlan" | "ipvlan" => {
            driver = parse_enum("Driver", &request.driver)?;
            check_mode(&request)?;
            false
        }
        "" | "default" | "bridge" => request.scope != "swarm",
        name @ ("host" | "null" | "none") => {
            let message =
                format!("only one `{name}` network is allowed per node, and it is predefined");
            return Err(ControlError::Refused { status: StatusCode::FORBIDDEN, message });
        }
        other => {
            let message = format!(
                "unknown network driver `{other}`: expected bridge, `{OVERLAY}`, macvlan or ipvlan"
            );
            return Err(ControlError::Missing(message));
        }
    };
    // Nodes treat any value of this option as true.
    if request.options.get(ENCRYPTED_OPTION).is_some_and(|value| value == "false") {
        request.options.remove(ENCRYPTED_OPTION);
    }
    let is_known =
        |name: &str| name == ENCRYPTED_OPTION || (driver.is_lan() && LAN_OPTIONS.contains(&name));
    let ignored = request.options.keys().filter(|name| !is_known(name));
    let options = ignored.map(|name| format!("the option {name}"));
    warnings.extend(
        unknown
            .into_iter()
            .chain(options)
            .map(|setting| format!("Bramble does not support {setting}: it is ignored")),
    );
    let configs = request.ipam.config.iter().enumerate();
    let subnets = configs.map(|(index, config)| subnet(&format!("IPAM.Config[{index}]"), config));
    let subnets: Vec<Option<SubnetSpec>> = subnets.collect::<Result<_, _>>()?;
    let subnets: Vec<SubnetSpec> = subnets.into_iter().flatten().collect();
    let has_ipv6_subnet = subnets.iter().any(|spec| !spec.subnet.is_ipv4());
    let spec = NetworkSpec {
        name: request.name,
        labels: request.labels,
        is_internal: request.internal,
        is_attachable: request.attachable,
        is_ingress: request.ingress,
        has_ipv6: request.enable_ipv6 == Some(true) || has_ipv6_subnet,
        options: request.options,
        subnets,
        driver,
    };
    Ok(NetworkRequest { spec, warnings, is_local })
}

/// Refuses macvlan and ipvlan modes other than the default.
fn check_mode(request: &NewNetwork) -> Result<(), ControlError> {
    for (option, default) in [("macvlan_mode", "bridge"), ("ipvlan_mode", "l2")] {
        if let Some(mode) = request.options.get(option).filter(|mode| *mode != default) {
            let message = format!("{option} `{mode}` is not supported: use `{default}`");
            return Err(ControlError::Unsupported(message));
        }
    }
    Ok(())
}

/// Refuses an encrypted network while a node that accepts tasks cannot join it.
pub(crate) fn check_nodes(state: &ClusterState, spec: &NetworkSpec) -> Result<(), ControlError> {
    let mut nodes = state.nodes().values();
    let lacks_wireguard = |node: &&Arc<Node>| {
        node.status.state == NodeState::Ready
            && node.spec.availability != Availability::Drain
            && node.description.tunnel_key.is_none()
    };
    match nodes.find(lacks_wireguard).filter(|_| spec.is_encrypted()) {
        Some(node) => Err(ControlError::Unsupported(format!(
            "node {}'s kernel has no WireGuard, which encrypted network {} requires: drain the \
             node, or omit the `encrypted` option if you trust your LAN",
            node.description.hostname, spec.name
        ))),
        None => Ok(()),
    }
}

/// Refuses the network features that Bramble lacks.
fn check_supported(request: &NewNetwork) -> Result<(), ControlError> {
    let has_other_addresses = !matches!(request.ipam.driver.as_str(), "" | "default")
        || request.ipam.options.as_ref().is_some_and(|options| !options.is_empty());
    let missing = [
        (
            request.ingress && request.enable_ipv6 == Some(true),
            "the ingress network does not support IPv6: attach the service to its own network \
             created with `--ipv6`",
        ),
        (request.enable_ipv4 == Some(false), "networks without IPv4 addresses are not supported"),
        (has_other_addresses, "only the `default` IPAM driver is supported, without options"),
        (
            request.config_only || !request.config_from.network.is_empty(),
            "configuration networks (`--config-only`, `--config-from`) are not supported",
        ),
    ];
    match missing.iter().find(|(is_requested, _)| *is_requested) {
        Some((_, message)) => Err(ControlError::Unsupported((*message).to_owned())),
        None => Ok(()),
    }
}

/// Parses a subnet; an empty entry is `None`.
fn subnet(field: &str, config: &IpamConfig) -> Result<Option<SubnetSpec>, InvalidField> {
    let at = |name: &str| format!("{field}.{name}");
    if config.subnet.is_empty() {
        return match config.ip_range.is_empty() && config.gateway.is_empty() {
            true => Ok(None),
            false => {
                Err(InvalidField::new(at("Subnet"), "an IP range or a gateway requires a subnet"))
            }
        };
    }
    let subnet = config.subnet.parse().map_err(|error| InvalidField::new(at("Subnet"), error))?;
    let range = (!config.ip_range.is_empty()).then(|| config.ip_range.parse()).transpose();
    let gateway = (!config.gateway.is_empty()).then(|| config.gateway.parse()).transpose();
    let reserved = config.auxiliary_addresses.iter().map(|(name, ip)| {
        let invalid =
            |_| InvalidField::new(at("AuxiliaryAddresses"), format!("`{ip}` is not an IP address"));
        Ok((name.clone(), ip.parse().map_err(invalid)?))
    });
    Ok(Some(SubnetSpec {
        subnet,
        reserved: reserved.collect::<Result<_, InvalidField>>()?,
        range: range.map_err(|error| InvalidField::new(at("IPRange"), error))?,
        gateway: gateway.map_err(|_| {
            let reason = format!(
                "`{}` is not an IP address: expected a value such as 10.0.1.1",
                config.gateway
            );
            InvalidField::new(at("Gateway"), reason)
        })?,
    }))
}
