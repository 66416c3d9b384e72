//! The lab gateway: the host acts as the router for a lab's nodes.
//!
//! Each such lab gets an unused subnet and one interface on the host. The host forwards and
//! masquerades only that subnet's traffic, and blocks inbound connections.
//!
//! Replies arrive on the host's own interfaces, so those must forward too. Interfaces that did not
//! are *opened* while any lab exists, with rules that block new forwarded connections. The rules
//! also record which interfaces were opened, so that the last lab can restore them.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use bramble_cluster::Subnet;
use nlink::{
    Route,
    netlink::{
        Connection, Nftables,
        nftables::{
            BaseChain, Chain, CtState, CtStatus, Family, FilterHook, Hook, NatHook, Policy,
            Priority, Rule,
        },
        sysctl,
    },
};

use crate::{
    netlink::{KernelError, failed_to},
    segment::PREFIX_LENGTH,
};

/// Private ranges for labs that home routers and Docker do not use. The second is for corporate
/// networks that route all of 10.0.0.0/8.
const RANGES: [[u8; 2]; 2] = [[10, 67], [172, 16]];
/// The name prefix of the interfaces and nftables tables.
const PREFIX: &str = "bramble-lab";
/// The chain that has a rule for each opened interface, with its name as the comment.
const OPENED: &str = "opened";
/// Routes with a prefix this short count as default routes, not as subnets in use.
const DEFAULT_ROUTE_PREFIX: u8 = 7;
const ALL_FORWARDING: &str = "net.ipv4.ip_forward";

/// A lab's subnet, host interface and nftables table, all derived from one number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gateway {
    number: u16,
}

impl Gateway {
    /// The gateway of that number.
    pub fn new(number: u16) -> Self {
        Self { number }
    }

    /// Lists, in order, the gateways whose subnet overlaps no host address or route.
    ///
    /// # Errors
    /// Fails if the addresses or routes cannot be listed.
    pub async fn free() -> Result<Vec<Self>, KernelError> {
        let host =
            Connection::<Route>::new().map_err(failed_to("open the host's network namespace"))?;
        let addresses = host.get_addresses().await.map_err(failed_to("list the addresses"))?;
        let routes = host.get_routes().await.map_err(failed_to("list the routes"))?;
        let addresses = addresses.iter().filter_map(|address| {
            Some(Subnet::new(*address.primary_address()?, address.prefix_len()))
        });
        let routes = routes
            .iter()
            .filter(|route| route.dst_len() > DEFAULT_ROUTE_PREFIX)
            .filter_map(|route| Some(Subnet::new(*route.destination()?, route.dst_len())));
        Ok(free_gateways(&addresses.chain(routes).collect::<Vec<_>>()))
    }

    /// The gateway's number.
    pub fn number(self) -> u16 {
        self.number
    }

    /// The first address of the gateway's subnet.
    pub fn network(self) -> Ipv4Addr {
        let [range, third] = self.number.to_be_bytes();
        let [first, second] = RANGES[usize::from(range) % RANGES.len()];
        Ipv4Addr::new(first, second, third, 0)
    }

    /// The name of the host's interface, and of the nftables table.
    pub fn interface(self) -> String {
        format!("{PREFIX}{}", self.number)
    }

    /// Allows outbound connections and blocks inbound ones. The interface must exist.
    ///
    /// # Errors
    /// Fails if the kernel rejects a change, for example because it lacks nftables.
    pub async fn open(self) -> Result<(), KernelError> {
        let rules =
            Connection::<Nftables>::new().map_err(failed_to("open the host's firewall rules"))?;
        let mut opened = opened_by(&rules, |_| true).await?;
        if !is_forwarding_global()? {
            opened.extend(non_forwarding_interfaces().await?);
        }
        // Install the rules before enabling forwarding.
        self.write_rules(&rules, &opened).await?;
        set_forwarding(&self.interface(), true)?;
        opened.iter().try_for_each(|name| set_forwarding(name, true))
    }

