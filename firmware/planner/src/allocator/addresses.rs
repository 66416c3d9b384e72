//! Allocation of free addresses.

use std::{
    cell::OnceCell,
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use bramble_cluster::{
    Address, AttachedContainer, Attachment, ClusterState, ContainerNetwork, LanInterface, Network,
    Subnet, Task, TaskId, TaskSpec, limits,
};

use crate::volumes::wait::Wait;

/// The number of addresses probed before a network counts as full. It exceeds the size of any IPv4
/// network here.
const PROBES_MAX: u64 = 1 << 20;
/// Docker's option for the parent interface of a macvlan or ipvlan network.
const PARENT_OPTION: &str = "parent";

/// Where the search for a free address starts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Seed<'a> {
    /// The ID of a task or standalone container.
    Container(u128),
    /// The name of a service, so that it gets the same virtual IP when it is created again.
    Service(&'a str),
}

impl Seed<'_> {
    /// Containers start in the upper half of a network with virtual IPs, away from the address of
    /// a service that is removed for a while.
    fn start(self, size: u64, has_virtual_ips: bool) -> u64 {
        let below =
            |seed: u128, end: u64| u64::try_from(seed % u128::from(end.max(1))).unwrap_or(0);
        match self {
            Self::Container(id) if has_virtual_ips => size / 2 + below(id, size * 7 / 16),
            Self::Container(id) => below(id, size),
            Self::Service(name) => {
                // FNV-1a. Changing it would move the addresses of redeployed services.
                let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
                below(name.bytes().fold(0x811c_9dc5, step).into(), size / 2)
            }
        }
    }
}

/// Allocates unique addresses, including within one plan.
#[derive(Debug)]
pub(crate) struct Addresses<'a> {
    state: &'a ClusterState,
    ingress: Option<&'a Network>,
    /// The addresses allocated by this plan.
    taken: BTreeSet<Address>,
    /// Exhausted subnets, cached to avoid repeating the search.
    full: BTreeSet<Subnet>,
    /// The fixed addresses of all services, which nothing else may get.
    fixed: OnceCell<BTreeSet<IpAddr>>,
    /// The addresses that gated tasks have had. They come last: a stale gate still admits them.
    gated: OnceCell<BTreeSet<Address>>,
}

impl<'a> Addresses<'a> {
    pub(crate) fn new(state: &'a ClusterState) -> Self {
        Self {
            state,
            ingress: state.ingress(),
            taken: BTreeSet::new(),
            full: BTreeSet::new(),
            fixed: OnceCell::new(),
            gated: OnceCell::new(),
        }
    }

    /// Allocates a task's addresses: one per family on each of its networks and the ingress
    /// network. Fails with a reason if one is exhausted.
    pub(crate) fn for_task(&mut self, spec: &TaskSpec, id: TaskId) -> Result<Vec<Address>, Wait> {
        // There is no ingress network while a live node lacks network support. Tasks then use the
        // host's.
        let Some(ingress) = self.ingress else { return Ok(Vec::new()) };
        if spec.network() != ContainerNetwork::Own {
            return Ok(Vec::new());
        }
        let mut allocated: Vec<Address> = Vec::with_capacity(spec.networks.len() + 1);
        let named = spec.networks.iter().filter_map(|it| self.state.network(&it.target));
        for network in named.chain([ingress]) {
            if allocated.iter().any(|address| address.network == network.id) {
                continue;
            }
            let chosen = network.subnets.iter().try_for_each(|subnet| {
                allocated.push(
                    match spec.fixed_addresses.iter().find(|ip| subnet.contains(**ip)) {
                        Some(ip) => self.take_fixed(Address { network: network.id, ip: *ip })?,
                        None => self
                            .choose(network, *subnet, Seed::Container(id.bits()))
                            .ok_or_else(|| Wait::Blocked(exhausted_message(network)))?,
                    },
                );
                Ok(())
            });
            if let Some(reason) = chosen.err().or_else(|| {
                network.subnets.is_empty().then(|| Wait::Blocked(exhausted_message(network)))
            }) {
                allocated.iter().for_each(|address| {
                    self.taken.remove(address);
                });
                return Err(reason);
            }
        }
        Ok(allocated)
    }

    fn take_fixed(&mut self, address: Address) -> Result<Address, Wait> {
        let is_free = !self.state.is_taken(&address) && self.taken.insert(address);
        is_free.then_some(address).ok_or(Wait::Address(address.ip))
    }

