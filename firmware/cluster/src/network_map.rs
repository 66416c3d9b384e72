//! The map of the cluster's network: who is where, which name means whom, and who may come in.
//!
//! All boards have the same one. Workers hold no log, yet answer names, forward connections and let
//! people's computers in: they do it by this map. It is sent whole once, and then as changes.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    Access, AccessId, Accesses, Address, Attachment, BoardKey, ContainerId, Delta, Digest,
    Generation, NetworkDriver, NetworkId, NodeId, PortConfig, ServiceId, Slot, Subnet, TaskId,
    TunnelKey, Volume, VolumeId, VolumeSurvey,
};

/// Who is where, and which name means whom.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkMap {
    /// Which map this is; a board takes no older one.
    pub generation: Generation,
    /// The boards.
    pub boards: BTreeMap<NodeId, MappedBoard>,
    /// The services, by what people call them.
    pub services: BTreeMap<ServiceId, String>,
    /// The tasks that run.
    pub tasks: BTreeMap<TaskId, MappedTask>,
    /// The accesses to the API.
    pub accesses: Accesses,
    /// The networks.
    pub networks: BTreeMap<NetworkId, MappedNetwork>,
    /// How services are reached.
    pub endpoints: BTreeMap<ServiceId, MappedEndpoint>,
    /// The address in the home that always one board has.
    pub shared_address: Option<IpAddr>,
    /// The containers of boards' own that are on networks of the cluster.
    pub guests: BTreeMap<ContainerId, MappedGuest>,
    /// Who signs the boards' certificates; `None` as long as the cluster has had one authority alone.
    pub authority: Option<MappedAuthority>,
    /// The images that each service runs, and that it ran before its last update.
    pub images: BTreeMap<ServiceId, BTreeSet<Digest>>,
    /// The nodes of the cluster, those that left among them, and the digest of each one's key: no other may
    /// speak to boards, whatever certificate it has.
    pub members: BTreeMap<NodeId, Digest>,
    /// See [`crate::ClusterSpec::key`].
    pub key: Option<BoardKey>,
    /// The volumes of all nodes.
    pub volumes: BTreeMap<VolumeId, Arc<Volume>>,
    /// The current survey of volumes; `None` while some node does not support them.
    pub survey: Option<Arc<VolumeSurvey>>,
    /// The ingress routes; `None` if ingress is unused.
    pub ingress: Option<Arc<crate::MappedIngress>>,
}

/// Where a board is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedBoard {
    /// Its host name.
    pub hostname: String,
    /// Where other boards reach it, most useful first.
    pub addresses: Vec<SocketAddr>,
    /// Whether it is there.
    pub is_ready: bool,
    /// Its number among the boards, from 1; 0 if it has none yet.
    pub number: u16,
    /// Its address on the ingress network.
    pub ip: Option<IpAddr>,
    /// See [`crate::NodeDescription::tunnel_key`].
    pub tunnel_key: Option<TunnelKey>,
}

/// What a network is, for those who answer names and forward connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedNetwork {
    /// Its name.
    pub name: String,
    /// Its addresses.
    pub subnets: Vec<Subnet>,
    /// Whether it is the one that published ports lead through.
    pub is_ingress: bool,
    /// Whether what passes between boards on it is encrypted.
    pub is_encrypted: bool,
    /// What joins its containers.
    pub driver: NetworkDriver,
}

/// How a service is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedEndpoint {
    /// Its virtual addresses.
    pub addresses: Vec<Address>,
    /// Its published ports.
    pub ports: Vec<PortConfig>,
    /// The networks that it is on, and its further names there.
    pub names: BTreeMap<NetworkId, Vec<String>>,
    /// Whether a client stays with the task that it came to first.
    pub has_affinity: bool,
}

/// Where a task runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedTask {
    /// Of which service.
    pub service: ServiceId,
    /// Which place it fills there.
    pub slot: Slot,
    /// On which board.
    pub node: NodeId,
    /// Its addresses.
    pub addresses: Vec<Address>,
    /// Whether new connections may reach it. One that is about to stop keeps those that it has.
    pub is_serving: bool,
    /// The host name that its service sets, with templates expanded; empty if none.
    pub hostname: String,
}

/// What boards should have certificates of, and trust.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedAuthority {
    /// The SHA-256 of the authority's certificate.
    pub digest: Digest,
    /// How many former authorities are trusted all the same.
    pub former: u32,
}

/// Where a container of a board's own is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedGuest {
    /// On which board.
    pub node: NodeId,
    /// Its places on networks of the cluster.
    pub places: Vec<Attachment>,
    /// What others call it there.
    pub names: BTreeMap<NetworkId, Vec<String>>,
    /// Why it lacks some of its places; empty if it does not.
    pub error: String,
    /// Whether its board is there.
    pub is_there: bool,
}

/// The way from one map to the next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkMapChange {
    /// The map that it changes; `None` if it is everything.
    pub from: Option<Generation>,
    /// The map that it leads to.
    pub to: Generation,
    /// Of the boards.
    pub boards: Delta<NodeId, MappedBoard>,
    /// Of the services.
    pub services: Delta<ServiceId, String>,
    /// Of the tasks.
    pub tasks: Delta<TaskId, MappedTask>,
    /// Of the accesses.
    pub accesses: Delta<AccessId, Access>,
    /// Of the networks.
    pub networks: Delta<NetworkId, MappedNetwork>,
    /// Of how services are reached.
    pub endpoints: Delta<ServiceId, MappedEndpoint>,
    /// The new address that boards share, or that they share none any more; `None` if that is as it was.
    pub shared_address: Option<Option<IpAddr>>,
    /// Of the containers of boards' own.
    pub guests: Delta<ContainerId, MappedGuest>,
    /// Who signs the boards' certificates by now; `None` if that is as it was.
    pub authority: Option<MappedAuthority>,
    /// Of the services' images.
    pub images: Delta<ServiceId, BTreeSet<Digest>>,
    /// Of the nodes.
    pub members: Delta<NodeId, Digest>,
    /// The key that lets boards in by now; `None` if that is as it was.
    pub key: Option<BoardKey>,
    /// Of the volumes.
    pub volumes: Delta<VolumeId, Arc<Volume>>,
    /// The new survey; `None` if it is unchanged.
    pub survey: Option<Option<Arc<VolumeSurvey>>>,
    /// The new ingress routes; `None` if they are unchanged.
    pub ingress: Option<Option<Arc<crate::MappedIngress>>>,
}

