//! Maps the addresses of a former LAN to those of the current one.

use std::net::{IpAddr, Ipv4Addr};

use bramble_cluster::{ClusterState, Node, NodeState, Subnet, Timestamp};

use super::history::{LanHistory, Uplink};

/// Replacements for IPv4 addresses. The one with the longest prefix applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressMap {
    moves: Vec<Move>,
    /// When the LAN last changed.
    pub since: Timestamp,
}

/// An address keeps its offset in the subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Move {
    from: Subnet,
    to: Subnet,
}

impl AddressMap {
    /// What follows from the nodes' histories, and from settings that need a node on their subnet.
    pub fn observed(state: &ClusterState) -> Self {
        let members =
            Vec::from_iter(state.task_nodes().map(|node| &**node).filter(|node| !node.has_left));
        let mut ready = members.clone();
        ready.retain(|node| node.status.state == NodeState::Ready);
        let mut map = Self::default();
        for history in ready.iter().filter_map(|node| LanHistory::of(node)) {
            let Some(current) = history.current else { continue };
            for former in &history.former {
                map.add_former(&former.uplink, &current, &ready);
                map.since = map.since.max(former.until);
            }
        }
        let Some((_, lan)) = ready.iter().find_map(|node| node.description.uplink()) else {
            return map;
        };
        let floating_ip = state.cluster().and_then(|cluster| cluster.spec.floating_ip);
        let networks = state.networks().values().filter(|network| network.spec.driver.is_lan());
        // A parent interface can lead to a VLAN on which the node has no address.
        let attached = networks.filter(|network| !network.spec.options.contains_key("parent"));
        let mut needed = Vec::from_iter(attached.flat_map(|network| network.subnets.clone()));
        needed.extend(floating_ip.map(|address| Subnet::new(address, lan.prefix())));
        for from in needed.into_iter().filter(|subnet| subnet.is_ipv4()) {
            if !is_attached(&members, from) && map.address(from.first()).is_none() {
                map.moves.push(Move { from, to: lan });
            }
        }
        if map.since == Timestamp::default() {
            map.since = ready.iter().map(|node| node.status.since).max().unwrap_or_default();
        }
        map.avoid_conflicts(state, lan);
        map
    }

    /// Adds a replacement such as `10.0.0.5=192.168.1.9`, or one with two subnets.
    ///
    /// # Errors
    /// If the text is invalid.
    pub fn insert(&mut self, text: &str) -> Result<(), String> {
        let parse = |side: &str| {
            let single = side.parse::<IpAddr>().ok().map(single);
            single.or_else(|| side.parse().ok()).filter(|subnet| subnet.is_ipv4())
        };
        let sides = text.split_once('=').and_then(|(from, to)| parse(from).zip(parse(to)));
        let Some((from, to)) = sides.filter(|(from, to)| (from.size() == 1) == (to.size() == 1))
        else {
            return Err(format!(
                "invalid mapping `{text}`: expected OLD=NEW with two IPv4 addresses or two subnets"
            ));
        };
        self.moves.retain(|known| known.from != from);
        self.moves.insert(0, Move { from, to });
        Ok(())
    }

    /// Whether it replaces nothing.
    pub const fn is_empty(&self) -> bool {
        self.moves.is_empty()
    }

    /// The replacement of an address, if it has one.
    pub(super) fn address(&self, address: IpAddr) -> Option<IpAddr> {
        let Move { from, to } = self.best(single(address))?;
        to.address(from.offset_of(address)? % to.size()).filter(|new| *new != address)
    }

    /// The replacement of a whole LAN, or of a range in it.
    pub(super) fn subnet(&self, subnet: Subnet) -> Option<Subnet> {
        let Move { from, to } = self.best(subnet)?;
        if from == subnet {
            return Some(to).filter(|to| *to != subnet);
        }
        let first = to.address(from.offset_of(subnet.first())? % to.size())?;
        Some(Subnet::new(first, subnet.prefix().max(to.prefix()))).filter(|new| *new != subnet)
    }

    /// Replaces the addresses and subnets in a text, and returns each old and new one.
    pub fn rewrite(&self, text: &mut String) -> Vec<[String; 2]> {
        let mut found = Vec::new();
        let mut position = 0;
        while let Some(offset) = text[position..].find(|letter: char| letter.is_ascii_digit()) {
            let start = position + offset;
            let rest = &text[start..];
            let word = rest.split(|letter: char| !is_in_word(letter)).next().unwrap_or_default();
            position = start + word.len();
            if text[..start].ends_with(is_in_word) {
                continue;
            }
            if let Some([old, new]) = self.replacement(word.trim_end_matches('.'), rest) {
                text.replace_range(start..start + old.len(), &new);
                position = start + new.len();
                found.push([old, new]);
            }
        }
        found
    }

