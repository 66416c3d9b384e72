//! A container's hostname, `hosts` and `resolv.conf`.

use std::{fmt::Write, fs, net::IpAddr};

use bramble_cluster::{ContainerId, ContainerSpec};

use super::SpecError;
use crate::NetworkMode;

/// The kernel's maximum hostname length.
const HOSTNAME_BYTES: usize = 64;
/// The maximum size of a host `resolv.conf` that is passed to containers.
const RESOLV_CONF_BYTES: usize = 64 * 1024;

/// The files that Bramble writes for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostFiles {
    /// `/etc/hosts`
    pub(crate) hosts: String,
    /// `/etc/hostname`
    pub(crate) hostname: String,
    /// `/etc/resolv.conf`; `None` uses the node's.
    pub(crate) resolv_conf: Option<String>,
}

/// The requested hostname, or the first 12 characters of the container's ID.
pub(super) fn hostname(spec: &ContainerSpec, id: ContainerId) -> Result<String, SpecError> {
    let hostname = &spec.hostname;
    if hostname.is_empty() {
        return Ok(id.to_string().chars().take(12).collect());
    }
    // Docker checks only the length. A line break would add entries to `/etc/hosts`.
    if hostname.len() > HOSTNAME_BYTES || hostname.contains(char::is_control) {
        return Err(SpecError::new("hostname", format!("invalid hostname `{hostname}`")));
    }
    Ok(hostname.clone())
}

pub(super) fn files(
    spec: &ContainerSpec,
    hostname: &str,
    network: &NetworkMode,
) -> Result<HostFiles, SpecError> {
    let (ip, resolver) = match network {
        NetworkMode::Own(private) => (private.ip, private.resolver),
        NetworkMode::Host => (None, None),
    };
    let mut hosts = String::from(
        "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::\tip6-localnet\nff00::\tip6-mcastprefix\nff02::1\tip6-allnodes\n\
         ff02::2\tip6-allrouters\n",
    );
    for line in &spec.hosts {
        let mut fields = line.split_whitespace();
        let address = fields.next().and_then(|keyword| keyword.parse::<std::net::IpAddr>().ok());
        let names: Vec<&str> = fields.collect();
        match address {
            Some(address) if !names.is_empty() => {
                let _ = writeln!(hosts, "{address}\t{}", names.join(" "));
            }
            _ => {
                let reason = format!(
                    "invalid hosts entry `{line}`: expected an entry such as `10.0.0.1 name`"
                );
                return Err(SpecError::new("hosts", reason));
            }
        }
    }
    if !spec.hosts.iter().any(|line| line.split_whitespace().skip(1).any(|name| name == hostname)) {
        let ip = ip.unwrap_or_else(|| [127, 0, 1, 1].into());
        let _ = writeln!(hosts, "{ip}\t{hostname}");
    }
    let resolv_conf = resolv_conf(spec, resolver)?;
    Ok(HostFiles { hosts, hostname: format!("{hostname}\n"), resolv_conf })
}

fn resolv_conf(
    spec: &ContainerSpec,
    resolver: Option<IpAddr>,
) -> Result<Option<String>, SpecError> {
    let lists = [&spec.dns_servers, &spec.dns_search, &spec.dns_options];
    if resolver.is_none() && lists.iter().all(|list| list.is_empty()) {
        return Ok(None);
    }
    let mut text = String::new();
    for server in &spec.dns_servers {
        if server.parse::<IpAddr>().is_err() {
            return Err(SpecError::new("dns_servers", format!("invalid IP address `{server}`")));
        }
        if resolver.is_none() {
            let _ = writeln!(text, "nameserver {server}");
        }
    }
    if let Some(resolver) = resolver {
        // Try a name without a dot as a cluster name before applying search domains.
        let _ = writeln!(text, "nameserver {resolver}\noptions ndots:0");
        if spec.dns_search.is_empty() {
            text.push_str(&lines(&host_resolv_conf(), &["search", "domain"]));
        }
    } else if spec.dns_servers.is_empty() {
        text = inherited(spec, &host_resolv_conf());
    }
    for (field, keyword, list) in
        [("dns_search", "search", &spec.dns_search), ("dns_options", "options", &spec.dns_options)]
    {
        if let Some(bad) = list.iter().find(|item| item.contains(char::is_whitespace)) {
            return Err(SpecError::new(field, format!("`{bad}` contains whitespace")));
        }
        if !list.is_empty() {
            let _ = writeln!(text, "{keyword} {}", list.join(" "));
        }
    }
    Ok(Some(text))
}

/// The host's `resolv.conf`.
pub(crate) fn host_resolv_conf() -> String {
    let mut text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    if text.len() > RESOLV_CONF_BYTES {
        text.clear();
    }
    text
}

/// The node's name servers, and those of its other settings that `spec` does not override.
fn inherited(spec: &ContainerSpec, node: &str) -> String {
    let mut keywords = vec!["nameserver"];
    if spec.dns_search.is_empty() {
        keywords.extend(["search", "domain"]);
    }
    if spec.dns_options.is_empty() {
        keywords.push("options");
    }
    lines(node, &keywords)
}

/// The lines of a `resolv.conf` that start with one of the keywords.
fn lines(text: &str, keywords: &[&str]) -> String {
    let is_kept = |line: &&str| {
        line.split_whitespace().next().is_some_and(|keyword| keywords.contains(&keyword))
    };
    text.lines().filter(is_kept).flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_domain_keeps_the_name_servers_of_the_node() {
        let spec = ContainerSpec { dns_search: vec!["x".to_owned()], ..ContainerSpec::default() };
        let node = "nameserver\t192.0.2.1\nsearch lan\noptions edns0";
        assert_eq!(inherited(&spec, node), "nameserver\t192.0.2.1\noptions edns0\n");
    }

    #[test]
    fn a_host_name_can_contain_an_underscore() {
        let spec = ContainerSpec { hostname: "my_db".to_owned(), ..ContainerSpec::default() };
        assert_eq!(hostname(&spec, ContainerId::default()).unwrap(), "my_db");
    }
}
