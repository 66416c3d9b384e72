//! The networks of standalone containers in Docker's format.

use std::{collections::BTreeMap, net::IpAddr};

use bramble_api_types::builtin;
use bramble_engine::{Container, Networks};
use serde_json::{Value, json};

/// A container's endpoints, by network name.
pub(super) fn networks(networks: &Networks, container: &Container) -> BTreeMap<String, Value> {
    if let Some(builtin) = builtin::find(&container.host.network_mode)
        && matches!(builtin.name, "host" | "none")
    {
        let endpoint = json!({ "NetworkID": builtin.id, "IPAddress": "", "Aliases": null });
        return BTreeMap::from([(builtin.name.to_owned(), endpoint)]);
    }
    let linked = networks.container(container.state.run).unwrap_or_default();
    let mac_address =
        linked.hardware().map(|bytes| bytes.map(|byte| format!("{byte:02x}")).join(":"));
    let mac_address = mac_address.unwrap_or_default();
    let endpoints = container.endpoints.iter().map(|(key, requested)| {
        let network = networks.find(key);
        let shared = if network.is_none() { networks.shared(key) } else { None };
        let name = shared.as_ref().map(|(_, network)| network.name.clone());
        let id = network.as_ref().map(|it| it.id).or_else(|| shared.map(|(id, _)| id));
        let endpoint = |is_ipv4: bool| {
            let mut endpoints =
                linked.attachments.iter().filter(|endpoint| endpoint.ip.is_ipv4() == is_ipv4);
            endpoints.find(|endpoint| Some(endpoint.network) == id)
        };
        let ip =
            |is_ipv4| endpoint(is_ipv4).map(|endpoint| endpoint.ip.to_string()).unwrap_or_default();
        let prefix = |is_ipv4| endpoint(is_ipv4).map_or(0, |endpoint| endpoint.subnet.prefix());
        let gateway = |is_ipv4| {
            let gateway = endpoint(is_ipv4).and_then(|it| network.as_ref()?.gateway(it.subnet));
            gateway.map(|ip| ip.to_string()).unwrap_or_default()
        };
        let own = id.and_then(|id| linked.own_networks.get(&id)).filter(|own| !own.is_nameless);
        let is_attached = endpoint(true).or_else(|| endpoint(false)).is_some();
        let attached = linked.attached_container.iter().flat_map(|attached| &attached.attachments);
        let mut names = attached
            .filter(|endpoint| Some(endpoint.network) == id)
            .map(|endpoint| &endpoint.names);
        let names = own.map(|own| &own.names).or_else(|| names.next_back());
        let links = (!requested.links.is_empty()).then_some(&requested.links);
        let json = json!({
            "IPAMConfig": requested.ipam_config,
            "Links": links,
            "Aliases": (!requested.aliases.is_empty()).then_some(&requested.aliases),
            "MacAddress": if is_attached { mac_address.as_str() } else { &requested.mac_address },
            "DriverOpts": requested.driver_opts,
            "GwPriority": requested.gw_priority,
            "NetworkID": id.map(|id| id.to_string()).unwrap_or_default(),
            "EndpointID": if is_attached { container.id.to_string() } else { String::new() },
            "Gateway": gateway(true),
            "IPAddress": ip(true),
            "IPPrefixLen": prefix(true),
            "IPv6Gateway": gateway(false),
            "GlobalIPv6Address": ip(false),
            "GlobalIPv6PrefixLen": prefix(false),
            "DNSNames": names,
        });
        (network.map(|it| it.spec.name).or(name).unwrap_or_else(|| key.clone()), json)
    });
    endpoints.collect()
}

/// A container's published and exposed ports.
pub(super) fn ports(networks: &Networks, container: &Container) -> Vec<Value> {
    if !container.is_running() {
        return Vec::new();
    }
    let mut ports = Vec::new();
    for (port, bindings) in port_bindings(networks, container) {
        let (number, protocol) = port.split_once('/').unwrap_or((&port, "tcp"));
        let Ok(number) = number.parse::<u16>() else { continue };
        if bindings.is_empty() {
            ports.push(json!({ "PrivatePort": number, "Type": protocol }));
        }
        ports.extend(bindings.iter().map(|(ip, port)| {
            json!({ "IP": ip, "PrivatePort": number, "PublicPort": port, "Type": protocol })
        }));
    }
    ports
}

/// Maps a running container's ports (`80/tcp`) to their host bindings.
fn port_bindings(
    networks: &Networks,
    container: &Container,
) -> BTreeMap<String, Vec<(IpAddr, u16)>> {
    let exposed = container.config.exposed_ports.iter();
    let mut all: BTreeMap<_, _> = exposed.map(|port| (port.clone(), Vec::new())).collect();
    let linked = networks.container(container.state.run).unwrap_or_default();
    for port in linked.ports {
        let key = format!("{}/{}", port.target.1, port.protocol);
        all.entry(key).or_default().push((port.ip, port.port));
    }
    all
}

/// `NetworkSettings` of `docker inspect`.
pub(super) fn settings(all: &Networks, container: &Container) -> Value {
    let networks = networks(all, container);
    let bridge = networks.get("bridge").cloned().unwrap_or_default();
    let text = |name: &str| bridge[name].as_str().unwrap_or_default().to_owned();
    let ports: BTreeMap<String, Value> = match container.is_running() {
        true => port_bindings(all, container)
            .into_iter()
            .map(|(port, bindings)| {
                let bindings = bindings
                    .iter()
                    .map(|(ip, port)| json!({ "HostIp": ip, "HostPort": port.to_string() }));
                let bindings: Vec<Value> = bindings.collect();
                (port, if bindings.is_empty() { Value::Null } else { bindings.into() })
            })
            .collect(),
        false => BTreeMap::new(),
    };
    json!({
        "Bridge": "",
        "SandboxID": "",
        "SandboxKey": "",
        "Ports": ports,
        "HairpinMode": false,
        "LinkLocalIPv6Address": "",
        "LinkLocalIPv6PrefixLen": 0,
        "SecondaryIPAddresses": null,
        "SecondaryIPv6Addresses": null,
        "EndpointID": text("EndpointID"),
        "Gateway": text("Gateway"),
        "GlobalIPv6Address": text("GlobalIPv6Address"),
        "GlobalIPv6PrefixLen": bridge["GlobalIPv6PrefixLen"].as_u64().unwrap_or(0),
        "IPAddress": text("IPAddress"),
        "IPPrefixLen": bridge["IPPrefixLen"].as_u64().unwrap_or(0),
        "IPv6Gateway": text("IPv6Gateway"),
        "MacAddress": text("MacAddress"),
        "Networks": networks,
    })
}