    /// Reverts [`Gateway::open`] and removes the interface. Idempotent.
    ///
    /// # Errors
    /// Fails if the kernel rejects a change.
    pub async fn close(self) -> Result<(), KernelError> {
        let interface = self.interface();
        let rules =
            Connection::<Nftables>::new().map_err(failed_to("open the host's firewall rules"))?;
        let opened = opened_by(&rules, |table| table == interface).await?;
        let by_others = opened_by(&rules, |table| table != interface).await?;
        // Leave forwarding on if it has since been enabled globally.
        if !is_forwarding_global()? {
            opened.difference(&by_others).try_for_each(|name| set_forwarding(name, false))?;
        }
        let removed = rules.del_table_if_exists(interface.as_str(), Family::Ip).await;
        removed.map_err(failed_to(format!("remove the rules of {interface}")))?;
        let host =
            Connection::<Route>::new().map_err(failed_to("open the host's network namespace"))?;
        let removed = host.del_link_if_exists(interface.as_str()).await;
        removed.map_err(failed_to(format!("remove {interface}"))).map(drop)
    }

    /// Lists the forward chains with a drop policy, such as Docker's `ip filter FORWARD`. They
    /// block the nodes' outbound traffic.
    ///
    /// # Errors
    /// Fails if the chains cannot be listed.
    pub async fn dropping_chains() -> Result<Vec<String>, KernelError> {
        let rules =
            Connection::<Nftables>::new().map_err(failed_to("open the host's firewall rules"))?;
        let chains =
            rules.list_chains().await.map_err(failed_to("list the host's firewall rules"))?;
        let is_closed = |family: Family, hook: Option<u32>, policy: Option<u32>| {
            matches!(family, Family::Ip | Family::Inet)
                && hook == Some(Hook::Forward.number(family))
                && policy == Some(Policy::Drop.to_u32())
        };
        let closed = chains.iter().filter(|it| is_closed(it.family, it.hook, it.policy));
        Ok(closed.map(|it| format!("{} {} {}", it.family.name(), it.table, it.name)).collect())
    }

    async fn write_rules(
        self,
        rules: &Connection<Nftables>,
        opened: &BTreeSet<String>,
    ) -> Result<(), KernelError> {
        let interface = self.interface();
        let (table, network) = (interface.as_str(), self.network());
        let write_error = failed_to(format!("write the rules of {interface}"));
        // A lab whose directory was lost may have left its table behind.
        let removed = rules.del_table_if_exists(table, Family::Ip).await;
        removed.map_err(failed_to(format!("remove the old rules of {interface}")))?;
        let chain = |name: &str| Chain::new(table, name).map(|chain| chain.family(Family::Ip));
        let forward = BaseChain::filter(FilterHook::Forward, Priority::Filter);
        let nat = BaseChain::nat(NatHook::Postrouting, Priority::SrcNat);
        let chains =
            chain(OPENED).and_then(|guard| Ok((guard, chain("forward")?, chain("leaving")?)));
        let (guard, forward_chain, nat_chain) = chains.map_err(&write_error)?;
        let rule = |chain: &str| Rule::new(table, chain).family(Family::Ip);
        let own_source = |rule: Rule| rule.match_saddr_v4(network, PREFIX_LENGTH);
        let mut batch = rules.transaction().add_table(table, Family::Ip).add_chain(guard);
        for name in opened {
            batch = batch.add_rule(rule(OPENED).match_iif(name).drop().comment(name));
        }
        let to_guard = rule("forward").try_jump(OPENED).map_err(&write_error)?;
        let batch = batch
            .add_chain(forward_chain.base(forward))
            .add_rule(
                rule("forward").match_ct_state(CtState::ESTABLISHED | CtState::RELATED).accept(),
            )
            .add_rule(rule("forward").match_oif(table).drop())
            .add_rule(own_source(rule("forward").match_iif(table)).accept())
            .add_rule(rule("forward").match_iif(table).drop())
            // Docker may start later and publish its own ports.
            .add_rule(rule("forward").match_ct_status(CtStatus::DST_NAT).accept())
            .add_rule(to_guard)
            .add_chain(nat_chain.base(nat))
            .add_rule(own_source(rule("leaving")).match_oif_not(table).masquerade());
        batch.commit(rules).await.map_err(write_error)
    }
}

