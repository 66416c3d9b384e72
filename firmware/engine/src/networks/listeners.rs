//! Programs of the board that have a port already.

use std::{
    collections::BTreeSet,
    fs,
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    path::PathBuf,
};

use bramble_cluster::{PortProtocol, REGISTRY_PORT};

/// Where Bramble itself listens only as long as nobody else wants to: the page for browsers, and the
/// cluster's registry. Both have another port besides.
const LENT: [u16; 3] = [80, 443, REGISTRY_PORT];
/// The state of a socket that waits for connections, as the kernel writes it.
const LISTENS: &str = "0A";

/// Whether a program of the board has a port, or the board has not the address. A port that Bramble lends
/// is free: the firewall leads its connections to the container.
pub(super) fn listens(protocol: PortProtocol, ip: IpAddr, port: u16) -> bool {
    let address = SocketAddr::new(ip, port);
    match protocol {
        PortProtocol::Tcp => TcpListener::bind(address).is_err_and(|error| {
            let is_lent = LENT.contains(&port) && error.kind() == ErrorKind::AddrInUse;
            !(is_lent && is_own(port))
        }),
        PortProtocol::Udp => UdpSocket::bind(address).is_err(),
        PortProtocol::Sctp => false,
    }
}

/// Whether it is this program that listens at a port, and no other.
fn is_own(port: u16) -> bool {
    let files = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let own: BTreeSet<PathBuf> = files.filter_map(|file| fs::read_link(file.path()).ok()).collect();
    let ending = format!(":{port:04X}");
    let mut sockets = Vec::new();
    for name in ["tcp", "tcp6"] {
        let table = fs::read_to_string(format!("/proc/self/net/{name}")).unwrap_or_default();
        for line in table.lines().skip(1) {
            let fields: Vec<&str> = line.split_whitespace().collect();
            if let [_, local, _, state, _, _, _, _, _, inode, ..] = fields.as_slice()
                && local.ends_with(&ending)
                && *state == LISTENS
            {
                sockets.push(PathBuf::from(format!("socket:[{inode}]")));
            }
        }
    }
    !sockets.is_empty() && sockets.iter().all(|socket| own.contains(socket))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_port_of_ones_own_is_told_from_others() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let address = listener.local_addr().expect("it has an address");
        assert!(is_own(address.port()));
        assert!(!is_own(0), "nobody listens there");
        // It is not one that is lent.
        assert!(listens(PortProtocol::Tcp, address.ip(), address.port()));
    }
}
