//! A container's addresses and routes, which can change while it runs.
//!
//! Both ends have static neighbour entries, so traffic waits for neither address resolution nor
//! duplicate address detection.

use std::{
    net::{IpAddr, Ipv6Addr},
    path::Path,
};

use bramble_cluster::{Attachment, ContainerId, Subnet};
use nlink::{
    Ipv4Address, Ipv4Route, Ipv6Address, Ipv6Route, Route,
    netlink::{Connection, Error, neigh::Neighbor, types::route::RouteScope},
};

use super::{HOST_MAC, INTERFACE, LinkError, failed_to, interface};
use crate::linked::{RESOLVER, RESOLVER_INSIDE};

/// The `local` routing table, which precedes any table that a VPN in the container adds.
const LOCAL_TABLE: u32 = 255;
/// The loopback's interface index in every namespace.
const LOOPBACK: u32 = 1;
/// A container's IPv6 gateway. It stands for the node, which does not have this address.
const GATEWAY: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
/// The metric of a subnet's on-link route, which exists only for programs that detect their local
/// network. The route via the node has a lower one, so no proxy ARP or NDP is needed.
const ON_LINK_METRIC: u32 = 2_048;

/// Both ends of a container's link.
pub(super) struct VethPair {
    id: ContainerId,
    host: Connection<Route>,
    inside: Connection<Route>,
    /// Interface indexes on the node and in the container. Names would cost a lookup per request.
    host_index: u32,
    container_index: u32,
}

impl VethPair {
    pub(super) async fn new(
        id: ContainerId,
        host: Connection<Route>,
        inside: Connection<Route>,
    ) -> Result<Self, LinkError> {
        let explain = failed_to("find the link", id);
        let host_index = host.resolve_interface(&interface(id).into()).await.map_err(&explain)?;
        let container_index =
            inside.resolve_interface(&INTERFACE.into()).await.map_err(&explain)?;
        Ok(Self { id, host, inside, host_index, container_index })
    }

    /// Opens an existing link.
    pub(super) async fn open(id: ContainerId, namespace: &Path) -> Result<Self, LinkError> {
        let host = Connection::<Route>::new().map_err(failed_to("open a netlink socket", id))?;
        let inside = Connection::<Route>::new_in(namespace);
        Self::new(id, host, inside.map_err(failed_to("open the namespace", id))?).await
    }

    /// Brings up a new link.
    pub(super) async fn bring_up(&self) -> Result<(), Error> {
        self.host.set_link_up_by_index(self.host_index).await?;
        self.inside.set_link_up_by_index(LOOPBACK).await?;
        self.inside.set_link_up_by_index(self.container_index).await?;
        let host =
            Neighbor::with_index_v4(self.container_index, RESOLVER.0).lladdr(HOST_MAC).permanent();
        self.inside.add_neighbor(host).await
    }

