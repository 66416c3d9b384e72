//! The host's listening sockets.

use std::{collections::BTreeSet, fs, path::PathBuf};

use bramble_cluster::PortProtocol;

use crate::board::Sources;

/// `TCP_LISTEN` in `/proc/net/tcp`.
const TCP_LISTEN: &str = "0A";
/// The state of an unconnected UDP socket.
const UNCONNECTED: &str = "07";
/// The start of the ephemeral port range, in which UDP clients look like listeners.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

/// Port 53 of 127.0.0.53 and 127.0.0.54, which systemd-resolved keeps when the port is published.
const STUB_RESOLVERS: [&str; 2] = ["3500007F:0035", "3600007F:0035"];

/// A listening socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listener {
    /// TCP or UDP.
    pub protocol: PortProtocol,
    /// Its port.
    pub port: u16,
    /// The socket's inode.
    inode: u64,
}

/// All listeners in the host's network namespace.
pub fn listeners(sources: &Sources) -> BTreeSet<Listener> {
    let tables = [
        ("tcp", PortProtocol::Tcp),
        ("tcp6", PortProtocol::Tcp),
        ("udp", PortProtocol::Udp),
        ("udp6", PortProtocol::Udp),
    ];
    let mut found = BTreeSet::new();
    for (name, protocol) in tables {
        let table = fs::read_to_string(sources.proc.join("net").join(name)).unwrap_or_default();
        found.extend(table.lines().skip(1).filter_map(|line| listener(line, protocol)));
    }
    found
}

fn listener(line: &str, protocol: PortProtocol) -> Option<Listener> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let port = u16::from_str_radix(fields.get(1)?.rsplit(':').next()?, 16).ok()?;
    let inode = fields.get(9)?.parse().ok()?;
    let is_listening = match protocol {
        PortProtocol::Udp => *fields.get(3)? == UNCONNECTED && port < FIRST_EPHEMERAL_PORT,
        PortProtocol::Tcp | PortProtocol::Sctp => *fields.get(3)? == TCP_LISTEN,
    };
    (is_listening && !STUB_RESOLVERS.contains(fields.get(1)?)).then_some(Listener {
        protocol,
        port,
        inode,
    })
}

impl Listener {
    /// The name of the owning process; `None` if it has exited or the socket is the kernel's.
    pub fn program(&self, sources: &Sources) -> Option<String> {
        let directory = holders(self.inode, sources).next()?;
        let name = fs::read_to_string(directory.join("comm")).ok()?;
        Some(name.trim().to_owned())
    }
}

/// The `/proc` directories of the processes that have a socket open.
pub(crate) fn holders(inode: u64, sources: &Sources) -> impl Iterator<Item = PathBuf> {
    let socket = format!("socket:[{inode}]");
    let processes = fs::read_dir(&sources.proc).into_iter().flatten().flatten();
    let processes = processes
        .filter(|entry| entry.file_name().to_str().is_some_and(|name| name.parse::<u32>().is_ok()));
    processes.map(|entry| entry.path()).filter(move |directory| {
        let files = fs::read_dir(directory.join("fd")).into_iter().flatten().flatten();
        let mut targets = files.filter_map(|file| fs::read_link(file.path()).ok());
        targets.any(|target| target.as_os_str() == socket.as_str())
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn a_program_that_listens_is_found_by_its_port() -> std::io::Result<()> {
        let socket = TcpListener::bind("127.0.0.1:0")?;
        let port = socket.local_addr()?.port();
        let sources = Sources::default();
        let has_port = |it: &Listener| it.port == port && it.protocol == PortProtocol::Tcp;
        let found = listeners(&sources).into_iter().find(has_port).expect("find the listener");
        let own_name = fs::read_to_string("/proc/self/comm")?;
        assert_eq!(found.program(&sources).as_deref(), Some(own_name.trim()));
        drop(socket);
        assert_eq!(found.program(&sources), None);
        Ok(())
    }

    #[test]
    fn client_sockets_are_not_listeners() {
        let line = |local: &str, state: &str| {
            format!(
                "  1: {local} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000 0 0 77 2"
            )
        };
        let find = |local, state, protocol| listener(&line(local, state), protocol);
        let ssh = Listener { protocol: PortProtocol::Tcp, port: 22, inode: 77 };
        assert_eq!(find("00000000:0016", "0A", PortProtocol::Tcp), Some(ssh));
        assert_eq!(find("0100007F:0016", "01", PortProtocol::Tcp), None);
        assert!(find("00000000:0035", "07", PortProtocol::Udp).is_some());
        assert_eq!(find("00000000:9C40", "07", PortProtocol::Udp), None);
        assert_eq!(find("3500007F:0035", "07", PortProtocol::Udp), None);
        assert_eq!(listener("", PortProtocol::Udp), None);
    }

    #[test]
    fn the_real_socket_table_is_parsed() -> std::io::Result<()> {
        let Some(socket) =
            (20_000..30_000).find_map(|port| UdpSocket::bind(("127.0.0.1", port)).ok())
        else {
            panic!("no free port");
        };
        let port = socket.local_addr()?.port();
        let found = listeners(&Sources::default());
        assert!(found.iter().any(|it| it.port == port && it.protocol == PortProtocol::Udp));
        Ok(())
    }
}
