//! Identifies the process at the other end of a local TCP connection.

use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::{board::Sources, listeners::holders};

/// `TCP_ESTABLISHED` in `/proc/net/tcp`.
const TCP_ESTABLISHED: &str = "01";
/// Root's UID.
const ROOT: &str = "0";

/// Whether a local connection was opened by a root process outside any container, including those
/// on the host network. `peer` is the client's address, and `own` the server's.
///
/// Connections are matched by their ports, and every match must be root's: the kernel's table has
/// too many address formats for a reliable comparison.
pub fn is_host_root(peer: SocketAddr, own: SocketAddr, sources: &Sources) -> bool {
    let tables = ["tcp", "tcp6"].map(|name| sources.proc.join("net").join(name));
    let tables = tables.map(|table| fs::read_to_string(table).unwrap_or_default());
    let lines = tables.iter().flat_map(|table| table.lines().skip(1));
    let endpoints: Vec<Endpoint> = lines.filter_map(Endpoint::parse).collect();
    let mut matching = endpoints
        .iter()
        .filter(|endpoint| (endpoint.port, endpoint.remote_port) == (peer.port(), own.port()));
    let mut count = 0;
    let is_trusted = matching.all(|endpoint| {
        count += 1;
        endpoint.owner == ROOT && is_outside_of_containers(endpoint.inode, sources)
    });
    is_trusted && count > 0
}

/// One end of a connection.
struct Endpoint {
    port: u16,
    remote_port: u16,
    owner: String,
    inode: u64,
}

impl Endpoint {
    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let port = |field: &str| u16::from_str_radix(field.rsplit(':').next()?, 16).ok();
        (*fields.get(3)? == TCP_ESTABLISHED).then_some(())?;
        Some(Self {
            port: port(fields.get(1)?)?,
            remote_port: port(fields.get(2)?)?,
            owner: (*fields.get(7)?).to_owned(),
            inode: fields.get(9)?.parse().ok()?,
        })
    }
}

/// Whether a socket has at least one holder, and all holders share this process's mount namespace.
fn is_outside_of_containers(inode: u64, sources: &Sources) -> bool {
    let namespace = |process: &Path| fs::metadata(process.join("ns/mnt")).map(|it| it.ino()).ok();
    let own = namespace(&sources.proc.join("self"));
    let holders: Vec<PathBuf> = holders(inode, sources).collect();
    own.is_some() && !holders.is_empty() && holders.iter().all(|it| namespace(it) == own)
}

#[cfg(test)]
mod tests {
    use std::{
        net::{TcpListener, TcpStream},
        os::unix::fs::symlink,
    };

    use super::*;

    #[test]
    fn a_host_process_is_recognized_while_connected() -> std::io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let client = TcpStream::connect(listener.local_addr()?)?;
        let (server, peer) = listener.accept()?;
        let (own, sources) = (server.local_addr()?, Sources::default());
        let is_root = fs::metadata("/proc/self")?.uid() == 0;
        assert_eq!(is_host_root(peer, own, &sources), is_root);
        drop(client);
        assert!(!is_host_root(peer, own, &sources), "the socket is closed");
        Ok(())
    }

    #[test]
    fn a_containers_socket_is_not_trusted() -> std::io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let client = TcpStream::connect(listener.local_addr()?)?;
        let (server, peer) = listener.accept()?;
        // Simulate a host whose mount namespace differs from the socket holder's.
        let proc = tempfile::tempdir()?;
        let own = std::process::id().to_string();
        symlink("/proc/self/net", proc.path().join("net"))?;
        symlink(Path::new("/proc").join(&own), proc.path().join(&own))?;
        fs::create_dir_all(proc.path().join("self/ns"))?;
        fs::write(proc.path().join("self/ns/mnt"), "")?;
        let sources = Sources { proc: proc.path().to_owned(), ..Sources::default() };
        assert!(!is_host_root(peer, server.local_addr()?, &sources));
        drop(client);
        Ok(())
    }
}
