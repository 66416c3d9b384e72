//! The networks of this board alone, and what its containers have there: addresses, names, ports.
//!
//! What is wanted is in a file of the data folder, which only creating and removing a network changes. What
//! containers have is in the kernel and, for the next daemon, in the run folder.

mod addresses;
mod arrangement;
mod cluster;
mod guests;
mod listeners;
mod ports;
mod store;
mod wishes;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::{
    Attachment, ContainerId, Guest, Network, NetworkId, NetworkMap, NetworkSpec, NodeId, Rejection,
    Subnet, Version,
};
use bramble_containers::{NetworkMode as ContainerNetwork, now};
use bramble_network::{ContainerLinks, LinkError, LinkedContainer};
use bramble_workload::own_network;

pub use self::{
    addresses::{AddressError, SubnetError},
    guests::{Propose, Proposed},
    ports::PortError,
};
use self::{arrangement::Board, guests::Guests, store::Store};
pub(crate) use self::{
    arrangement::Joining,
    wishes::{InvalidWish, Wishes, places},
};

/// The folder of the links' namespaces, on the run folder.
pub const LINKS: &str = "own-networks";
/// The network that containers are on if nobody names one, and its id.
pub const BRIDGE: &str = "bridge";
/// See [`BRIDGE`]. Every board says the same.
const BRIDGE_ID: &str = "bramblebridge000000000001";

/// What the networks of a board must leave room for.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    /// This board's node.
    pub node: NodeId,
    /// The networks and services of the cluster.
    pub map: Arc<NetworkMap>,
    /// The subnets that the board is on by itself.
    pub subnets: Vec<Subnet>,
}

/// Looks around.
pub type LookAround = Arc<dyn Fn() -> Surroundings + Send + Sync>;

/// The networks of this board. Cheap to clone; all clones are the same.
#[derive(Clone)]
pub struct Networks(Arc<Inner>);

struct Inner {
    networks: Mutex<BTreeMap<NetworkId, Network>>,
    store: Store,
    links: ContainerLinks,
    guests: Guests,
    look_around: LookAround,
    /// Held while a container gets what it wants, so that no other one gets the same.
    turn: tokio::sync::Mutex<()>,
}

/// A network could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CreateNetworkError {
    /// Another one has the name.
    #[error("network with name {name} already exists")]
    NameTaken {
        /// What was asked for.
        name: String,
    },
    /// It cannot have addresses.
    #[error(transparent)]
    Subnet(#[from] SubnetError),
    /// The disk refused.
    #[error("failed to save network {name}")]
    Store {
        /// Its name.
        name: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
}

/// A network could not be removed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveNetworkError {
    /// Containers are on it.
    #[error("error while removing network: network {name} has active endpoints ({users})")]
    InUse {
        /// Its name.
        name: String,
        /// Theirs.
        users: String,
    },
    /// The disk refused.
    #[error("failed to save the removal of the network")]
    Store(#[source] std::io::Error),
}

/// A container could not get the network that it wants.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// Nobody has it.
    #[error("network {name} not found")]
    Unknown {
        /// As it was asked for.
        name: String,
    },
    /// It is the home's, where the cluster gives addresses to services' containers.
    #[error(
        "network {name} is a macvlan or ipvlan network, which only services can use: run `docker \
         service create --network {name}`"
    )]
    Home {
        /// Its name.
        name: String,
    },
    /// The cluster does not let it in.
    #[error(transparent)]
    Refused(Rejection),
    /// The cluster gave it no address.
    #[error("failed to assign an address to container {container}: {reason}")]
    NoAddress {
        /// The container's name.
        container: String,
        /// Why.
        reason: String,
    },
    /// It cannot have an address.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// It cannot have a port of the board.
    #[error("driver failed programming external connectivity on endpoint {container}")]
    Port {
        /// The container's name.
        container: String,
        /// Why.
        #[source]
        source: PortError,
    },
    /// The kernel refused.
    #[error(transparent)]
    Link(#[from] LinkError),
}

impl fmt::Debug for Networks {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Networks")
            .field("networks", &*self.networks())
            .finish_non_exhaustive()
    }
}

