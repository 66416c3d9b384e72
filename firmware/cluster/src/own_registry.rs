//! The cluster's own registry. Every board answers for it, so an image there has one name whichever
//! board was asked: `localhost:5000/app:1` is also `pi-1.local:5000/app:1` and `192.168.1.10:7500/app:1`.

use std::net::IpAddr;

use crate::{ClusterState, ImageName, NetworkMap, ParseImageNameError};

/// Where every board answers for the registry, unless a service publishes the port.
pub const REGISTRY_PORT: u16 = 5000;
/// Where it always does.
pub const REGISTRY_PORT_ALWAYS: u16 = 7500;
/// What names of its images begin with.
const OWN: &str = "localhost:5000";
/// What every board is called, beside its own names.
const EVERY_BOARD: [&str; 3] = ["localhost", "127.0.0.1", "bramble.local"];

impl ImageName {
    /// The image with a path and a tag in the cluster's own registry.
    pub fn own(path: &str, tag: &str) -> Result<Self, ParseImageNameError> {
        format!("{OWN}/{path}:{tag}").parse()
    }

    /// Its path in the cluster's own registry, if it is there.
    pub fn own_path(&self) -> Option<&str> {
        self.repository().strip_prefix(OWN)?.strip_prefix('/')
    }
}

impl ClusterState {
    /// The name as the cluster's own registry has it, if it names a board as its registry.
    pub fn own_image_name(&self, name: &ImageName) -> Option<ImageName> {
        let shared = self.cluster().and_then(|cluster| cluster.spec.shared_address);
        let endpoints = self.services().values().map(|service| &service.endpoint);
        let is_taken = endpoints.flat_map(|it| &it.ports).any(|it| it.published == REGISTRY_PORT);
        own_name(name, is_taken, |host| {
            shared.is_some_and(|shared| is_address(host, shared))
                || self.nodes().values().any(|node| {
                    let description = &node.description;
                    let mut addresses = description.addresses.iter().map(|it| it.ip());
                    is_hostname(host, &description.hostname)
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
            self.shared_address.is_some_and(|shared| is_address(host, shared))
                || self.boards.values().any(|board| {
                    is_hostname(host, &board.hostname)
                        || board.addresses.iter().any(|it| is_address(host, it.ip()))
                })
        })
    }
}

/// `is_taken`: a service has the usual port, and whatever is there is its own.
fn own_name(
    name: &ImageName,
    is_taken: bool,
    is_board: impl Fn(&str) -> bool,
) -> Option<ImageName> {
    let (registry, path) = name.repository().split_once('/')?;
    let (host, port) = registry.rsplit_once(':')?;
    let is_ours = match port.parse().ok()? {
        REGISTRY_PORT => !is_taken,
        port => port == REGISTRY_PORT_ALWAYS,
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if !is_ours || !(EVERY_BOARD.contains(&host) || is_board(host)) {
        return None;
    }
    let digest = name.digest().map(|digest| format!("@{digest}")).unwrap_or_default();
    let tag = name.tag().map(|tag| format!(":{tag}")).unwrap_or_default();
    format!("{OWN}/{path}{tag}{digest}").parse().ok()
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
        MappedBoard, MappedEndpoint, NodeId, PortConfig, PortProtocol, PublishMode, ServiceId,
    };

    fn map() -> NetworkMap {
        let board = MappedBoard {
            hostname: "pi-1".to_owned(),
            addresses: vec!["192.168.1.10:7420".parse().unwrap()],
            is_ready: true,
            number: 1,
            ip: None,
            tunnel_key: None,
        };
        NetworkMap {
            boards: BTreeMap::from([(NodeId::from_random(1), board)]),
            shared_address: Some(IpAddr::from([192, 168, 1, 50])),
            ..NetworkMap::default()
        }
    }

    fn own(map: &NetworkMap, name: &str) -> Option<String> {
        map.own_image_name(&name.parse().unwrap()).map(|name| name.to_string())
    }

    #[test]
    fn an_image_has_one_name_whichever_board_is_asked_for_it() {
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
    fn a_registry_that_a_service_publishes_is_its_own() {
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
    fn a_name_there_has_a_path() {
        let name = ImageName::own("team/app", "1").unwrap();
        assert_eq!(name.own_path(), Some("team/app"));
        assert_eq!("app".parse::<ImageName>().unwrap().own_path(), None);
        assert!(ImageName::own("Team", "1").is_err());
    }
}