    /// Applies the difference between two sets of attachments.
    pub(super) async fn apply_attachments(
        &self,
        before: &[Attachment],
        after: &[Attachment],
    ) -> Result<(), LinkError> {
        let failed_to = |action| failed_to(action, self.id);
        let has = |attachments: &[Attachment], ip: IpAddr| {
            attachments.iter().any(|attachment| attachment.ip == ip)
        };
        if !before.iter().any(|attachment| attachment.ip.is_ipv4()) {
            // An interface loses its routes with its last address.
            let to_node = Ipv4Route::new(RESOLVER.0, 32)
                .dev_index(self.container_index)
                .scope(RouteScope::Link);
            let result = self.inside.replace_route(to_node).await;
            result.map_err(failed_to("add a route to the node"))?;
            let to_resolver = Ipv4Route::new(RESOLVER_INSIDE, 32)
                .gateway(RESOLVER.0)
                .dev_index(self.container_index);
            let result = self.inside.replace_route(to_resolver.onlink().table(LOCAL_TABLE)).await;
            result.map_err(failed_to("add a route to the resolver"))?;
        }
        for attachment in after.iter().filter(|attachment| !has(before, attachment.ip)) {
            self.add(attachment).await.map_err(failed_to("assign an address"))?;
        }
        let (old, new) = (routes(before), routes(after));
        // A container from an older release lacks the subnet route of its last network.
        for route in new.iter().filter(|route| route.0.prefix() != 0 || !old.contains(route)) {
            self.replace_route(route).await.map_err(failed_to("add a route"))?;
        }
        for (to, _) in old.iter().filter(|(to, _)| !new.iter().any(|(other, _)| other == to)) {
            let removed = match to.first() {
                IpAddr::V4(first) => {
                    let route = Ipv4Route::new(first, to.prefix()).dev_index(self.container_index);
                    self.inside.del_route_if_exists(route.scope(RouteScope::Nowhere)).await
                }
                IpAddr::V6(first) => {
                    let route = Ipv6Route::new(first, to.prefix()).dev_index(self.container_index);
                    self.inside.del_route_if_exists(route).await
                }
            };
            removed.map_err(failed_to("remove a route"))?;
        }
        for attachment in before.iter().filter(|attachment| !has(after, attachment.ip)) {
            self.remove(attachment).await.map_err(failed_to("remove an address"))?;
        }
        Ok(())
    }

    /// Makes `primary` the source address of the ingress network's routes. A UDP server on all
    /// addresses then replies from the one at which its requests arrive.
    pub(super) async fn set_source_address(
        &self,
        primary: IpAddr,
        ingress: &Attachment,
    ) -> Result<(), Error> {
        self.replace_route(&(ingress.subnet, primary)).await?;
        self.replace_route(&(Subnet::new(primary, 0), primary)).await
    }

    /// Assigns link-local addresses. They must come last: the kernel sends DNS queries from the
    /// interface's first IPv4 address.
    pub(super) async fn add_link_local(&self, ips: &[IpAddr]) -> Result<(), LinkError> {
        for ip in ips {
            let prefix = link_local_prefix(*ip);
            let added = match *ip {
                IpAddr::V4(ip) => {
                    self.inside
                        .replace_address(Ipv4Address::with_index(self.container_index, ip, prefix))
                        .await
                }
                IpAddr::V6(ip) => {
                    let address = Ipv6Address::with_index(self.container_index, ip, prefix).nodad();
                    self.inside.replace_address(address).await
                }
            };
            added.map_err(failed_to("assign a link-local address", self.id))?;
        }
        Ok(())
    }

    pub(super) async fn remove_link_local(&self, ips: &[IpAddr]) -> Result<(), LinkError> {
        for ip in ips {
            let removed = self.inside.del_address_if_exists(INTERFACE, *ip, link_local_prefix(*ip));
            removed.await.map_err(failed_to("remove a link-local address", self.id))?;
        }
        Ok(())
    }

    async fn add(&self, attachment: &Attachment) -> Result<(), Error> {
        let prefix = attachment.subnet.prefix();
        match attachment.ip {
            IpAddr::V4(ip) => {
                let address = Ipv4Address::with_index(self.container_index, ip, prefix);
                self.inside.add_address(address.metric(ON_LINK_METRIC)).await?;
                let route =
                    Ipv4Route::new(ip, 32).dev_index(self.host_index).scope(RouteScope::Link);
                self.host.replace_route(route).await
            }
            IpAddr::V6(ip) => {
                let link = self.inside.get_link_by_index(self.container_index).await?;
                let hardware = link.as_ref().and_then(|link| link.address()?.try_into().ok());
                let hardware: [u8; 6] = hardware.unwrap_or_default();
                let gateway = Neighbor::with_index_v6(self.container_index, GATEWAY)
                    .lladdr(HOST_MAC)
                    .permanent();
                self.inside.replace_neighbor(gateway).await?;
                let address = Ipv6Address::with_index(self.container_index, ip, prefix).nodad();
                self.inside.add_address(address.metric(ON_LINK_METRIC)).await?;
                let container =
                    Neighbor::with_index_v6(self.host_index, ip).lladdr(hardware).permanent();
                self.host.replace_neighbor(container).await?;
                self.host.replace_route(Ipv6Route::new(ip, 128).dev_index(self.host_index)).await
            }
        }
    }

