//! Local networks, and the addresses, DNS names and ports of standalone containers.
//!
//! Networks are stored in one file in the data directory, which changes only on creation and
//! removal. Endpoints live in the kernel, with a copy in the run directory for the next daemon.

mod addresses;
mod allocation;
mod attached_containers;
mod cluster;
mod listeners;
mod ports;
mod request;
mod store;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::{
    AttachedContainer, Attachment, ContainerId, Network, NetworkId, NetworkMap, NetworkSpec,
    NodeId, Rejection, Subnet, Version,
};
use bramble_containers::{NetworkMode as ContainerNetwork, now};
use bramble_network::{ContainerLinks, LinkError, LinkedContainer};
use bramble_workload::own_network;

pub use self::{
    addresses::{AddressError, SubnetError},
    attached_containers::{Propose, Proposed},
    ports::PortError,
};
pub(crate) use self::{
    allocation::JoinRequest,
    request::{InvalidNetworkRequest, NetworkRequest, initial_endpoints},
};
use self::{allocation::NodeNetworks, attached_containers::AttachedContainers, store::Store};

/// The subdirectory of the run directory for network namespaces.
pub const LINKS: &str = "own-networks";
/// The name of the default network.
pub const BRIDGE: &str = "bridge";
/// The ID of [`BRIDGE`], which is the same on every node.
const BRIDGE_ID: &str = "bramblebridge000000000001";

/// The addresses and ports that local networks must not conflict with.
#[derive(Debug, Clone, Default)]
pub struct NetworkEnvironment {
    /// This node.
    pub node: NodeId,
    /// The networks and services of the cluster.
    pub map: Arc<NetworkMap>,
    /// The subnets of the host's own interfaces.
    pub subnets: Vec<Subnet>,
}

/// Returns the current cluster and host network state.
pub type EnvironmentSource = Arc<dyn Fn() -> NetworkEnvironment + Send + Sync>;

/// This node's local networks. Clones are cheap and share their state.
#[derive(Clone)]
pub struct Networks(Arc<Inner>);

struct Inner {
    networks: Mutex<BTreeMap<NetworkId, Network>>,
    store: Store,
    links: ContainerLinks,
    attached_containers: AttachedContainers,
    environment: EnvironmentSource,
    /// Serializes the allocation of addresses and ports.
    lock: tokio::sync::Mutex<()>,
}

