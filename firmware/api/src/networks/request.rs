//! What a person asks of a new network, understood.

use std::sync::Arc;

use axum::http::StatusCode;
use bramble_api_types::{
    json::InvalidField,
    network::{IpamConfig, NewNetwork, OVERLAY},
    words::parse_word,
};
use bramble_cluster::{
    Availability, ClusterState, ENCRYPTED_OPTION, NetworkDriver, NetworkSpec, Node, NodeState,
    SubnetSpec,
};
use serde_json::Value;

use crate::{body, error::ApiError, unsupported};

/// The options that networks of the home have.
const HOME_OPTIONS: [&str; 3] = ["parent", "macvlan_mode", "ipvlan_mode"];

/// A network that a person wants.
pub(super) struct Wanted {
    pub(super) spec: NetworkSpec,
    /// What the person should know.
    pub(super) warnings: Vec<String>,
    /// Whether it is for containers of one board alone: Docker's `bridge`.
    pub(super) is_for_one_board: bool,
}

/// Translates a request.
pub(super) fn translate(request: Value) -> Result<Wanted, ApiError> {
    let mut asked: NewNetwork = body::read(request.clone())?;
    check_supported(&asked)?;
    let mut warnings = Vec::new();
    let mut driver = NetworkDriver::Mesh;
    let is_for_one_board = match asked.driver.as_str() {
        OVERLAY => asked.scope == "local",
        "macvlan" | "ipvlan" => {
            driver = parse_word("Driver", &asked.driver)?;
            check_mode(&asked)?;
            false
        }
        "" | "default" | "bridge" => asked.scope != "swarm",
        name @ ("host" | "null" | "none") => {
            let message =
                format!("only one `{name}` network is allowed per node, and it is predefined");
            return Err(ApiError::Refused { status: StatusCode::FORBIDDEN, message });
        }
        other => {
            let message = format!(
                "unknown network driver `{other}`: expected bridge, `{OVERLAY}`, macvlan or ipvlan"
            );
            return Err(ApiError::Missing(message));
        }
    };
    let echo = serde_json::to_value(&asked).map_err(|error| ApiError::internal(&error))?;
    let unknown = unsupported::leftovers(&request, &echo);
    // Boards take its name alone for a yes.
    if asked.options.get(ENCRYPTED_OPTION).is_some_and(|value| value == "false") {
        asked.options.remove(ENCRYPTED_OPTION);
    }
    let is_known =
        |name: &str| name == ENCRYPTED_OPTION || (driver.is_home() && HOME_OPTIONS.contains(&name));
    let ignored = asked.options.keys().filter(|name| !is_known(name));
    let options = ignored.map(|name| format!("the option {name}"));
    warnings.extend(
        unknown
            .into_iter()
            .chain(options)
            .map(|what| format!("Bramble does not support {what}: it is ignored")),
    );
    let configs = asked.ipam.config.iter().enumerate();
    let subnets = configs.map(|(index, config)| subnet(&format!("IPAM.Config[{index}]"), config));
    let subnets: Vec<Option<SubnetSpec>> = subnets.collect::<Result<_, _>>()?;
    let subnets: Vec<SubnetSpec> = subnets.into_iter().flatten().collect();
    let has_ipv6_subnet = subnets.iter().any(|spec| !spec.subnet.is_ipv4());
    let spec = NetworkSpec {
        name: asked.name,
        labels: asked.labels,
        is_internal: asked.internal,
        is_attachable: asked.attachable,
        is_ingress: asked.ingress,
        has_ipv6: asked.enable_ipv6 == Some(true) || has_ipv6_subnet,
        options: asked.options,
        subnets,
        driver,
    };
    Ok(Wanted { spec, warnings, is_for_one_board })
}

/// Refuses the ways of macvlan and ipvlan that are not the usual one.
fn check_mode(asked: &NewNetwork) -> Result<(), ApiError> {
    for (option, usual) in [("macvlan_mode", "bridge"), ("ipvlan_mode", "l2")] {
        if let Some(mode) = asked.options.get(option).filter(|mode| *mode != usual) {
            let message = format!("{option} `{mode}` is not supported: use `{usual}`");
            return Err(ApiError::Unsupported(message));
        }
    }
    Ok(())
}

/// Refuses an encrypted network while a board that runs tasks could not be on it: its owner would take it
/// for one over all boards.
pub(super) fn check_boards(state: &ClusterState, spec: &NetworkSpec) -> Result<(), ApiError> {
    let mut nodes = state.nodes().values();
    let is_unfit = |node: &&Arc<Node>| {
        node.status.state == NodeState::Ready
            && node.spec.availability != Availability::Drain
            && node.description.tunnel_key.is_none()
    };
    match nodes.find(is_unfit).filter(|_| spec.is_encrypted()) {
        Some(node) => Err(ApiError::Unsupported(format!(
            "node {}'s kernel has no WireGuard, which encrypted network {} requires: drain the \
             node, or omit the `encrypted` option if you trust your LAN",
            node.description.hostname, spec.name
        ))),
        None => Ok(()),
    }
}

/// What Docker's networks can be and Bramble's can not yet, all of it. Whoever teaches them one of
/// these takes its line away.
fn check_supported(asked: &NewNetwork) -> Result<(), ApiError> {
    let has_free_addresses =
        asked.ipam.config.iter().any(|config| !config.auxiliary_addresses.is_empty());
    let has_other_addresses = !matches!(asked.ipam.driver.as_str(), "" | "default")
        || asked.ipam.options.as_ref().is_some_and(|options| !options.is_empty());
    let missing = [
        (
            asked.ingress && asked.enable_ipv6 == Some(true),
            "the ingress network does not support IPv6: attach the service to its own network \
             created with `--ipv6`",
        ),
        (asked.enable_ipv4 == Some(false), "networks without IPv4 addresses are not supported"),
        (
            has_free_addresses,
            "`--aux-address` is not supported: use `--ip-range` to limit the addresses that \
             containers get",
        ),
        (has_other_addresses, "only the `default` IPAM driver is supported, without options"),
        (
            asked.config_only || !asked.config_from.network.is_empty(),
            "configuration networks (`--config-only`, `--config-from`) are not supported",
        ),
    ];
    match missing.iter().find(|(is_asked_for, _)| *is_asked_for) {
        Some((_, message)) => Err(ApiError::Unsupported((*message).to_owned())),
        None => Ok(()),
    }
}

/// Reads a subnet; one that says nothing is none.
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
    Ok(Some(SubnetSpec {
        subnet,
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
