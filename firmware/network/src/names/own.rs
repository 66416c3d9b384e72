//! DNS names that the map does not have: those on node-local networks, and a Compose task's own.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use bramble_cluster::{ContainerId, NetworkId, NetworkMap, Subnet};
use domain::base::iana::Rtype;

use super::{
    DnsClient,
    answer::{Answer, Question, Record, is_shared, matches_type, parse_reverse_name},
};
use crate::linked::{Identity, LinkMap};

/// The container names on each node-local network, and those of Compose tasks for themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnNames {
    networks: BTreeMap<NetworkId, Network>,
    /// Each Compose task's identity, with its addresses on the primary network.
    identities: BTreeMap<ContainerId, (Identity, Vec<IpAddr>)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Network {
    name: String,
    subnets: BTreeSet<Subnet>,
    /// Addresses by lower-case name. Several containers may share a name.
    containers: BTreeMap<String, BTreeSet<IpAddr>>,
    /// Whether names resolve only through `--link`.
    is_nameless: bool,
    /// The primary name of each address.
    names: BTreeMap<IpAddr, String>,
}

impl OwnNames {
    /// The names of these containers.
    pub(crate) fn of(containers: &LinkMap) -> Self {
        let mut networks: BTreeMap<NetworkId, Network> = BTreeMap::new();
        for container in containers.values() {
            for attachment in &container.attachments {
                let Some(own) = container.own_networks.get(&attachment.network) else { continue };
                let network = networks.entry(attachment.network).or_default();
                network.name = own.name.to_ascii_lowercase();
                network.is_nameless = own.is_nameless;
                network.subnets.insert(attachment.subnet);
                for name in &own.names {
                    let name = name.to_ascii_lowercase();
                    network.containers.entry(name).or_default().insert(attachment.ip);
                }
                if let Some(first) = own.names.first() {
                    network.names.insert(attachment.ip, format!("{first}.{}", own.name));
                }
            }
        }
        let identities = containers.iter().filter_map(|(id, container)| {
            let identity = container.identity.clone()?;
            let attachments =
                container.attachments.iter().filter(|it| it.network == identity.primary.network);
            let ips = attachments.map(|attachment| attachment.ip).collect();
            Some((*id, (identity, ips)))
        });
        Self { networks, identities: identities.collect() }
    }

    /// Answers a Compose task that asks for its own name, unless other replicas serve under it.
    /// It can neither bind a virtual IP nor reach itself there before it is healthy.
    pub(super) fn answer_own_name(
        &self,
        question: &Question,
        client: &DnsClient,
        map: &NetworkMap,
    ) -> Option<Answer> {
        let (identity, ips) = self.identities.get(&client.container)?;
        let name = identity.names.iter().find(|it| it.eq_ignore_ascii_case(&question.name))?;
        let matching = ips.iter().copied().filter(|ip| matches_type(question.kind, *ip));
        (!is_shared(name, identity.primary.network, identity.replica, map))
            .then(|| Answer::Known(matching.map(Record::Address).collect()))
    }

    /// Whether a network is node-local.
    pub(super) fn has(&self, network: NetworkId) -> bool {
        self.networks.contains_key(&network)
    }

    /// Answers a container's question. Returns `None` if the lookup should continue elsewhere.
    pub(super) fn answer(&self, question: &Question, client: &DnsClient) -> Option<Answer> {
        let mut name = question.name.to_ascii_lowercase();
        let own = || client.networks.iter().filter_map(|id| self.networks.get(id));
        if let Some(ip) = parse_reverse_name(&name) {
            let network = own().find(|network| network.subnets.iter().any(|it| it.contains(ip)))?;
            let Some(name) = network.names.get(&ip) else { return Some(Answer::NxDomain) };
            let matches_type = question.kind == Rtype::PTR || question.kind == Rtype::ANY;
            let record = matches_type.then(|| Record::Name(name.clone()));
            return Some(Answer::Known(record.into_iter().collect()));
        }
        let link = client.links.iter().find(|(own, _)| own.eq_ignore_ascii_case(&name));
        let is_linked = link.is_some();
        if let Some((_, target)) = link {
            name = target.to_ascii_lowercase();
        }
        let known = own().filter(|network| is_linked || !network.is_nameless);
        let found = known.into_iter().find_map(|network| {
            let qualified = || name.strip_suffix(&network.name)?.strip_suffix('.');
            let named = network.containers.get(&name);
            named.or_else(|| network.containers.get(qualified()?))
        })?;
        let matching = found.iter().filter(|ip| matches_type(question.kind, **ip));
        Some(Answer::Known(matching.copied().map(Record::Address).collect()))
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{Attachment, ContainerId};

    use super::*;
    use crate::linked::{LinkedContainer, NodeNetwork};

    fn container(network: u8, last: u8, names: &[&str]) -> LinkedContainer {
        let id = NetworkId::from_random(network.into());
        let subnet = Subnet::new([172, 18, network, 0].into(), 24);
        let ip = [172, 18, network, last].into();
        let own = NodeNetwork {
            name: format!("net{network}"),
            gateways: Vec::new(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            is_nameless: network == 9,
        };
        LinkedContainer {
            attachments: vec![Attachment { network: id, ip, subnet, has_egress: true }],
            own_networks: [(id, own)].into(),
            ..LinkedContainer::default()
        }
    }

    #[test]
    fn names_resolve_only_on_the_same_network() {
        let all = [
            container(1, 2, &["shop-web-1", "Web"]),
            container(1, 3, &["shop-web-2", "web"]),
            container(2, 2, &["redis"]),
            container(9, 2, &["old"]),
        ];
        let containers = (1..).map(ContainerId::from_random).zip(all).collect();
        let names = OwnNames::of(&containers);
        let resolve = |name: &str, network: u8| {
            let question = Question { name: name.to_owned(), kind: Rtype::ANY };
            let client = DnsClient {
                container: ContainerId::default(),
                networks: vec![NetworkId::from_random(network.into())],
                resolvers: Vec::new(),
                has_egress: true,
                own_names: std::sync::Arc::default(),
                links: vec![("db".to_owned(), "old".to_owned())],
            };
            names.answer(&question, &client)
        };
        let ip = |network, last| Record::Address([172, 18, network, last].into());
        assert_eq!(resolve("web", 1), Some(Answer::Known(vec![ip(1, 2), ip(1, 3)])));
        assert_eq!(resolve("WEB.net1", 1), Some(Answer::Known(vec![ip(1, 2), ip(1, 3)])));
        assert_eq!(resolve("shop-web-2", 1), Some(Answer::Known(vec![ip(1, 3)])));
        assert_eq!(resolve("redis", 1), None);
        assert_eq!(resolve("old", 9), None, "names do not resolve on this network");
        assert_eq!(resolve("db", 9), Some(Answer::Known(vec![ip(9, 2)])), "links still resolve");
        let name = Record::Name("redis.net2".to_owned());
        assert_eq!(resolve("2.2.18.172.in-addr.arpa", 2), Some(Answer::Known(vec![name])));
        assert_eq!(resolve("9.2.18.172.in-addr.arpa", 2), Some(Answer::NxDomain));
        assert_eq!(resolve("2.2.18.172.in-addr.arpa", 1), None);
    }
}
