//! Keeps the name servers of containers on the host network equal to the node's.
//!
//! Other containers ask Bramble's DNS server, which reads the node's file for every query.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

use bramble_durable::if_exists;

use crate::{ContainerRequest, Layout, NetworkMode, spec::host_resolv_conf};

const MOUNTED: &str = "resolv.conf";
/// What was last written to [`MOUNTED`], if the container inherits its name servers.
const INHERITED: &str = "resolv.inherited";

/// Notes that a new container inherits the node's name servers.
pub(crate) fn record(bundle: &Path, request: &ContainerRequest) -> io::Result<()> {
    if request.network != NetworkMode::Host || !request.spec.dns_servers.is_empty() {
        return Ok(());
    }
    fs::copy(bundle.join(MOUNTED), bundle.join(INHERITED)).map(drop)
}

/// Gives the containers the node's name servers, unless those are still `known`. Blocks.
pub fn follow_resolvers(layout: &Layout, known: &mut String) {
    let current = host_resolv_conf();
    if current == *known || !current.lines().any(is_server) {
        return;
    }
    for bundle in fs::read_dir(layout.bundles()).into_iter().flatten().flatten() {
        if let Err(error) = update(&bundle.path(), &current) {
            tracing::warn!(%error, bundle = ?bundle.file_name(), "failed to update resolv.conf");
        }
    }
    *known = current;
}

/// A file that the container has edited, as a VPN client does, stays as it is.
fn update(bundle: &Path, node: &str) -> io::Result<()> {
    let Some(written) = if_exists(fs::read_to_string(bundle.join(INHERITED)))? else {
        return Ok(());
    };
    let servers = Vec::from_iter(node.lines().filter(|line| is_server(line)));
    if written.lines().filter(|line| is_server(line)).eq(servers.iter().copied())
        || fs::read(bundle.join(MOUNTED))? != written.as_bytes()
    {
        return Ok(());
    }
    let lines = servers.into_iter().chain(written.lines().filter(|line| !is_server(line)));
    let text = Vec::from_iter(lines).join("\n") + "\n";
    // Written in place, because the bind mount refers to this inode.
    let mounted = File::options().write(true).open(bundle.join(MOUNTED))?;
    mounted.write_all_at(text.as_bytes(), 0)?;
    mounted.set_len(text.len() as u64)?;
    fs::write(bundle.join(INHERITED), text)
}

fn is_server(line: &str) -> bool {
    line.split_whitespace().next() == Some("nameserver")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_inherited_and_unedited_file_follows_the_node() {
        let old = "search home\nnameserver 10.0.0.1\nnameserver 10.0.0.22\n";
        let followed = "nameserver 192.168.1.1\nsearch home\n";
        let edited = "nameserver 127.0.0.1\n";
        for (is_inherited, mounted, expected) in
            [(true, old, followed), (true, edited, edited), (false, old, old)]
        {
            let bundle = tempfile::tempdir().unwrap();
            fs::write(bundle.path().join(MOUNTED), mounted).unwrap();
            if is_inherited {
                fs::write(bundle.path().join(INHERITED), old).unwrap();
            }
            update(bundle.path(), "# new\nnameserver 192.168.1.1\n").unwrap();
            assert_eq!(fs::read_to_string(bundle.path().join(MOUNTED)).unwrap(), expected);
        }
    }
}
