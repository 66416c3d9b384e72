//! The DNS resolvers of a node: those of the host.
//!
//! A stub resolver on 127.0.0.0/8 is not reachable from a node, so nodes use its upstream servers.

use std::{fs, net::Ipv4Addr};

pub(super) const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The host's resolvers, then the upstream servers of systemd-resolved and NetworkManager's dnsmasq.
const SOURCES: [&str; 3] =
    [RESOLV_CONF, "/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf"];

/// A `resolv.conf` for nodes; `None` if this host has no resolver that they reach.
pub(super) fn for_nodes() -> Option<String> {
    let texts: Vec<_> = SOURCES.iter().filter_map(|path| fs::read_to_string(path).ok()).collect();
    choose(&texts)
}

/// The first file with a reachable resolver, without its unreachable ones.
fn choose(texts: &[String]) -> Option<String> {
    texts.iter().find_map(|text| {
        let server = |line: &str| {
            line.trim().strip_prefix("nameserver").map(|rest| rest.trim().parse::<Ipv4Addr>())
        };
        let is_reachable = |address: &Ipv4Addr| !address.is_loopback() && !address.is_unspecified();
        let is_usable =
            |line: &&str| server(line).is_none_or(|it| it.as_ref().is_ok_and(is_reachable));
        let kept: Vec<&str> = text.lines().filter(is_usable).collect();
        let has_server = kept.iter().any(|line| server(line).is_some());
        has_server.then(|| kept.join("\n") + "\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_use_the_upstream_servers_of_a_stub_resolver() {
        let stub = "# by systemd-resolved\nnameserver 127.0.0.53\nsearch lan\n".to_owned();
        let real = "nameserver 192.168.1.1\nnameserver fe80::1%2\nsearch lan\n".to_owned();
        assert_eq!(choose(std::slice::from_ref(&stub)), None);
        let chosen = choose(&[stub, real]);
        assert_eq!(chosen.as_deref(), Some("nameserver 192.168.1.1\nsearch lan\n"));
    }

    #[test]
    fn resolvers_of_the_first_file_that_has_any_are_kept_in_their_order() {
        let text = "nameserver 127.0.0.1\nnameserver 10.0.0.2\nnameserver 10.0.0.1\n".to_owned();
        let chosen = choose(&[text, "nameserver 9.9.9.9\n".to_owned()]);
        assert_eq!(chosen.as_deref(), Some("nameserver 10.0.0.2\nnameserver 10.0.0.1\n"));
    }
}
