//! The network map: addresses, DNS names and credentials.
//!
//! All nodes have the same map. Workers have no log, so they rely on it to serve DNS, forward
//! connections and authenticate clients. It is sent in full once, then as deltas.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    Address, Attachment, ClientCredential, ClientCredentials, ContainerId, CredentialId, Delta,
    Digest, Generation, NetworkDriver, NetworkId, NodeId, PortConfig, ServiceId, SharedClusterKey,
    Slot, Subnet, TaskId, TunnelKey, Volume, VolumeId, VolumeSurvey,
};

/// The cluster's routing and service discovery data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkMap {
    /// The generation. A node rejects older maps.
    pub generation: Generation,
    /// The nodes.
    #[serde(rename = "boards")]
    pub nodes: BTreeMap<NodeId, MappedNode>,
    /// The service names.
    pub services: BTreeMap<ServiceId, String>,
    /// The running tasks.
    pub tasks: BTreeMap<TaskId, MappedTask>,
    /// The client credentials.
    #[serde(rename = "accesses")]
    pub credentials: ClientCredentials,
    /// The networks.
    pub networks: BTreeMap<NetworkId, MappedNetwork>,
    /// The service endpoints.
    pub endpoints: BTreeMap<ServiceId, MappedEndpoint>,
    /// The floating IP on the LAN, held by one live node at a time; none by default.
    #[serde(rename = "shared_address")]
    pub floating_ip: Option<IpAddr>,
    /// The standalone containers on overlay networks.
    #[serde(rename = "guests")]
    pub attached_containers: BTreeMap<ContainerId, MappedAttachedContainer>,
    /// The CA; `None` if it was never rotated.
    pub authority: Option<MappedAuthority>,
    /// The images that each service runs, and that it ran before its last update.
    pub images: BTreeMap<ServiceId, BTreeSet<Digest>>,
    /// The key digest of every member, including those that left. Any other peer is rejected,
    /// whatever its certificate.
    pub members: BTreeMap<NodeId, Digest>,
    /// See [`crate::ClusterSpec::key`].
    pub key: Option<SharedClusterKey>,
    /// The volumes of all nodes.
    pub volumes: BTreeMap<VolumeId, Arc<Volume>>,
    /// The current survey of volumes; `None` while some node does not support them.
    pub survey: Option<Arc<VolumeSurvey>>,
    /// The ingress routes; `None` if ingress is unused.
    pub ingress: Option<Arc<crate::MappedIngress>>,
    /// The disks and shares.
    pub disks: crate::DiskSpecs,
    /// The settings for all nodes.
    pub settings: crate::settings::Settings,
    /// The keys of volume and stack backups.
    pub backup_keys: crate::BackupKeys,
}

/// A node's names and addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "MappedBoard")]
pub struct MappedNode {
    /// Its host name.
    pub hostname: String,
    /// Its peer addresses, in order of preference.
    pub addresses: Vec<SocketAddr>,
    /// Whether it is ready.
    pub is_ready: bool,
    /// Its 1-based node number; 0 if it has none yet.
    pub number: u16,
    /// Its address on the ingress network.
    pub ip: Option<IpAddr>,
    /// See [`crate::NodeDescription::tunnel_key`].
    pub tunnel_key: Option<TunnelKey>,
    /// See [`crate::Node::former_names`].
    pub former_names: Vec<String>,
}

impl MappedNode {
    /// See [`crate::Node::names`].
    pub fn names(&self) -> impl Iterator<Item = &str> {
        [&self.hostname].into_iter().chain(&self.former_names).map(String::as_str)
    }
}

/// A network, as needed for DNS and forwarding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedNetwork {
    /// Its name.
    pub name: String,
    /// Its subnets.
    pub subnets: Vec<Subnet>,
    /// Whether it is the ingress network, which carries published ports.
    pub is_ingress: bool,
    /// Whether its traffic between nodes is encrypted.
    pub is_encrypted: bool,
    /// The network driver.
    pub driver: NetworkDriver,
}

/// A service's virtual IPs, ports and DNS names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedEndpoint {
    /// Its virtual IPs.
    pub addresses: Vec<Address>,
    /// Its published ports.
    pub ports: Vec<PortConfig>,
    /// Its networks, with its aliases on each.
    pub names: BTreeMap<NetworkId, Vec<String>>,
    /// Whether session affinity is enabled.
    pub has_affinity: bool,
    /// `PROJECT-SERVICE`, to which Compose appends a replica's number; empty unless the service
    /// follows Compose.
    pub compose_name: String,
}

/// A running task's node and addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedTask {
    /// The service's ID.
    pub service: ServiceId,
    /// Its replica slot.
    pub slot: Slot,
    /// Its node.
    pub node: NodeId,
    /// Its addresses.
    pub addresses: Vec<Address>,
    /// Whether it receives new connections. A task that is about to stop keeps only its existing
    /// ones.
    pub is_serving: bool,
    /// The host name that its service sets, with templates expanded; empty if none.
    pub hostname: String,
}

