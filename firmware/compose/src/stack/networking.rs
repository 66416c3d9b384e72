//! Translates networks, and the names, addresses and ports of a service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use bramble_api_types::{
    attachment::NetworkAttachment,
    endpoint::{EndpointSpec, Port},
    network::{Ipam, IpamConfig, NewNetwork},
    network_labels::{ADDRESSES_LABEL, HOST_IPS_LABEL},
};
use bramble_cluster::{Labels, NETWORK_OF_LABEL, limits};
use serde_json::Value;

use super::{
    relations::{NetworkMode, Relations},
    tree::{entries, items, labels, mapping, number, texts},
};
use crate::shape::text;

pub(super) fn network(
    relations: &Relations<'_>,
    key: &str,
    warnings: &mut Vec<String>,
) -> NewNetwork {
    let network = &relations.model["networks"][key];
    if network["enable_ipv4"] == false {
        warnings.push(format!("networks.{key}.enable_ipv4 is ignored: the network has IPv4 too"));
    }
    if network["ipam"]["driver"].as_str().is_some_and(|driver| driver != "default") {
        warnings.push(format!("networks.{key}.ipam.driver is ignored: the default is used"));
    }
    // A bridge is local to one node, and a stack spans the cluster.
    let driver =
        network["driver"].as_str().filter(|driver| !matches!(*driver, "bridge" | "default"));
    let is_lan = matches!(driver, Some("macvlan" | "ipvlan"));
    let range = is_lan.then(|| fixed_range(relations.model, key)).flatten();
    let pool = |pool: &Value| IpamConfig {
        subnet: text(&pool["subnet"]),
        gateway: text(&pool["gateway"]),
        ip_range: pool.get("ip_range").map(text).or_else(|| range.clone()).unwrap_or_default(),
        auxiliary_addresses: mapping(&pool["aux_addresses"]),
    };
    let config = items(&network["ipam"]["config"]).map(pool).collect();
    NewNetwork {
        name: text(&network["name"]),
        driver: driver.unwrap_or("overlay").to_owned(),
        labels: labels(relations.stack, &network["labels"]),
        internal: network["internal"] == true,
        attachable: network["attachable"] == true,
        enable_ipv6: Some(network["enable_ipv6"] == true),
        options: mapping(&network["driver_opts"]),
        ipam: Ipam { config, ..Ipam::default() },
        ..NewNetwork::default()
    }
}

/// If every address on a LAN is fixed, a range from which the cluster can allocate no other one.
fn fixed_range(model: &Value, network: &str) -> Option<String> {
    let attachments = entries(&model["services"]).filter_map(|(_, it)| it["networks"].get(network));
    let addresses: Option<Vec<_>> = attachments.map(|it| it["ipv4_address"].as_str()).collect();
    Some(format!("{}/32", addresses?.first()?))
}

/// The networks of a service. Adds the labels for a shared namespace and for fixed addresses.
pub(super) fn attachments<'a>(
    relations: &Relations<'a>,
    (name, service): (&str, &'a Value),
    labels: &mut Labels,
) -> Result<Vec<NetworkAttachment>, String> {
    let attachment = |target: &str, mut aliases: Vec<String>| {
        if !matches!(target, "host" | "none" | "bridge") {
            aliases.push(name.to_owned());
            let links = relations.link_aliases.get(name).into_iter().flatten().copied();
            let mut others: BTreeSet<&str> =
                links.chain(service["container_name"].as_str()).collect();
            others.retain(|other| aliases.iter().all(|alias| alias != other));
            aliases.extend(others.into_iter().map(str::to_owned));
        }
        NetworkAttachment { target: target.to_owned(), aliases, ..NetworkAttachment::default() }
    };
    match relations.network_mode(service)? {
        NetworkMode::Own => {}
        NetworkMode::Named(network) => return Ok(vec![attachment(network, Vec::new())]),
        NetworkMode::Shared(owner) => {
            labels.insert(NETWORK_OF_LABEL.to_owned(), owner);
            // Without the label, the service has no network rather than one that bypasses a VPN.
            return Ok(vec![attachment("none", Vec::new())]);
        }
    }
    let (mut all, mut fixed) = (Vec::new(), Vec::new());
    for (key, settings) in entries(&service["networks"]) {
        let network = relations.model["networks"].get(key).ok_or_else(|| {
            format!("undefined network `{key}`: declare it under the top-level `networks` key")
        })?;
        all.push(attachment(&text(&network["name"]), texts(&settings["aliases"])));
        fixed
            .extend(["ipv4_address", "ipv6_address"].iter().filter_map(|it| settings[it].as_str()));
    }
    if !fixed.is_empty() {
        labels.insert(ADDRESSES_LABEL.to_owned(), fixed.join(" "));
    }
    all.sort_by(|one, other| one.target.cmp(&other.target));
    Ok(all)
}

/// The ports of a service. Adds the label for those with a host address.
pub(super) fn endpoint(service: &Value, labels: &mut Labels) -> Result<EndpointSpec, String> {
    let mut ports: Vec<Port> = Vec::new();
    let mut hosts: BTreeMap<(u16, String), BTreeSet<IpAddr>> = BTreeMap::new();
    for port in items(&service["ports"]) {
        let range = port["published"].as_str().unwrap_or("0");
        // Compose takes the first free port of a range; a cluster publishes all of them.
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let parse = |part: &str| {
            part.parse::<u16>()
                .map_err(|_| format!("invalid port `{range}`: expected a number up to 65535"))
        };
        let host = port["host_ip"].as_str().unwrap_or("0.0.0.0").trim_matches(['[', ']']);
        let host = host.parse().map_err(|_| format!("invalid host address `{host}`"))?;
        let target_port = number(port, "target")?.unwrap_or(0);
        for published in parse(first)?..=parse(last)? {
            let (protocol, publish_mode) = (text(&port["protocol"]), text(&port["mode"]));
            hosts.entry((published, protocol.clone())).or_default().insert(host);
            let port = Port {
                name: text(&port["name"]),
                protocol,
                target_port,
                published_port: published.into(),
                publish_mode,
            };
            if !ports.contains(&port) {
                ports.push(port);
            }
            if ports.len() > limits::LIST {
                return Err(format!("more than {} ports: use `network_mode: host`", limits::LIST));
            }
        }
    }
    ports.sort_by_key(|port| (port.published_port, port.target_port));
    // Ports without a number share one entry, so one restriction applies to all of them.
    hosts.retain(|(port, _), ips| *port == 0 || !ips.iter().any(IpAddr::is_unspecified));
    let restricted = hosts.iter().flat_map(|((port, protocol), ips)| {
        ips.iter()
            .filter(|ip| !ip.is_unspecified())
            .map(move |ip| format!("{}/{protocol}", SocketAddr::new(*ip, *port)))
    });
    let restricted = Vec::from_iter(restricted).join(" ");
    labels.extend((!restricted.is_empty()).then(|| (HOST_IPS_LABEL.to_owned(), restricted)));
    // The name of a service with only fixed addresses resolves to them, as under Compose.
    let is_fixed = labels.contains_key(ADDRESSES_LABEL)
        && entries(&service["networks"]).all(|(_, it)| it.get("ipv4_address").is_some());
    let mode =
        service["deploy"]["endpoint_mode"].as_str().unwrap_or(if is_fixed { "dnsrr" } else { "" });
    Ok(EndpointSpec { mode: mode.to_owned(), ports })
}