    /// `rest` begins with `word`, and may continue with a prefix length.
    fn replacement(&self, word: &str, rest: &str) -> Option<[String; 2]> {
        let address = IpAddr::V4(word.parse::<Ipv4Addr>().ok()?);
        let suffix = rest[word.len()..].strip_prefix('/').unwrap_or_default();
        let prefix = suffix.split(|letter: char| !is_in_word(letter)).next().unwrap_or_default();
        let subnet = format!("{word}/{prefix}").parse::<Subnet>().ok();
        match subnet.filter(|subnet| subnet.first() == address) {
            Some(subnet) => Some([format!("{word}/{prefix}"), self.subnet(subnet)?.to_string()]),
            None => Some([word.to_owned(), self.address(address)?.to_string()]),
        }
    }

    fn best(&self, subnet: Subnet) -> Option<Move> {
        let matching = self.moves.iter().filter(|known| known.from.contains_subnet(subnet));
        matching.min_by_key(|known| known.from.size()).copied()
    }

    fn add_former(&mut self, former: &Uplink, current: &Uplink, ready: &[&Node]) {
        let is_gone = !is_attached(ready, former.subnet);
        if is_gone {
            self.moves.push(Move { from: former.subnet, to: current.subnet });
            self.moves.push(Move { from: single(former.address), to: single(current.address) });
        }
        if let Some((old, new)) = former.router.zip(current.router)
            && (is_gone || former.subnet == current.subnet)
            && !ready.iter().any(|node| addresses_of(node).any(|address| address == old))
        {
            self.moves.push(Move { from: single(old), to: single(new) });
        }
    }

    /// The floating IP and fixed addresses must not land on a node, the router or each other.
    fn avoid_conflicts(&mut self, state: &ClusterState, lan: Subnet) {
        let floating_ip = state.cluster().and_then(|cluster| cluster.spec.floating_ip);
        let fixed =
            state.services().values().flat_map(|service| &service.spec.task.fixed_addresses);
        let claimed = Vec::from_iter(floating_ip.into_iter().chain(fixed.copied()));
        for old in &claimed {
            let Some(new) = self.address(*old) else { continue };
            let others = claimed.iter().filter(|other| *other != old);
            let taken = Vec::from_iter(others.map(|other| self.address(*other).unwrap_or(*other)));
            if let Some(free) = free_address(state, lan, new, &taken).filter(|free| *free != new) {
                self.moves.insert(0, Move { from: single(*old), to: single(free) });
            }
        }
    }
}

/// The first address of a LAN from `preferred` on that is not `taken`, and that neither a node nor
/// its router has.
pub(crate) fn free_address(
    state: &ClusterState,
    lan: Subnet,
    preferred: IpAddr,
    taken: &[IpAddr],
) -> Option<IpAddr> {
    let used = Vec::from_iter(state.nodes().values().flat_map(|node| addresses_of(node)));
    let first = lan.offset_of(preferred)?;
    let offsets = (first..lan.size() - 1).chain(2..first).filter(|offset| *offset > 0);
    let mut candidates = offsets.filter_map(|offset| lan.address(offset));
    candidates.find(|address| !used.contains(address) && !taken.contains(address))
}

/// The addresses of a node and of its router.
fn addresses_of(node: &Node) -> impl Iterator<Item = IpAddr> {
    let router = LanHistory::of(node).and_then(|history| history.current?.router);
    let own = node.description.addresses.iter().map(|address| address.ip());
    own.chain(node.description.gateways.iter().copied()).chain(router)
}

/// Whether one of the nodes has an address on a subnet, or a route to it.
fn is_attached(nodes: &[&Node], subnet: Subnet) -> bool {
    let mut networks = nodes.iter().flat_map(|node| &node.description.networks);
    networks.any(|network| network.size() > 1 && network.overlaps(subnet))
}

fn single(address: IpAddr) -> Subnet {
    Subnet::new(address, if address.is_ipv4() { 32 } else { 128 })
}

/// A version number or a host name can contain something that looks like an address.
fn is_in_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '.'
}
