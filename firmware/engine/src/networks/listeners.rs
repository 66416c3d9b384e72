//! Detects ports that host processes have bound.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
};

use bramble_cluster::{PortProtocol, REGISTRY_PORT};
use bramble_network::mesh::is_own_listener;

/// The ports that the dashboard and the cluster registry yield to containers. Both also listen on
/// another port.
const YIELDED_PORTS: [u16; 3] = [80, 443, REGISTRY_PORT];

/// Whether a host process has bound the port, or the address is not local. A port that Bramble
/// yields counts as free, because the firewall forwards its connections to the container.
pub(super) fn listens(protocol: PortProtocol, ip: IpAddr, port: u16) -> bool {
    let address = SocketAddr::new(ip, port);
    match protocol {
        PortProtocol::Tcp => TcpListener::bind(address).is_err_and(|error| {
            let is_yielded = YIELDED_PORTS.contains(&port) && error.kind() == ErrorKind::AddrInUse;
            !(is_yielded && is_own_listener(port))
        }),
        PortProtocol::Udp => UdpSocket::bind(address).is_err(),
        PortProtocol::Sctp => false,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn the_daemons_own_listeners_are_recognized() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let address = listener.local_addr().expect("get the local address");
        assert!(is_own_listener(address.port()));
        assert!(!is_own_listener(0), "the port is not bound");
        // This port is not one that the daemon yields.
        assert!(listens(PortProtocol::Tcp, address.ip(), address.port()));
    }
}
