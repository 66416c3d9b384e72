//! Allocates published ports. Does no I/O; a callback checks for host listeners.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use bramble_cluster::{DASHBOARD_PORT, NetworkMap, NodeId, PortProtocol, PublishMode};
use bramble_network::NodePort;

use super::request::PortRequest;

/// The range for automatically assigned ports: Linux's ephemeral range.
const EPHEMERAL_PORTS: (u16, u16) = (32_768, 60_999);

/// A port could not be published.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// A container or a service publishes the port.
    #[error("Bind for {ip}:{port} failed: port is already allocated")]
    Taken {
        /// The host address.
        ip: IpAddr,
        /// The host port.
        port: u16,
    },
    /// The port is reserved for the dashboard.
    #[error("port {} is reserved for the HTTPS dashboard: choose another port", DASHBOARD_PORT)]
    Dashboard,
    /// A host process has bound it.
    #[error(
        "failed to bind host port {ip}:{port}/{protocol}: address already in use by a process on \
         this node"
    )]
    Listening {
        /// The host address.
        ip: IpAddr,
        /// The host port.
        port: u16,
        /// The protocol.
        protocol: PortProtocol,
    },
}

/// The allocated host ports.
#[derive(Debug, Clone, Default)]
pub(super) struct AllocatedPorts(BTreeSet<(PortProtocol, u16, IpAddr)>);

impl AllocatedPorts {
    /// Collects the ports that other containers and services publish on this node.
    pub(super) fn new(
        containers: impl Iterator<Item = NodePort>,
        map: &NetworkMap,
        node: NodeId,
    ) -> Self {
        let mut allocated: BTreeSet<_> =
            containers.map(|port| (port.protocol, port.port, port.ip)).collect();
        // The ingress proxy yields its ports to containers.
        let proxy = map.ingress.as_ref().and_then(|ingress| ingress.proxy);
        for (id, endpoint) in map.endpoints.iter().filter(|(id, _)| Some(**id) != proxy) {
            let has_task = || map.tasks.values().any(|it| it.service == *id && it.node == node);
            for port in endpoint.ports.iter().filter(|port| port.published != 0) {
                if port.mode == PublishMode::Ingress || has_task() {
                    let all = port.host_ips.is_empty().then_some(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
                    let ips = port.host_ips.iter().copied().chain(all);
                    allocated.extend(ips.map(|ip| (port.protocol, port.published, ip)));
                }
            }
        }
        // Reserved even while the dashboard is not listening, because its origin holds the
        // browsers' sessions.
        let wildcards: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        allocated.extend(wildcards.map(|ip| (PortProtocol::Tcp, DASHBOARD_PORT, ip)));
        Self(allocated)
    }

    /// Whether the port is allocated on this address, taking wildcard addresses into account.
    fn contains(&self, protocol: PortProtocol, port: u16, ip: IpAddr) -> bool {
        let (lowest, highest) = (Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::from_bits(!0).into());
        let mut same = self.0.range((protocol, port, lowest)..=(protocol, port, highest));
        same.any(|(_, _, other)| {
            other.is_ipv4() == ip.is_ipv4()
                && (*other == ip || other.is_unspecified() || ip.is_unspecified())
        })
    }

    /// Allocates a container's ports. `ips` are the target addresses, at most one per family.
    /// `listens` checks whether a host process has bound a port.
    pub(super) fn allocate(
        &mut self,
        requests: &[PortRequest],
        ips: &[IpAddr],
        listens: impl Fn(PortProtocol, IpAddr, u16) -> bool,
    ) -> Result<Vec<NodePort>, PortError> {
        let mut allocated = Vec::new();
        for request in requests {
            let all = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
            // Only the families in which the container has an address.
            let bindings: Vec<(IpAddr, IpAddr)> = request
                .ip
                .map_or_else(|| all.to_vec(), |ip| vec![ip])
                .into_iter()
                .filter_map(|host_ip| {
                    Some((host_ip, *ips.iter().find(|ip| ip.is_ipv4() == host_ip.is_ipv4())?))
                })
                .collect();
            let Some((first, _)) = bindings.first().copied() else { continue };
            let (lowest, highest) =
                if request.ports == (0, 0) { EPHEMERAL_PORTS } else { request.ports };
            let is_free = |port: &u16| {
                bindings.iter().all(|(host_ip, _)| {
                    !self.contains(request.protocol, *port, *host_ip)
                        && !listens(request.protocol, *host_ip, *port)
                })
            };
            let Some(port) = (lowest..=highest).find(is_free) else {
                let (protocol, port) = (request.protocol, lowest);
                if (protocol, port) == (PortProtocol::Tcp, DASHBOARD_PORT) {
                    return Err(PortError::Dashboard);
                }
                let is_listening =
                    !bindings.iter().any(|(host_ip, _)| self.contains(protocol, port, *host_ip));
                return Err(match is_listening {
                    true => PortError::Listening { ip: first, port, protocol },
                    false => PortError::Taken { ip: first, port },
                });
            };
            for (host_ip, ip) in bindings {
                self.0.insert((request.protocol, port, host_ip));
                let target = (ip, request.target);
                allocated.push(NodePort { protocol: request.protocol, ip: host_ip, port, target });
            }
        }
        Ok(allocated)
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{MappedEndpoint, PortConfig, ServiceId};

    use super::*;

    const CONTAINER: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 17, 0, 2));