impl NetworkMap {
    /// The key in `images` for those that the cluster needs apart from its services. A reserved
    /// key, unlike a new field, also reaches the nodes of earlier releases.
    pub const REQUIRED_IMAGES: ServiceId = ServiceId::from_random(u128::MAX);
    /// The key in `images` for those of stored stack revisions.
    pub const REVISION_IMAGES: ServiceId = ServiceId::from_random(u128::MAX - 1);

    /// What leads from the map before, or from nothing, to this one.
    pub fn change_from(&self, before: Option<&Self>) -> NetworkMapChange {
        let nothing = Self::default();
        let from = before.map(|before| before.generation);
        let before = before.unwrap_or(&nothing);
        NetworkMapChange {
            from,
            to: self.generation,
            boards: Delta::between(&before.boards, &self.boards),
            services: Delta::between(&before.services, &self.services),
            tasks: Delta::between(&before.tasks, &self.tasks),
            accesses: Delta::between(&before.accesses, &self.accesses),
            networks: Delta::between(&before.networks, &self.networks),
            endpoints: Delta::between(&before.endpoints, &self.endpoints),
            shared_address: (before.shared_address != self.shared_address)
                .then_some(self.shared_address),
            guests: Delta::between(&before.guests, &self.guests),
            authority: self.authority.filter(|_| before.authority != self.authority),
            images: Delta::between(&before.images, &self.images),
            members: Delta::between(&before.members, &self.members),
            key: self.key.filter(|_| before.key != self.key),
            volumes: Delta::between(&before.volumes, &self.volumes),
            survey: (before.survey != self.survey).then(|| self.survey.clone()),
            ingress: (before.ingress != self.ingress).then(|| self.ingress.clone()),
        }
    }

    /// The map that a change leads to; `None` if it is a change of another one.
    #[must_use]
    pub fn changed(&self, change: &NetworkMapChange) -> Option<Self> {
        let mut map = match change.from {
            None => Self::default(),
            Some(from) if from == self.generation => self.clone(),
            Some(_) => return None,
        };
        map.generation = change.to;
        change.boards.apply(&mut map.boards);
        change.services.apply(&mut map.services);
        change.tasks.apply(&mut map.tasks);
        change.accesses.apply(&mut map.accesses);
        change.networks.apply(&mut map.networks);
        change.endpoints.apply(&mut map.endpoints);
        map.shared_address = change.shared_address.unwrap_or(map.shared_address);
        change.guests.apply(&mut map.guests);
        map.authority = change.authority.or(map.authority);
        change.images.apply(&mut map.images);
        change.members.apply(&mut map.members);
        map.key = change.key.or(map.key);
        change.volumes.apply(&mut map.volumes);
        map.survey = change.survey.clone().unwrap_or(map.survey);
        map.ingress = change.ingress.clone().unwrap_or(map.ingress);
        Some(map)
    }

    /// The map without the networks of the home: what the mesh is made from.
    pub fn of_mesh(&self) -> Cow<'_, Self> {
        let is_home = |id: &NetworkId| self.networks.get(id).is_some_and(|it| it.driver.is_home());
        if !self.networks.keys().any(is_home) {
            return Cow::Borrowed(self);
        }
        let mut map = self.clone();
        map.networks.retain(|id, _| !is_home(id));
        for task in map.tasks.values_mut() {
            task.addresses.retain(|address| !is_home(&address.network));
        }
        Cow::Owned(map)
    }

    /// Who has which address of the cluster's networks, by board: tasks, and containers of boards' own.
    pub fn residents(&self) -> impl Iterator<Item = (NodeId, Address)> {
        let tasks = self
            .tasks
            .values()
            .flat_map(|task| task.addresses.iter().map(|address| (task.node, *address)));
        let guests = self.guests.values().flat_map(|guest| {
            let address = |place: &Attachment| Address { network: place.network, ip: place.ip };
            guest.places.iter().map(move |place| (guest.node, address(place)))
        });
        tasks.chain(guests)
    }
}

impl NetworkMapChange {
    /// Whether it leads to the same places, names and accesses.
    pub fn is_empty(&self) -> bool {
        *self == Self { from: self.from, to: self.to, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format;

    #[test]
    fn boards_hear_that_an_address_is_shared_and_that_it_no_longer_is() {
        let map = |version, shared: Option<[u8; 4]>| NetworkMap {
            generation: Generation { term: 1, version: crate::Version(version) },
            shared_address: shared.map(IpAddr::from),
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
            let is_same = pair[0].shared_address == pair[1].shared_address;
            assert_eq!(change.is_empty(), is_same, "{pair:?}");
            let told: NetworkMapChange = format::decode(&format::encode(&change)).unwrap();
            assert_eq!(pair[0].changed(&told).as_ref(), Some(&pair[1]));
        }
    }

    #[test]
    fn boards_hear_of_a_service_whose_images_alone_changed() {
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