/// The CA that nodes should trust and have certificates from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedAuthority {
    /// The SHA-256 of the CA's certificate.
    pub digest: Digest,
    /// The number of previous CAs that are still trusted.
    pub former: u32,
}

/// A standalone container on overlay networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "MappedGuest")]
pub struct MappedAttachedContainer {
    /// Its node.
    pub node: NodeId,
    /// Its network attachments.
    #[serde(rename = "places")]
    pub attachments: Vec<Attachment>,
    /// Its DNS names on each network.
    pub names: BTreeMap<NetworkId, Vec<String>>,
    /// The address allocation error, or empty.
    pub error: String,
    /// Whether its node is up.
    #[serde(rename = "is_there")]
    pub is_node_up: bool,
}

/// A delta between two network maps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkMapChange {
    /// The base generation; `None` for a full map.
    pub from: Option<Generation>,
    /// The resulting generation.
    pub to: Generation,
    /// Node changes.
    #[serde(rename = "boards")]
    pub nodes: Delta<NodeId, MappedNode>,
    /// Service changes.
    pub services: Delta<ServiceId, String>,
    /// Task changes.
    pub tasks: Delta<TaskId, MappedTask>,
    /// Client credential changes.
    #[serde(rename = "accesses")]
    pub credentials: Delta<CredentialId, ClientCredential>,
    /// Network changes.
    pub networks: Delta<NetworkId, MappedNetwork>,
    /// Endpoint changes.
    pub endpoints: Delta<ServiceId, MappedEndpoint>,
    /// The new floating IP or its removal; `None` if unchanged.
    #[serde(rename = "shared_address")]
    pub floating_ip: Option<Option<IpAddr>>,
    /// Standalone container changes.
    #[serde(rename = "guests")]
    pub attached_containers: Delta<ContainerId, MappedAttachedContainer>,
    /// The new CA; `None` if unchanged.
    pub authority: Option<MappedAuthority>,
    /// Changes to the services' images.
    pub images: Delta<ServiceId, BTreeSet<Digest>>,
    /// Membership changes.
    pub members: Delta<NodeId, Digest>,
    /// The new cluster key; `None` if unchanged.
    pub key: Option<SharedClusterKey>,
    /// Volume changes.
    pub volumes: Delta<VolumeId, Arc<Volume>>,
    /// The new survey; `None` if it is unchanged.
    pub survey: Option<Option<Arc<VolumeSurvey>>>,
    /// The new ingress routes; `None` if they are unchanged.
    pub ingress: Option<Option<Arc<crate::MappedIngress>>>,
    /// Disk changes.
    pub disks: Delta<String, crate::DiskSpec>,
    /// The new settings; `None` if they are unchanged.
    pub settings: Option<crate::settings::Settings>,
    /// The new backup keys; `None` if they are unchanged.
    pub backup_keys: Option<crate::BackupKeys>,
}

impl NetworkMap {
    /// The key in `images` for those that the cluster needs apart from its services. A reserved
    /// key, unlike a new field, also reaches the nodes of earlier releases.
    pub const REQUIRED_IMAGES: ServiceId = ServiceId::from_random(u128::MAX);
    /// The key in `images` for those of stored stack revisions.
    pub const REVISION_IMAGES: ServiceId = ServiceId::from_random(u128::MAX - 1);
    /// The key in `images` for those of each stack's current revision and its rollback.
    pub const ROLLBACK_IMAGES: ServiceId = ServiceId::from_random(u128::MAX - 2);
    /// The key in `images` for the current ones of the services that can fail over.
    pub const FAILOVER_IMAGES: ServiceId = ServiceId::from_random(u128::MAX - 3);

    /// Computes the delta from `before`, or a full map if it is `None`.
    pub fn change_from(&self, before: Option<&Self>) -> NetworkMapChange {
        let empty = Self::default();
        let from = before.map(|before| before.generation);
        let before = before.unwrap_or(&empty);
        NetworkMapChange {
            from,
            to: self.generation,
            nodes: Delta::between(&before.nodes, &self.nodes),
            services: Delta::between(&before.services, &self.services),
            tasks: Delta::between(&before.tasks, &self.tasks),
            credentials: Delta::between(&before.credentials, &self.credentials),
            networks: Delta::between(&before.networks, &self.networks),
            endpoints: Delta::between(&before.endpoints, &self.endpoints),
            floating_ip: (before.floating_ip != self.floating_ip).then_some(self.floating_ip),
            attached_containers: Delta::between(
                &before.attached_containers,
                &self.attached_containers,
            ),
            authority: self.authority.filter(|_| before.authority != self.authority),
            images: Delta::between(&before.images, &self.images),
            members: Delta::between(&before.members, &self.members),
            key: self.key.filter(|_| before.key != self.key),
            volumes: Delta::between(&before.volumes, &self.volumes),
            survey: (before.survey != self.survey).then(|| self.survey.clone()),
            ingress: (before.ingress != self.ingress).then(|| self.ingress.clone()),
            disks: Delta::between(&before.disks, &self.disks),
            settings: (before.settings != self.settings).then(|| self.settings.clone()),
            backup_keys: (before.backup_keys != self.backup_keys).then(|| self.backup_keys.clone()),
        }
    }