    async fn remove(&self, attachment: &Attachment) -> Result<(), Error> {
        let ip = attachment.ip;
        // Older releases assigned addresses with a host prefix.
        for prefix in [attachment.subnet.prefix(), if ip.is_ipv4() { 32 } else { 128 }] {
            self.inside.del_address_if_exists(INTERFACE, ip, prefix).await?;
        }
        let removed = match ip {
            IpAddr::V4(ip) => {
                let route =
                    Ipv4Route::new(ip, 32).dev_index(self.host_index).scope(RouteScope::Nowhere);
                self.host.del_route_if_exists(route).await
            }
            IpAddr::V6(ip) => {
                self.host
                    .del_route_if_exists(Ipv6Route::new(ip, 128).dev_index(self.host_index))
                    .await
            }
        };
        removed.map(drop)
    }

    async fn replace_route(&self, (to, from): &(Subnet, IpAddr)) -> Result<(), Error> {
        match (to.first(), from) {
            (IpAddr::V4(first), IpAddr::V4(from)) => {
                let route = Ipv4Route::new(first, to.prefix())
                    .gateway(RESOLVER.0)
                    .dev_index(self.container_index);
                self.inside.replace_route(route.prefsrc(*from)).await
            }
            (IpAddr::V6(first), IpAddr::V6(from)) => {
                let route = Ipv6Route::new(first, to.prefix())
                    .gateway(GATEWAY)
                    .dev_index(self.container_index);
                self.inside.replace_route(route.prefsrc(*from)).await
            }
            _ => Ok(()),
        }
    }
}

/// Whether a container can have this as a link-local address. Its gateways' addresses are excluded.
pub fn is_assignable_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local() && ip != RESOLVER.0,
        IpAddr::V6(ip) => ip.is_unicast_link_local() && ip != GATEWAY,
    }
}

/// A /16 would contain the gateway, and make the address the source of DNS queries.
const fn link_local_prefix(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { 32 } else { 64 }
}

/// A container's routes as (destination, source address). The last attachment of each address
/// family provides the default route.
fn routes(attachments: &[Attachment]) -> Vec<(Subnet, IpAddr)> {
    let mut routes = Vec::new();
    for is_ipv4 in [true, false] {
        let in_family: Vec<&Attachment> =
            attachments.iter().filter(|attachment| attachment.ip.is_ipv4() == is_ipv4).collect();
        routes.extend(in_family.iter().map(|attachment| (attachment.subnet, attachment.ip)));
        routes.extend(
            in_family.last().map(|attachment| (Subnet::new(attachment.ip, 0), attachment.ip)),
        );
    }
    routes
}

#[cfg(test)]
mod tests {
    use bramble_cluster::NetworkId;

    use super::*;

    #[test]
    fn the_last_attachment_of_each_family_has_the_default_route() {
        let attachment = |ip: &str, subnet: &str| Attachment {
            network: NetworkId::default(),
            ip: ip.parse().unwrap(),
            subnet: subnet.parse().unwrap(),
            has_egress: true,
        };
        let routes = routes(&[
            attachment("10.0.1.2", "10.0.1.0/24"),
            attachment("fd00::2", "fd00::/64"),
            attachment("10.0.0.2", "10.0.0.0/24"),
        ]);
        let routes: Vec<_> = routes.iter().map(|(to, from)| format!("{to} {from}")).collect();
        assert_eq!(
            routes,
            [
                "10.0.1.0/24 10.0.1.2",
                "10.0.0.0/24 10.0.0.2",
                "0.0.0.0/0 10.0.0.2",
                "fd00::/64 fd00::2",
                "::/0 fd00::2"
            ]
        );
    }
}