/// The gateways whose subnets overlap none of these.
fn free_gateways(taken: &[Subnet]) -> Vec<Gateway> {
    let last = u16::try_from(RANGES.len() * 256).unwrap_or(u16::MAX);
    let subnet = |gateway: Gateway| Subnet::new(IpAddr::V4(gateway.network()), PREFIX_LENGTH);
    (0..last)
        .map(Gateway::new)
        .filter(|gateway| !taken.iter().any(|taken| taken.overlaps(subnet(*gateway))))
        .collect()
}

/// The opened interfaces recorded in the lab tables that match `is_match`.
async fn opened_by(
    rules: &Connection<Nftables>,
    is_match: impl Fn(&str) -> bool,
) -> Result<BTreeSet<String>, KernelError> {
    let tables = rules.list_tables_in(Family::Ip).await;
    let tables = tables.map_err(failed_to("list the host's firewall rules"))?;
    let mut opened = BTreeSet::new();
    for table in tables.iter().filter(|it| it.name.starts_with(PREFIX) && is_match(&it.name)) {
        match rules.list_rules(&table.name, Family::Ip).await {
            Ok(rules) => {
                let guards = rules.into_iter().filter(|rule| rule.chain == OPENED);
                opened.extend(guards.filter_map(|rule| rule.comment_text));
            }
            // Another lab is being removed concurrently.
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                return Err(failed_to(format!("read the rules of {}", table.name))(error));
            }
        }
    }
    Ok(opened)
}

/// The host's interfaces that are up and do not forward, excluding lab interfaces.
async fn non_forwarding_interfaces() -> Result<Vec<String>, KernelError> {
    let host =
        Connection::<Route>::new().map_err(failed_to("open the host's network namespace"))?;
    let links = host.get_links().await.map_err(failed_to("list the network interfaces"))?;
    let mut closed = Vec::new();
    for link in links.iter().filter(|link| link.is_up() && !link.is_loopback()) {
        let Some(name) = link.name().filter(|name| !name.starts_with(PREFIX)) else { continue };
        match sysctl::get(&forwarding(name)) {
            Ok(value) if value == "0" => closed.push(name.to_owned()),
            Err(error) if !error.is_not_found() => {
                return Err(failed_to("read the IP forwarding setting")(error));
            }
            _ => {}
        }
    }
    Ok(closed)
}

fn is_forwarding_global() -> Result<bool, KernelError> {
    let value = sysctl::get(ALL_FORWARDING).map_err(failed_to("read the IP forwarding setting"))?;
    Ok(value != "0")
}

fn set_forwarding(interface: &str, is_on: bool) -> Result<(), KernelError> {
    match sysctl::set(&forwarding(interface), if is_on { "1" } else { "0" }) {
        Err(error) if !error.is_not_found() => {
            Err(failed_to(format!("set IP forwarding on {interface}"))(error))
        }
        _ => Ok(()),
    }
}

fn forwarding(interface: &str) -> String {
    sysctl::ipv4_conf_key(interface, "forwarding")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_free(taken: &[&str]) -> Option<String> {
        let taken: Vec<_> =
            taken.iter().map(|text| text.parse().expect("parse the subnet")).collect();
        free_gateways(&taken).first().map(|gateway| gateway.network().to_string())
    }

    #[test]
    fn a_lab_gets_the_first_unused_subnet() {
        assert_eq!(first_free(&[]).as_deref(), Some("10.67.0.0"));
        let taken = ["10.67.0.0/24", "10.67.1.7/32", "192.168.1.0/24", "fd00::/8"];
        assert_eq!(first_free(&taken).as_deref(), Some("10.67.2.0"));
        assert_eq!(first_free(&["10.0.0.0/8"]).as_deref(), Some("172.16.0.0"));
        assert_eq!(first_free(&["10.0.0.0/8", "172.16.0.0/12"]), None);
    }

    #[test]
    fn every_gateway_has_an_interface_and_a_subnet_of_its_own() {
        let all = free_gateways(&[]);
        let interfaces: BTreeSet<_> = all.iter().map(|it| it.interface()).collect();
        let networks: BTreeSet<_> = all.iter().map(|it| it.network()).collect();
        assert_eq!((interfaces.len(), networks.len()), (512, 512));
        assert!(interfaces.iter().all(|name| name.len() <= 15), "the kernel rejects longer names");
    }
}
