//! The built-in registry. Every node serves it, so `localhost:5000/app:1`, `pi-1.local:5000/app:1`
//! and `192.168.1.10:7500/app:1` name the same image.

use std::net::IpAddr;

use crate::{ClusterState, ImageName, NetworkMap, ParseImageNameError};

/// The registry's port on every node, unless a service publishes it.
pub const REGISTRY_PORT: u16 = 5000;
/// The registry's reserved port, which is always available.
pub const RESERVED_REGISTRY_PORT: u16 = 7500;
/// The canonical prefix of its image names.
const CANONICAL_HOST: &str = "localhost:5000";
/// Host names that are valid for any node.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "bramble.local"];

impl ImageName {
    /// The name of an image with this path and tag in the built-in registry.
    pub fn own(path: &str, tag: &str) -> Result<Self, ParseImageNameError> {
        format!("{CANONICAL_HOST}/{path}:{tag}").parse()
    }

    /// Its path in the built-in registry; `None` for any other registry.
    pub fn own_path(&self) -> Option<&str> {
        self.repository().strip_prefix(CANONICAL_HOST)?.strip_prefix('/')
    }
}

impl ClusterState {
    /// The canonical name in the built-in registry, if the name's registry is a node.
    pub fn own_image_name(&self, name: &ImageName) -> Option<ImageName> {
        let floating_ip = self.cluster().and_then(|cluster| cluster.spec.floating_ip);
        let endpoints = self.services().values().map(|service| &service.endpoint);
        let is_taken = endpoints.flat_map(|it| &it.ports).any(|it| it.published == REGISTRY_PORT);
        own_name(name, is_taken, |host| {
            floating_ip.is_some_and(|floating_ip| is_address(host, floating_ip))
                || self.nodes().values().any(|node| {
                    let description = &node.description;
                    let mut addresses = description.addresses.iter().map(|it| it.ip());
                    node.names().any(|name| is_hostname(host, name))
                        || addresses.any(|it| is_address(host, it))
                })
        })
    }
}

impl NetworkMap {
    /// See [`ClusterState::own_image_name`].
    pub fn own_image_name(&self, name: &ImageName) -> Option<ImageName> {
        let mut ports = self.endpoints.values().flat_map(|endpoint| &endpoint.ports);
        let is_taken = ports.any(|port| port.published == REGISTRY_PORT);
        own_name(name, is_taken, |host| {
            self.floating_ip.is_some_and(|floating_ip| is_address(host, floating_ip))
                || self.nodes.values().any(|node| {
                    node.names().any(|name| is_hostname(host, name))
                        || node.addresses.iter().any(|it| is_address(host, it.ip()))
                })
        })
    }
}

/// `is_taken` means that a service publishes the default port, which then refers to that service.
fn own_name(name: &ImageName, is_taken: bool, is_node: impl Fn(&str) -> bool) -> Option<ImageName> {
    let (registry, path) = name.repository().split_once('/')?;
    let (host, port) = registry.rsplit_once(':')?;
    let is_registry_port = match port.parse().ok()? {
        REGISTRY_PORT => !is_taken,
        port => port == RESERVED_REGISTRY_PORT,
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if !is_registry_port || !(LOCAL_NAMES.contains(&host) || is_node(host)) {
        return None;
    }
    let digest = name.digest().map(|digest| format!("@{digest}")).unwrap_or_default();
    let tag = name.tag().map(|tag| format!(":{tag}")).unwrap_or_default();
    format!("{CANONICAL_HOST}/{path}{tag}{digest}").parse().ok()
}

fn is_hostname(host: &str, hostname: &str) -> bool {
    host.strip_suffix(".local").unwrap_or(host).eq_ignore_ascii_case(hostname)
}

fn is_address(host: &str, address: IpAddr) -> bool {
    host.parse() == Ok(address)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{
        MappedEndpoint, MappedNode, NodeId, PortConfig, PortProtocol, PublishMode, ServiceId,
    };

    fn map() -> NetworkMap {
        let node = MappedNode {
            hostname: "pi-1".to_owned(),
            addresses: vec!["192.168.1.10:7420".parse().unwrap()],
            is_ready: true,
            former_names: Vec::new(),
            number: 1,
            ip: None,
            tunnel_key: None,
        };
        NetworkMap {
            nodes: BTreeMap::from([(NodeId::from_random(1), node)]),
            floating_ip: Some(IpAddr::from([192, 168, 1, 50])),
            ..NetworkMap::default()
        }
    }

    fn own(map: &NetworkMap, name: &str) -> Option<String> {
        map.own_image_name(&name.parse().unwrap()).map(|name| name.to_string())
    }

    #[test]
    fn every_node_address_gives_the_same_image_name() {
        let map = map();
        for host in [
            "localhost:5000",
            "127.0.0.1:7500",
            "pi-1:5000",
            "pi-1.local:7500",
            "bramble.local:5000",
            "192.168.1.10:5000",
            "192.168.1.50:7500",
        ] {
            let found = own(&map, &format!("{host}/team/app:2"));
            assert_eq!(found.as_deref(), Some("localhost:5000/team/app:2"), "{host}");
        }
        for other in
            ["app", "pi-1/app", "pi-2:5000/app", "localhost:5001/app", "nas.local:5000/app"]
        {
            assert_eq!(own(&map, other), None, "{other}");
        }
    }

    #[test]
    fn a_published_port_shadows_the_built_in_registry() {
        let mut map = map();
        let port = PortConfig {
            name: String::new(),
            protocol: PortProtocol::Tcp,
            target: 5000,
            published: 5000,
            mode: PublishMode::Ingress,
            host_ips: Vec::new(),
        };
        let endpoint = MappedEndpoint { ports: vec![port], ..MappedEndpoint::default() };
        map.endpoints = BTreeMap::from([(ServiceId::from_random(1), endpoint)]);
        assert_eq!(own(&map, "127.0.0.1:5000/app"), None);
        assert!(own(&map, "127.0.0.1:7500/app").is_some());
    }

    #[test]
    fn built_in_registry_names_have_a_path() {
        let name = ImageName::own("team/app", "1").unwrap();
        assert_eq!(name.own_path(), Some("team/app"));
        assert_eq!("app".parse::<ImageName>().unwrap().own_path(), None);
        assert!(ImageName::own("Team", "1").is_err());
    }
}
