//! Parses Docker's network and port settings.

use std::{collections::BTreeMap, net::IpAddr};

use bramble_cluster::PortProtocol;
use bramble_network::is_assignable_link_local;
use bramble_workload::{Config, HostConfig, PortBinding};

use super::BRIDGE;
use crate::endpoint::Endpoint;

/// An invalid network setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what}: {text:?}")]
pub struct InvalidNetworkRequest {
    what: &'static str,
    text: String,
}

/// A container's parsed network settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NetworkRequest {
    /// The networks to join.
    pub(super) endpoints: Vec<EndpointRequest>,
    /// The ports to publish.
    pub(super) ports: Vec<PortRequest>,
    /// The requested MAC address. A container has one interface for all its networks.
    pub(super) mac_address: Option<[u8; 6]>,
}

/// A requested endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct EndpointRequest {
    /// The network's name or ID.
    pub(super) network: String,
    /// Additional DNS names on this network.
    pub(super) aliases: Vec<String>,
    /// The requested addresses, at most one per family.
    pub(super) ips: Vec<IpAddr>,
    /// Additional link-local addresses.
    pub(super) link_local_ips: Vec<IpAddr>,
    /// Links, as pairs of alias and container name.
    pub(super) links: Vec<(String, String)>,
    /// The network with the highest priority provides the default route.
    pub(super) gateway_priority: i64,
}

/// A port to publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PortRequest {
    /// The container's port.
    pub(super) target: u16,
    /// The protocol.
    pub(super) protocol: PortProtocol,
    /// The host address; `None` means all.
    pub(super) ip: Option<IpAddr>,
    /// The inclusive range of acceptable host ports; 0 means any.
    pub(super) ports: (u16, u16),
}

/// A new container's endpoints: the explicit ones, and the one that its network mode implies.
pub(crate) fn initial_endpoints(
    host: &HostConfig,
    mut endpoints: BTreeMap<String, Endpoint>,
) -> BTreeMap<String, Endpoint> {
    let mode = match host.network_mode.as_str() {
        "" | "default" => BRIDGE,
        "host" | "none" => return BTreeMap::new(),
        mode if mode.starts_with("container:") => return BTreeMap::new(),
        mode => mode,
    };
    if let Some(endpoint) = endpoints.remove("default") {
        endpoints.insert(BRIDGE.to_owned(), endpoint);
    }
    endpoints.entry(mode.to_owned()).or_default().links.extend(host.links.iter().cloned());
    endpoints
}

impl NetworkRequest {
    /// Parses the settings.
    ///
    /// # Errors
    /// If one of them is invalid.
    pub(crate) fn read(
        config: &Config,
        host: &HostConfig,
        endpoints: &BTreeMap<String, Endpoint>,
    ) -> Result<Self, InvalidNetworkRequest> {
        let requests =
            endpoints.iter().map(|(network, endpoint)| parse_endpoint(network, endpoint));
        let mut ports = Vec::new();
        for (port, bindings) in &host.port_bindings {
            let (target, protocol) = target(port)?;
            // An empty list means any host port.
            let any = [PortBinding::default()];
            for binding in if bindings.is_empty() { &any[..] } else { bindings } {
                ports.push(PortRequest { target, protocol, ..parse_binding(binding)? });
            }
        }
        if host.publish_all_ports {
            for port in &config.exposed_ports {
                let (target, protocol) = target(port)?;
                let is_same = |it: &PortRequest| (it.target, it.protocol) == (target, protocol);
                if !ports.iter().any(is_same) {
                    ports.push(PortRequest { target, protocol, ip: None, ports: (0, 0) });
                }
            }
        }
        let mut requested =
            endpoints.values().map(|it| &it.mac_address).chain([&config.mac_address]);
        let mac_address = requested.find(|text| !text.is_empty());
        let mac_address = mac_address.map(|text| parse_mac_address(text)).transpose()?;
        Ok(Self { endpoints: requests.collect::<Result<_, _>>()?, ports, mac_address })
    }
}

const PORT: &str = "port specification";

fn invalid(what: &'static str, text: &str) -> InvalidNetworkRequest {
    InvalidNetworkRequest { what, text: text.to_owned() }
}

fn parse_endpoint(
    network: &str,
    endpoint: &Endpoint,
) -> Result<EndpointRequest, InvalidNetworkRequest> {
    let requested = [&endpoint.ipam_config.ipv4_address, &endpoint.ipam_config.ipv6_address];
    let ips = requested
        .into_iter()
        .filter(|text| !text.is_empty())
        .map(|text| text.parse().map_err(|_| invalid("IP address", text)));
    let links = endpoint.links.iter().map(|link| {
        let (name, alias) = link.split_once(':').unwrap_or((link, link));
        // Container names may have Docker's leading slash.
        (
            alias.rsplit('/').next().unwrap_or(alias).to_owned(),
            name.trim_start_matches('/').to_owned(),
        )
    });
    let link_local = endpoint.ipam_config.link_local_ips.iter().map(|text| {
        let ip = text.parse::<IpAddr>().ok().filter(|ip| is_assignable_link_local(*ip));
        ip.ok_or_else(|| invalid("link-local IP address", text))
    });
    Ok(EndpointRequest {
        network: network.to_owned(),
        aliases: endpoint.aliases.clone(),
        ips: ips.collect::<Result<_, _>>()?,
        link_local_ips: link_local.collect::<Result<_, _>>()?,
        links: links.collect(),
        gateway_priority: endpoint.gw_priority,
    })
}