    /// Allocates a free address. The search starts at an offset derived from `seed`, which avoids
    /// immediate reuse.
    pub(crate) fn choose(
        &mut self,
        network: &Network,
        subnet: Subnet,
        seed: Seed<'_>,
    ) -> Option<Address> {
        if self.full.contains(&subnet) {
            return None;
        }
        let range =
            network.subnet_spec(subnet).and_then(|requested| requested.range).unwrap_or(subnet);
        let last = subnet.address(subnet.size() - 1);
        // On the LAN, the nodes' own addresses are taken too.
        let is_lan = network.spec.driver.is_lan();
        let nodes = is_lan.then(|| self.state.nodes().values()).into_iter().flatten();
        let members = nodes.flat_map(|node| &node.description.addresses).map(SocketAddr::ip);
        let members: BTreeSet<IpAddr> = members.collect();
        let first = if network.spec.is_ingress { node_address_count(subnet) + 1 } else { 1 };
        let gateway = network.gateway(subnet);
        let reserved = network.subnet_spec(subnet).map(|requested| &requested.reserved);
        let fixed = self.fixed.get_or_init(|| {
            self.state
                .services()
                .values()
                .flat_map(|it| &it.spec.task.fixed_addresses)
                .copied()
                .collect()
        });
        let gated = self.gated.get_or_init(|| {
            let services = self.state.services().values().filter(|it| it.is_gated);
            let tasks = services.flat_map(|it| self.state.tasks_of(it.id));
            tasks.flat_map(|task| &task.addresses).copied().collect()
        });
        let try_reserve = |address: &Address| {
            subnet.offset_of(address.ip).is_some_and(|offset| offset >= first)
                && Some(address.ip) != last
                && Some(address.ip) != gateway
                && !members.contains(&address.ip)
                && !fixed.contains(&address.ip)
                && reserved.is_none_or(|reserved| reserved.values().all(|ip| *ip != address.ip))
                && !self.state.is_taken(address)
                && self.taken.insert(*address)
        };
        // For IPv6, the lowest addresses suffice and are short.
        let size = if subnet.is_ipv4() { range.size() } else { range.size().min(PROBES_MAX) };
        let start = seed.start(size, !is_lan && !network.spec.is_ingress);
        let offsets = (0..size.min(PROBES_MAX)).map(|step| (start + step) % size);
        let ips = offsets.filter_map(|offset| range.address(offset));
        let all = ips.map(|ip| Address { network: network.id, ip });
        let reused = all.clone().filter(|it| gated.contains(it));
        let found = all.filter(|it| !gated.contains(it)).chain(reused).find(try_reserve);
        if found.is_none() {
            self.full.insert(subnet);
        }
        found
    }
}

/// The number of leading ingress addresses reserved for nodes, indexed by node number.
pub(crate) fn node_address_count(ingress: Subnet) -> u64 {
    (ingress.size() / 4).min(limits::NODE_NUMBER.into())
}

/// The error message for an exhausted network.
pub(crate) fn exhausted_message(network: &Network) -> String {
    let requested = network.spec.subnets.first().and_then(|requested| requested.range);
    match requested.or_else(|| network.subnets.first().copied()) {
        Some(subnet) => {
            format!("network {} has no free addresses in {subnet}", network.spec.name)
        }
        None => format!("network {} has no subnet yet", network.spec.name),
    }
}

/// Whether one of a task's explicit overlay networks provides egress.
fn has_explicit_egress(state: &ClusterState, task: &Task) -> bool {
    let mut networks = task.addresses.iter().filter_map(|it| state.networks().get(&it.network));
    networks.any(|network| {
        let spec = &network.spec;
        !spec.is_ingress && !spec.is_internal && !spec.driver.is_lan()
    })
}

/// A task's macvlan and ipvlan attachments.
pub(crate) fn lan_interfaces(state: &ClusterState, task: &Task) -> Vec<LanInterface> {
    let mut needs_egress = !has_explicit_egress(state, task);
    let mut interfaces = Vec::new();
    for address in &task.addresses {
        let Some(network) = state.networks().get(&address.network) else { continue };
        let subnet = network.subnet_of(address.ip);
        let Some(subnet) = subnet.filter(|_| network.spec.driver.is_lan()) else { continue };
        let gateway = network.gateway(subnet);
        let gateway = gateway.filter(|_| needs_egress && !network.spec.is_internal);
        needs_egress &= gateway.is_none();
        interfaces.push(LanInterface {
            network: network.id,
            driver: network.spec.driver,
            parent: network.spec.options.get(PARENT_OPTION).cloned().unwrap_or_default(),
            ip: address.ip,
            subnet,
            gateway,
        });
    }
    interfaces
}

/// A standalone container's network attachments.
pub(crate) fn overlay_attachments(
    state: &ClusterState,
    attached: &AttachedContainer,
) -> Vec<Attachment> {
    let attachment = |address: &Address| {
        let network = state.networks().get(&address.network)?;
        let (subnet, has_egress) = (network.subnet_of(address.ip)?, !network.spec.is_internal);
        Some(Attachment { network: network.id, ip: address.ip, subnet, has_egress })
    };
    attached.addresses.iter().filter_map(attachment).collect()
}

/// A task's overlay attachments.
pub(crate) fn attachments(state: &ClusterState, task: &Task) -> Vec<Attachment> {
    let attachment = |address: &Address| {
        let network = state.networks().get(&address.network)?;
        let subnet = network.subnet_of(address.ip)?;
        if network.spec.driver.is_lan() {
            return None;
        }
        // Egress uses the ingress network, unless all the task's networks are internal or on the
        // LAN. The ingress network has no IPv6.
        let has_egress = match network.spec.is_ingress {
            true => task.addresses.len() == 1 || has_explicit_egress(state, task),
            false => address.ip.is_ipv6() && !network.spec.is_internal,
        };
        Some(Attachment { network: network.id, ip: address.ip, subnet, has_egress })
    };
    task.addresses.iter().filter_map(attachment).collect()
}