/// A network could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CreateNetworkError {
    /// The name is in use.
    #[error("network with name {name} already exists")]
    NameTaken {
        /// The requested name.
        name: String,
    },
    /// Subnet allocation failed.
    #[error(transparent)]
    Subnet(#[from] SubnetError),
    /// The network could not be saved.
    #[error("failed to save network {name}")]
    Store {
        /// Its name.
        name: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// A network could not be removed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveNetworkError {
    /// The network has active endpoints.
    #[error("error while removing network: network {name} has active endpoints ({users})")]
    InUse {
        /// Its name.
        name: String,
        /// The names of the connected containers.
        users: String,
    },
    /// The removal could not be saved.
    #[error("failed to save the removal of the network")]
    Store(#[source] std::io::Error),
}

/// A container could not be connected to a network.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The network does not exist.
    #[error("network {name} not found")]
    Unknown {
        /// The requested name or ID.
        name: String,
    },
    /// It is a macvlan or ipvlan network, whose addresses the cluster assigns only to tasks.
    #[error(
        "network {name} is a macvlan or ipvlan network, which only services can use: run `docker \
         service create --network {name}`"
    )]
    Lan {
        /// Its name.
        name: String,
    },
    /// The cluster rejected the attachment.
    #[error(transparent)]
    Refused(Rejection),
    /// The cluster did not allocate an address.
    #[error("failed to assign an address to container {container}: {reason}")]
    NoAddress {
        /// The container's name.
        container: String,
        /// The cause.
        reason: String,
    },
    /// Address allocation failed.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// A port could not be published.
    #[error("driver failed programming external connectivity on endpoint {container}")]
    Port {
        /// The container's name.
        container: String,
        /// The cause.
        #[source]
        source: PortError,
    },
    /// Link setup failed.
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
    /// Loads the networks from `data_dir`. `run_dir` must be on tmpfs.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn open(
        data_dir: &Path,
        run_dir: &Path,
        links: &ContainerLinks,
        environment: EnvironmentSource,
    ) -> std::io::Result<Self> {
        let store = Store::new(data_dir, run_dir);
        let networks = Mutex::new(store.read()?);
        let links = links.with_directory(run_dir.join(LINKS));
        let lock = tokio::sync::Mutex::default();
        let attached_containers = AttachedContainers::new();
        let networks = Self(Arc::new(Inner {
            networks,
            store,
            links,
            attached_containers,
            environment,
            lock,
        }));
        networks.ensure_bridge();
        Ok(networks)
    }

    /// Adopts an earlier daemon's endpoints, and releases those of exited containers.
    pub(crate) async fn recover(&self, is_live: impl Fn(ContainerId) -> bool) {
        let Inner { store, links, attached_containers, .. } = &*self.0;
        let mut known = BTreeMap::new();
        for (run, container) in store.containers().into_iter().filter(|(run, _)| is_live(*run)) {
            known.extend(container.attached_container.clone().map(|attached| (run, attached)));
            links.register(run, container);
        }
        attached_containers.recover(known);
        for run in links.left_over().into_iter().filter(|run| !is_live(*run)) {
            self.disconnect(run).await;
        }
    }

    fn networks(&self) -> MutexGuard<'_, BTreeMap<NetworkId, Network>> {
        self.0.networks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All networks, oldest first.
    pub fn list(&self) -> Vec<Network> {
        let mut networks: Vec<Network> = self.networks().values().cloned().collect();
        networks.sort_by_key(|network| (network.created_at, network.id));
        networks
    }

    /// Finds a network by name or ID.
    pub fn find(&self, name: &str) -> Option<Network> {
        let networks = self.networks();
        let has_id = |network: &&Network| network.id.to_string() == name;
        let named = networks.values().find(|network| network.spec.name == name);
        named.or_else(|| networks.values().find(has_id)).cloned()
    }

    /// Creates a network.
    ///
    /// # Errors
    /// If its name or subnets are in use.
    pub fn create(&self, spec: NetworkSpec) -> Result<Network, CreateNetworkError> {
        let NetworkEnvironment { map, subnets: own, .. } = (self.0.environment)();
        let random = || getrandom::u64().unwrap_or_default();
        let mut networks = self.networks();
        if networks.values().any(|network| network.spec.name == spec.name) {
            return Err(CreateNetworkError::NameTaken { name: spec.name });
        }
        let shared = map.networks.values().flat_map(|network| &network.subnets);
        let taken = networks.values().flat_map(|network| &network.subnets);
        let taken: Vec<Subnet> = taken.chain(shared).chain(&own).copied().collect();
        let subnets = addresses::choose_subnets(&spec, &taken, random())?;
        let id = match spec.name.as_str() {
            BRIDGE => BRIDGE_ID.parse().unwrap_or_default(),
            _ => NetworkId::from_random((u128::from(random()) << 64) | u128::from(random())),
        };
        let network = Network { id, version: Version(0), created_at: now(), spec, subnets };
        networks.insert(id, network.clone());
        if let Err(source) = self.0.store.write(&networks) {
            networks.remove(&id);
            return Err(CreateNetworkError::Store { name: network.spec.name, source });
        }
        Ok(network)
    }

    /// Removes a network.
    ///
    /// # Errors
    /// If a running container is connected to it.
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

    /// The name, run ID and addresses of each running container on a network.
    pub fn users(&self, id: NetworkId) -> BTreeMap<String, (ContainerId, Vec<IpAddr>)> {
        let containers = Arc::clone(&self.0.links.subscribe().borrow());
        let users = containers.iter().filter_map(|(run, container)| {
            let name = container.own_networks.get(&id)?.names.first()?.clone();
            let attachments =
                container.attachments.iter().filter(|attachment| attachment.network == id);
            Some((name, (*run, attachments.map(|attachment| attachment.ip).collect())))
        });
        users.collect()
    }

    /// The endpoints of a running container that has its own network namespace.
    pub fn container(&self, run: ContainerId) -> Option<LinkedContainer> {
        self.0.links.subscribe().borrow().get(&run).cloned()
    }

    /// The address at which a container reaches the host and its published ports: the gateway of
    /// its last network, or loopback on the host network.
    pub(crate) fn node(&self, run: ContainerId) -> IpAddr {
        let gateway = self.container(run).and_then(|container| {
            let network = container.own_networks.get(&container.attachments.last()?.network)?;
            network.gateways.first().copied()
        });
        gateway.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
    }

    /// Creates a starting container's network namespace. The caller must release it after the exit.
    ///
    /// # Errors
    /// If allocation or link setup fails. Partial changes are rolled back.
    pub(crate) async fn join(&self, container: JoinRequest) -> Result<ContainerNetwork, JoinError> {
        let joined = self.allocate_and_link(&container).await;
        if joined.is_err() {
            self.0.attached_containers.remove(container.run);
        }
        joined
    }

    async fn allocate_and_link(
        &self,
        container: &JoinRequest,
    ) -> Result<ContainerNetwork, JoinError> {
        let attached = self.attached_container(container).await?;
        let shared = self.request_addresses(attached.clone()).await?;
        let _guard = self.0.lock.lock().await;
        let desired = self.allocate(container, None, attached, &shared)?;
        self.link(container.run, desired).await
    }

    /// Creates a network namespace with only a loopback interface.
    ///
    /// # Errors
    /// If link setup fails.
    pub(crate) async fn isolate(&self, run: ContainerId) -> Result<ContainerNetwork, JoinError> {
        self.link(run, LinkedContainer::default()).await
    }

    async fn link(
        &self,
        run: ContainerId,
        desired: LinkedContainer,
    ) -> Result<ContainerNetwork, JoinError> {
        let ip = desired.attachments.last().map(|attachment| attachment.ip);
        self.0.store.save_endpoints(run, &desired);
        match self.0.links.link(run, desired).await {
            Ok(namespace) => Ok(own_network(namespace, ip)),
            Err(error) => {
                self.0.store.remove_endpoints(run);
                Err(error.into())
            }
        }
    }

    /// Updates a running container's endpoints after a connect or disconnect.
    ///
    /// # Errors
    /// If allocation or link setup fails.
    pub(crate) async fn change(&self, container: JoinRequest) -> Result<(), JoinError> {
        let before = self.container(container.run);
        let previous = before.as_ref().and_then(|before| before.attached_container.clone());
        let changed = self.update_endpoints(&container, before.as_ref()).await;
        // Release addresses last, so that none is reassigned while the container still has it.
        let attached = match &changed {
            Ok(attached) => attached.clone(),
            Err(_) => previous,
        };
        match attached {
            Some(attached) => self.0.attached_containers.put(attached),
            None => self.0.attached_containers.remove(container.run),
        }
        changed.map(drop)
    }

    /// Releases a container's endpoints, if any.
    pub(crate) async fn disconnect(&self, run: ContainerId) {
        let result = self.0.links.unlink(run).await;
        self.0.attached_containers.remove(run);
        match result {
            Ok(()) => self.0.store.remove_endpoints(run),
            Err(error) => {
                let error = bramble_cluster::chain(&error);
                tracing::warn!(%run, error, "failed to remove a container's network interface");
            }
        }
    }

    /// Creates the default network if it is missing.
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

    fn allocate(
        &self,
        container: &JoinRequest,
        before: Option<&LinkedContainer>,
        attached_container: Option<AttachedContainer>,
        shared: &[Attachment],
    ) -> Result<LinkedContainer, JoinError> {
        let NetworkEnvironment { node, map, .. } = (self.0.environment)();
        let containers = Arc::clone(&self.0.links.subscribe().borrow());
        let others: BTreeMap<_, _> =
            containers.iter().filter(|(run, _)| **run != container.run).collect();
        let networks = self.networks().clone();
        let allocator =
            NodeNetworks { node, map: &map, networks: &networks, others: &others, shared };
        Ok(LinkedContainer { attached_container, ..allocator.allocate(container, before)? })
    }
}

fn taken_addresses(others: &BTreeMap<&ContainerId, &LinkedContainer>) -> BTreeSet<IpAddr> {
    others
        .values()
        .flat_map(|container| &container.attachments)
        .map(|attachment| attachment.ip)
        .collect()
}