    /// Applies a delta. Returns `None` if its base is another generation.
    #[must_use]
    pub fn changed(&self, change: &NetworkMapChange) -> Option<Self> {
        let mut map = match change.from {
            None => Self::default(),
            Some(from) if from == self.generation => self.clone(),
            Some(_) => return None,
        };
        map.generation = change.to;
        change.nodes.apply(&mut map.nodes);
        change.services.apply(&mut map.services);
        change.tasks.apply(&mut map.tasks);
        change.credentials.apply(&mut map.credentials);
        change.networks.apply(&mut map.networks);
        change.endpoints.apply(&mut map.endpoints);
        map.floating_ip = change.floating_ip.unwrap_or(map.floating_ip);
        change.attached_containers.apply(&mut map.attached_containers);
        map.authority = change.authority.or(map.authority);
        change.images.apply(&mut map.images);
        change.members.apply(&mut map.members);
        map.key = change.key.or(map.key);
        change.volumes.apply(&mut map.volumes);
        change.disks.apply(&mut map.disks);
        map.survey = change.survey.clone().unwrap_or(map.survey);
        map.ingress = change.ingress.clone().unwrap_or(map.ingress);
        map.settings = change.settings.clone().unwrap_or(map.settings);
        map.backup_keys = change.backup_keys.clone().unwrap_or(map.backup_keys);
        Some(map)
    }

    /// The map without macvlan and ipvlan networks, from which the mesh is configured.
    pub fn mesh_only(&self) -> Cow<'_, Self> {
        let is_lan = |id: &NetworkId| self.networks.get(id).is_some_and(|it| it.driver.is_lan());
        if !self.networks.keys().any(is_lan) {
            return Cow::Borrowed(self);
        }
        let mut map = self.clone();
        map.networks.retain(|id, _| !is_lan(id));
        for task in map.tasks.values_mut() {
            task.addresses.retain(|address| !is_lan(&address.network));
        }
        Cow::Owned(map)
    }

    /// The address and node of every task and standalone container.
    pub fn container_addresses(&self) -> impl Iterator<Item = (NodeId, Address)> {
        let tasks = self
            .tasks
            .values()
            .flat_map(|task| task.addresses.iter().map(|address| (task.node, *address)));
        let attached_containers = self.attached_containers.values().flat_map(|attached| {
            let address = |attachment: &Attachment| Address {
                network: attachment.network,
                ip: attachment.ip,
            };
            attached.attachments.iter().map(move |attachment| (attached.node, address(attachment)))
        });
        tasks.chain(attached_containers)
    }
}

impl NetworkMapChange {
    /// Whether the delta changes nothing but the generation.
    pub fn is_empty(&self) -> bool {
        *self == Self { from: self.from, to: self.to, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format;

    #[test]
    fn deltas_set_and_clear_the_floating_ip() {
        let map = |version, floating_ip: Option<[u8; 4]>| NetworkMap {
            generation: Generation { term: 1, version: crate::Version(version) },
            floating_ip: floating_ip.map(IpAddr::from),
            ..NetworkMap::default()
        };
        let maps = [
            map(1, None),
            map(2, Some([10, 0, 0, 50])),
            map(3, Some([10, 0, 0, 50])),
            map(4, Some([10, 0, 0, 60])),
            map(5, None),
        ];
        for pair in maps.windows(2) {
            let change = pair[1].change_from(Some(&pair[0]));
            let is_same = pair[0].floating_ip == pair[1].floating_ip;
            assert_eq!(change.is_empty(), is_same, "{pair:?}");
            let decoded: NetworkMapChange = format::decode(&format::encode(&change)).unwrap();
            assert_eq!(pair[0].changed(&decoded).as_ref(), Some(&pair[1]));
        }
    }

    #[test]
    fn deltas_include_image_only_changes() {
        let before = NetworkMap::default();
        let images = BTreeSet::from([Digest::from_bytes([1; 32])]);
        let after = NetworkMap {
            images: BTreeMap::from([(ServiceId::from_random(1), images)]),
            ..before.clone()
        };
        assert!(!after.change_from(Some(&before)).is_empty());
        assert!(after.change_from(Some(&after)).is_empty());
    }
}