/// Parses a MAC address such as `02:42:ac:11:00:09`.
fn parse_mac_address(text: &str) -> Result<[u8; 6], InvalidNetworkRequest> {
    let bytes = text.split([':', '-']).map(|byte| u8::from_str_radix(byte, 16).ok());
    let bytes: Option<Vec<u8>> = bytes.collect();
    let bytes = bytes.and_then(|bytes| <[u8; 6]>::try_from(bytes).ok());
    // The lowest bit of the first byte marks a multicast address.
    bytes.filter(|bytes| bytes[0] & 1 == 0).ok_or_else(|| invalid("MAC address", text))
}

/// Parses a container port such as `80/tcp` or `80`.
fn target(text: &str) -> Result<(u16, PortProtocol), InvalidNetworkRequest> {
    let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = match protocol {
        "tcp" => Some(PortProtocol::Tcp),
        "udp" => Some(PortProtocol::Udp),
        "sctp" => Some(PortProtocol::Sctp),
        _ => None,
    };
    let port = port.parse().ok().filter(|port| *port != 0);
    port.zip(protocol).ok_or_else(|| invalid(PORT, text))
}

fn parse_binding(binding: &PortBinding) -> Result<PortRequest, InvalidNetworkRequest> {
    let PortBinding { host_ip, host_port } = binding;
    let ip = match host_ip.as_str() {
        "" => None,
        text => {
            let ip = text.trim_matches(['[', ']']).parse();
            Some(ip.map_err(|_| invalid("IP address", text))?)
        }
    };
    let (first, last) = host_port.split_once('-').unwrap_or((host_port, host_port));
    let number = |text: &str| match text {
        "" => Ok(0),
        text => text.parse().map_err(|_| invalid(PORT, host_port)),
    };
    let ports = (number(first)?, number(last)?);
    match ports.0 <= ports.1 {
        true => Ok(PortRequest { target: 0, protocol: PortProtocol::Tcp, ip, ports }),
        false => Err(invalid(PORT, host_port)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(host: serde_json::Value) -> Result<NetworkRequest, InvalidNetworkRequest> {
        let host = serde_json::from_value(host).unwrap();
        let config = json!({"ExposedPorts": {"80/tcp": {}, "53/udp": {}}});
        NetworkRequest::read(&serde_json::from_value(config).unwrap(), &host, &BTreeMap::new())
    }

    #[test]
    fn ports_are_read_as_dockers_client_writes_them() {
        let request = read(json!({
            "PortBindings": {
                "80/tcp": [
                    {"HostIp": "127.0.0.1", "HostPort": "8080"},
                    {"HostIp": "", "HostPort": "8000-8010"},
                ],
                "90/tcp": [],
            },
            "PublishAllPorts": true,
        }));
        let ports: Vec<_> = request
            .unwrap()
            .ports
            .iter()
            .map(|port| (port.target, port.ip.is_some(), port.ports))
            .collect();
        let any = (0, 0);
        assert_eq!(
            ports,
            [
                (80, true, (8080, 8080)),
                (80, false, (8000, 8010)),
                (90, false, any),
                (53, false, any)
            ]
        );
        for invalid in ["x", "9-8", "70000"] {
            let requested = json!({"PortBindings": {"80/tcp": [{"HostPort": invalid}]}});
            assert!(read(requested).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_mac_address_has_six_bytes_and_is_unicast() {
        assert_eq!(parse_mac_address("02:42:ac:11:00:99"), Ok([2, 0x42, 0xac, 0x11, 0, 0x99]));
        for invalid in ["", "02:42:ac:11:00", "01:42:ac:11:00:99", "02:42:ac:11:00:9g"] {
            assert!(parse_mac_address(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_container_is_on_the_network_of_its_mode() {
        let initial_endpoints = |mode: &str, endpoints: serde_json::Value| {
            let host = HostConfig { network_mode: mode.to_owned(), ..HostConfig::default() };
            let endpoints = serde_json::from_value(endpoints).unwrap();
            initial_endpoints(&host, endpoints).into_keys().collect::<Vec<_>>()
        };
        assert_eq!(initial_endpoints("default", json!({})), ["bridge"]);
        assert_eq!(initial_endpoints("default", json!({"default": {}})), ["bridge"]);
        assert_eq!(initial_endpoints("front", json!({"back": {}})), ["back", "front"]);
        assert_eq!(initial_endpoints("host", json!({})), Vec::<String>::new());
    }

    #[test]
    fn link_local_addresses_are_validated() {
        let is_valid = |ip: &str| {
            let endpoint = json!({ "IPAMConfig": { "LinkLocalIPs": [ip] } });
            parse_endpoint("front", &serde_json::from_value(endpoint).unwrap()).is_ok()
        };
        assert!(["169.254.8.8", "fe80::8"].into_iter().all(is_valid));
        assert!(!["10.0.0.1", "169.254.1.1", "fe80::1", "x"].into_iter().any(is_valid));
    }
}