    fn request(ip: Option<&str>, ports: (u16, u16)) -> PortRequest {
        let ip = ip.map(|ip| ip.parse().expect("parse the address"));
        PortRequest { target: 80, protocol: PortProtocol::Tcp, ip, ports }
    }

    fn allocate(allocated: &mut AllocatedPorts, request: PortRequest) -> Result<u16, String> {
        let ports = allocated.allocate(&[request], &[CONTAINER], |_, _, port| port == 22);
        ports.map(|ports| ports[0].port).map_err(|error| error.to_string())
    }

    #[test]
    fn a_port_is_allocated_only_once() {
        let (name, protocol) = (String::new(), PortProtocol::Tcp);
        let mode = PublishMode::Ingress;
        let ports = vec![PortConfig {
            name,
            protocol,
            target: 80,
            published: 8000,
            mode,
            host_ips: Vec::new(),
        }];
        let endpoint = MappedEndpoint { ports, ..MappedEndpoint::default() };
        let endpoints = [(ServiceId::from_random(1), endpoint)].into();
        let map = NetworkMap { endpoints, ..NetworkMap::default() };
        let mut allocated = AllocatedPorts::new(std::iter::empty(), &map, NodeId::default());
        let refused = "Bind for 0.0.0.0:8000 failed: port is already allocated";
        assert_eq!(allocate(&mut allocated, request(None, (8000, 8000))), Err(refused.to_owned()));
        assert_eq!(allocate(&mut allocated, request(None, (8000, 8005))), Ok(8001));
        assert_eq!(allocate(&mut allocated, request(Some("127.0.0.1"), (9000, 9000))), Ok(9000));
        assert_eq!(allocate(&mut allocated, request(Some("10.0.0.1"), (9000, 9000))), Ok(9000));
        assert!(allocate(&mut allocated, request(Some("127.0.0.1"), (9000, 9000))).is_err());
        assert!(allocate(&mut allocated, request(None, (9000, 9000))).is_err());
        assert_eq!(allocate(&mut allocated, request(None, (0, 0))), Ok(32_768));
        assert_eq!(allocate(&mut allocated, request(None, (0, 0))), Ok(32_769));
        let reserved =
            allocate(&mut allocated, request(Some("10.0.0.1"), (7443, 7443))).unwrap_err();
        assert!(reserved.contains("7443 is reserved for the HTTPS dashboard"), "{reserved}");
        assert_eq!(allocate(&mut allocated, request(None, (7443, 7444))), Ok(7444));
        let listening =
            allocate(&mut allocated, request(None, (22, 22))).expect_err("the port is bound");
        assert!(listening.contains("address already in use"), "{listening}");
    }

    #[test]
    fn a_dual_stack_container_is_published_on_both_families() {
        let ips = [CONTAINER, "fd00::2".parse().expect("parse the address")];
        let ports =
            AllocatedPorts::default().allocate(&[request(None, (80, 80))], &ips, |_, _, _| false);
        let ports = ports.expect("allocation succeeds");
        let bindings: Vec<_> =
            ports.iter().map(|port| (port.ip.to_string(), port.target.0)).collect();
        assert_eq!(bindings, [("0.0.0.0".to_owned(), ips[0]), ("::".to_owned(), ips[1])]);
    }
}