impl Networks {
    /// The networks whose file is in a data folder. `run_dir` is on memory.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn open(
        data_dir: &Path,
        run_dir: &Path,
        links: &ContainerLinks,
        look_around: LookAround,
    ) -> std::io::Result<Self> {
        let store = Store::new(data_dir, run_dir);
        let networks = Mutex::new(store.read()?);
        let links = links.beside(run_dir.join(LINKS));
        let turn = tokio::sync::Mutex::default();
        let guests = Guests::new();
        let networks = Self(Arc::new(Inner { networks, store, links, guests, look_around, turn }));
        networks.ensure_bridge();
        Ok(networks)
    }

    /// Takes over what an earlier daemon gave to containers; those that do not live any more lose it.
    pub(crate) async fn take_over(&self, is_live: impl Fn(ContainerId) -> bool) {
        let Inner { store, links, guests, .. } = &*self.0;
        let mut known = BTreeMap::new();
        for (run, container) in store.containers().into_iter().filter(|(run, _)| is_live(*run)) {
            known.extend(container.guest.clone().map(|guest| (run, guest)));
            links.keep(run, container);
        }
        guests.take_over(known);
        for run in links.left_over().into_iter().filter(|run| !is_live(*run)) {
            self.leave(run).await;
        }
    }

    fn networks(&self) -> MutexGuard<'_, BTreeMap<NetworkId, Network>> {
        self.0.networks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All networks, the first one first.
    pub fn list(&self) -> Vec<Network> {
        let mut networks: Vec<Network> = self.networks().values().cloned().collect();
        networks.sort_by_key(|network| (network.created_at, network.id));
        networks
    }

    /// The network of that name or id.
    pub fn find(&self, name: &str) -> Option<Network> {
        let networks = self.networks();
        let has_id = |network: &&Network| network.id.to_string() == name;
        let named = networks.values().find(|network| network.spec.name == name);
        named.or_else(|| networks.values().find(has_id)).cloned()
    }

    /// Creates a network.
    ///
    /// # Errors
    /// If its name or its addresses are taken.
    pub fn create(&self, spec: NetworkSpec) -> Result<Network, CreateNetworkError> {
        let Surroundings { map, subnets: own, .. } = (self.0.look_around)();
        let draw = || getrandom::u64().unwrap_or_default();
        let mut networks = self.networks();
        if networks.values().any(|network| network.spec.name == spec.name) {
            return Err(CreateNetworkError::NameTaken { name: spec.name });
        }
        let shared = map.networks.values().flat_map(|network| &network.subnets);
        let taken = networks.values().flat_map(|network| &network.subnets);
        let taken: Vec<Subnet> = taken.chain(shared).chain(&own).copied().collect();
        let subnets = addresses::choose_subnets(&spec, &taken, draw())?;
        let id = match spec.name.as_str() {
            BRIDGE => BRIDGE_ID.parse().unwrap_or_default(),
            _ => NetworkId::from_random((u128::from(draw()) << 64) | u128::from(draw())),
        };
        let network = Network { id, version: Version(0), created_at: now(), spec, subnets };
        networks.insert(id, network.clone());
        if let Err(source) = self.0.store.write(&networks) {
            networks.remove(&id);
            return Err(CreateNetworkError::Store { name: network.spec.name, source });
        }
        Ok(network)
    }

    /// Removes a network that no running container is on.
    ///
    /// # Errors
    /// If one is.
    pub fn remove(&self, id: NetworkId) -> Result<(), RemoveNetworkError> {
        let users = self.users(id);
        let mut networks = self.networks();
        let Some(network) = networks.remove(&id) else { return Ok(()) };
        if !users.is_empty() {
            let name = network.spec.name.clone();
            networks.insert(id, network);
            let users = users.into_keys().map(|user| format!("name:{user:?}"));
            let users = users.collect::<Vec<_>>().join(", ");
            return Err(RemoveNetworkError::InUse { name, users });
        }
        if let Err(error) = self.0.store.write(&networks) {
            networks.insert(id, network);
            return Err(RemoveNetworkError::Store(error));
        }
        Ok(())
    }

    /// The running containers on a network: their names, runs and addresses there.
    pub fn users(&self, id: NetworkId) -> BTreeMap<String, (ContainerId, Vec<IpAddr>)> {
        let containers = Arc::clone(&self.0.links.subscribe().borrow());
        let users = containers.iter().filter_map(|(run, container)| {
            let name = container.own_networks.get(&id)?.names.first()?.clone();
            let places = container.places.iter().filter(|place| place.network == id);
            Some((name, (*run, places.map(|place| place.ip).collect())))
        });
        users.collect()
    }

    /// What a running container has, as long as it has a network of its own.
    pub fn container(&self, run: ContainerId) -> Option<LinkedContainer> {
        self.0.links.subscribe().borrow().get(&run).cloned()
    }

    /// Where a container finds its board and the ports that others publish there: at the gateway of its last
    /// network. One that has its board's network is there already.
    pub(crate) fn board(&self, run: ContainerId) -> IpAddr {
        let gateway = self.container(run).and_then(|container| {
            let network = container.own_networks.get(&container.places.last()?.network)?;
            network.gateways.first().copied()
        });
        gateway.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }

    /// Gives a container that starts a network of its own. It must be given back when it has ended.
    ///
    /// # Errors
    /// If it cannot have what it wants. Nothing is left then.
    pub(crate) async fn join(&self, container: Joining) -> Result<ContainerNetwork, JoinError> {
        let joined = self.enter(&container).await;
        if joined.is_err() {
            self.0.guests.remove(container.run);
        }
        joined
    }

    async fn enter(&self, container: &Joining) -> Result<ContainerNetwork, JoinError> {
        let guest = self.guest(container).await?;
        let shared = self.ask_cluster(guest.clone()).await?;
        let _turn = self.0.turn.lock().await;
        let wanted = self.arrange(container, None, guest, &shared)?;
        self.link(container.run, wanted).await
    }

    /// Gives a container that starts nothing but its loopback.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub(crate) async fn isolate(&self, run: ContainerId) -> Result<ContainerNetwork, JoinError> {
        self.link(run, LinkedContainer::default()).await
    }

    async fn link(
        &self,
        run: ContainerId,
        wanted: LinkedContainer,
    ) -> Result<ContainerNetwork, JoinError> {
        let ip = wanted.places.last().map(|place| place.ip);
        self.0.store.remember(run, &wanted);
        match self.0.links.link(run, wanted).await {
            Ok(namespace) => Ok(own_network(namespace, ip)),
            Err(error) => {
                self.0.store.forget(run);
                Err(error.into())
            }
        }
    }

    /// Gives a running container what it wants by now: it was connected to a network, or disconnected.
    ///
    /// # Errors
    /// If it cannot have that.
    pub(crate) async fn change(&self, container: Joining) -> Result<(), JoinError> {
        let before = self.container(container.run);
        let had = before.as_ref().and_then(|before| before.guest.clone());
        let changed = self.change_places(&container, before.as_ref()).await;
        // Only now: nobody else may get an address that the container still had.
        let guest = match &changed {
            Ok(guest) => guest.clone(),
            Err(_) => had,
        };
        match guest {
            Some(guest) => self.0.guests.put(guest),
            None => self.0.guests.remove(container.run),
        }
        changed.map(drop)
    }

    /// Takes back what a container had, if it had anything.
    pub(crate) async fn leave(&self, run: ContainerId) {
        let cut = self.0.links.cut(run).await;
        self.0.guests.remove(run);
        match cut {
            Ok(()) => self.0.store.forget(run),
            Err(error) => {
                let error = bramble_cluster::chain(&error);
                tracing::warn!(%run, error, "failed to remove a container's network interface");
            }
        }
    }

    /// The network that is there without anybody creating it.
    fn ensure_bridge(&self) {
        if self.find(BRIDGE).is_some() {
            return;
        }
        let spec = NetworkSpec { name: BRIDGE.to_owned(), ..NetworkSpec::default() };
        if let Err(error) = self.create(spec) {
            let error = bramble_cluster::chain(&error);
            tracing::warn!(error, "network `{BRIDGE}` not found on this node");
        }
    }

    fn arrange(
        &self,
        container: &Joining,
        before: Option<&LinkedContainer>,
        guest: Option<Guest>,
        shared: &[Attachment],
    ) -> Result<LinkedContainer, JoinError> {
        let Surroundings { node, map, .. } = (self.0.look_around)();
        let containers = Arc::clone(&self.0.links.subscribe().borrow());
        let others: BTreeMap<_, _> =
            containers.iter().filter(|(run, _)| **run != container.run).collect();
        let networks = self.networks().clone();
        let board = Board { node, map: &map, networks: &networks, others: &others, shared };
        Ok(LinkedContainer { guest, ..board.arrange(container, before)? })
    }
}

/// The addresses that containers have.
fn taken_addresses(others: &BTreeMap<&ContainerId, &LinkedContainer>) -> BTreeSet<IpAddr> {
    others.values().flat_map(|container| &container.places).map(|place| place.ip).collect()
}
