//! Encoding and parsing of mDNS announcements.
//!
//! Announcements are unauthenticated: use them for discovery, never for trust.

use std::{collections::BTreeMap, net::SocketAddr};

use bramble_cluster::{ClusterId, NodeId, Peer, Timestamp};

use crate::{ClusterTag, Instance};

/// The only supported record version.
const VERSION: &str = "1";

/// A node's mDNS announcement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    /// The node ID.
    pub node: NodeId,
    /// The daemon instance.
    pub instance: Instance,
    /// The tag of its cluster key, if it has one.
    pub tag: Option<ClusterTag>,
    /// The node's cluster, or `None` during discovery.
    pub cluster: Option<ClusterFacts>,
}

/// Cluster details in a member's announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterFacts {
    /// The cluster ID.
    pub id: ClusterId,
    /// When the cluster was bootstrapped.
    pub bootstrapped_at: Timestamp,
    /// Whether anything was ever created in the cluster. `false` is reliable only from a manager.
    pub is_used: bool,
    /// Whether the node is a manager.
    pub is_manager: bool,
}

/// This node's role, as announced to nodes looking for a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MemberStatus {
    /// Whether the node is a manager and can therefore admit nodes.
    pub is_manager: bool,
    /// Whether the node is the leader and therefore answers to `bramble.local`.
    pub is_leader: bool,
    /// Whether anything was ever created in the cluster. An unused cluster may be merged into
    /// another. Known only to managers.
    pub is_used: bool,
}

/// A discovered node with the same key tag or in the same cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighbour {
    /// Its announcement.
    pub announcement: Announcement,
    /// Its listen addresses.
    pub addresses: Vec<SocketAddr>,
}

impl Neighbour {
    /// Returns the node's ID and addresses.
    pub fn peer(&self) -> Peer {
        Peer { id: self.announcement.node, addresses: self.addresses.clone() }
    }
}

/// The discovered nodes, excluding this one.
pub type Neighbours = BTreeMap<NodeId, Neighbour>;

impl Announcement {
    /// Encodes the announcement as TXT properties.
    pub(crate) fn properties(&self) -> Vec<(&'static str, String)> {
        let flag = |is_true: bool| if is_true { "1" } else { "0" }.to_owned();
        let mut properties = vec![
            ("v", VERSION.to_owned()),
            ("id", self.node.to_string()),
            ("in", format!("{:032x}", self.instance.0)),
            ("st", if self.cluster.is_some() { "member" } else { "seeking" }.to_owned()),
        ];
        properties.extend(self.tag.map(|tag| ("cl", tag.to_string())));
        if let Some(cluster) = &self.cluster {
            properties.push(("ci", cluster.id.to_string()));
            properties.push(("mg", flag(cluster.is_manager)));
            properties.push(("us", flag(cluster.is_used)));
            properties.push(("fo", cluster.bootstrapped_at.as_millis().to_string()));
        }
        properties
    }

    /// Parses TXT properties. Returns `None` if they are invalid or unsupported.
    pub(crate) fn parse<'a>(property: impl Fn(&str) -> Option<&'a [u8]>) -> Option<Self> {
        let text = |name| property(name).and_then(|value| std::str::from_utf8(value).ok());
        if text("v")? != VERSION {
            return None;
        }
        let instance = text("in").filter(|text| text.len() == 32)?;
        let flag = |name| text(name) == Some("1");
        let cluster = match text("st")? {
            "seeking" => None,
            "member" => Some(ClusterFacts {
                id: text("ci")?.parse().ok()?,
                bootstrapped_at: Timestamp::from_millis(text("fo")?.parse().ok()?),
                is_used: flag("us"),
                is_manager: flag("mg"),
            }),
            _ => return None,
        };
        Some(Self {
            node: text("id")?.parse().ok()?,
            instance: Instance(u128::from_str_radix(instance, 16).ok()?),
            tag: property("cl").and_then(ClusterTag::parse),
            cluster,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{
        option,
        prelude::{Strategy, any, prop_assert_eq, proptest},
    };

    use super::*;
    use crate::ClusterKey;

    fn announcements() -> impl Strategy<Value = Announcement> {
        let cluster = (any::<u128>(), any::<u64>(), any::<bool>(), any::<bool>());
        let cluster = cluster.prop_map(|(id, bootstrapped_at, is_used, is_manager)| ClusterFacts {
            id: ClusterId::from_random(id),
            bootstrapped_at: Timestamp::from_millis(bootstrapped_at),
            is_used,
            is_manager,
        });
        (any::<u128>(), any::<u128>(), option::of(any::<[u8; 32]>()), option::of(cluster)).prop_map(
            |(node, instance, key, cluster)| Announcement {
                node: NodeId::from_random(node),
                instance: Instance(instance),
                tag: key.map(|key| ClusterKey::from_bytes(key).tag()),
                cluster,
            },
        )
    }

    fn parse(properties: &[(String, Vec<u8>)]) -> Option<Announcement> {
        Announcement::parse(|name| {
            let property = properties.iter().find(|(key, _)| key == name);
            property.map(|(_, value)| value.as_slice())
        })
    }

    proptest! {
        #[test]
        fn announcements_round_trip(announcement in announcements()) {
            let properties = announcement.properties().into_iter();
            let properties: Vec<_> =
                properties.map(|(key, value)| (key.to_owned(), value.into_bytes())).collect();
            // The TXT record must stay within 400 bytes, so that one packet holds several nodes.
            let bytes: usize = properties.iter().map(|(key, value)| 2 + key.len() + value.len()).sum();
            proptest::prop_assert!(bytes < 400, "{}", bytes);
            prop_assert_eq!(parse(&properties), Some(announcement));
        }

        #[test]
        fn arbitrary_records_do_not_panic_the_parser(
            announcement in announcements(),
            corrupt in 0usize..8,
            value in proptest::collection::vec(any::<u8>(), 0..255),
            others in proptest::collection::vec(
                ("(v|id|in|st|cl|ci|mg|us|fo)", proptest::collection::vec(any::<u8>(), 0..60)), 0..12,
            ),
        ) {
            let properties = announcement.properties().into_iter();
            let mut properties: Vec<_> =
                properties.map(|(key, value)| (key.to_owned(), value.into_bytes())).collect();
            let corrupt = corrupt % properties.len();
            properties[corrupt].1 = value;
            let _ = parse(&properties);
            let _ = parse(&others);
        }
    }

    #[test]
    fn unsupported_or_invalid_records_are_ignored() {
        let announcement = Announcement {
            node: NodeId::from_random(1),
            instance: Instance(2),
            tag: None,
            cluster: None,
        };
        for (key, value) in
            [("v", "2"), ("st", "sleeping"), ("id", "me"), ("in", "+1"), ("st", "member")]
        {
            let properties = announcement.properties().into_iter();
            let mut properties: Vec<_> =
                properties.map(|(key, value)| (key.to_owned(), value.into_bytes())).collect();
            assert!(parse(&properties).is_some());
            for property in properties.iter_mut().filter(|property| property.0 == key) {
                property.1 = value.as_bytes().to_vec();
            }
            assert_eq!(parse(&properties), None, "{key}={value}");
        }
    }
}
