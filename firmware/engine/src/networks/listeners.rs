//! Programs of the board that have a port already.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
};

use bramble_cluster::{PortProtocol, REGISTRY_PORT};
use bramble_network::mesh::is_own_listener;

/// Where Bramble itself listens only as long as nobody else wants to: the page for browsers, and the
/// cluster's registry. Both have another port besides.
const LENT: [u16; 3] = [80, 443, REGISTRY_PORT];

/// Whether a program of the board has a port, or the board has not the address. A port that Bramble lends
/// is free: the firewall leads its connections to the container.
pub(super) fn listens(protocol: PortProtocol, ip: IpAddr, port: u16) -> bool {
    let address = SocketAddr::new(ip, port);
    match protocol {
        PortProtocol::Tcp => TcpListener::bind(address).is_err_and(|error| {
            let is_lent = LENT.contains(&port) && error.kind() == ErrorKind::AddrInUse;
            !(is_lent && is_own_listener(port))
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
    fn a_port_of_ones_own_is_told_from_others() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let address = listener.local_addr().expect("it has an address");
        assert!(is_own_listener(address.port()));
        assert!(!is_own_listener(0), "nobody listens there");
        // It is not one that is lent.
        assert!(listens(PortProtocol::Tcp, address.ip(), address.port()));
    }
}
