//! Container links: a network namespace per container, connected to the node by a veth pair.
//!
//! A container has one interface, `eth0`, with an address for each of its networks. The node routes
//! all of its traffic.

mod gate;
mod veth;

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use bramble_cluster::{ContainerId, Gate};
use futures_util::FutureExt;
use nlink::{
    Route,
    netlink::{Connection, link::VethLink, namespace},
};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
};

use self::veth::VethPair;
pub use self::veth::is_assignable_link_local;
use crate::{
    blocking::blocking,
    lan_links::{self, LanLinkError, VethEndpoints},
    linked::{LinkedContainer, LinkedContainers, MTU, PREFIX, RESOLVER, ipv4},
    sysctl,
};

/// Container ID digits in an interface name, which the kernel limits to 15 characters.
const ID_DIGITS: usize = 11;
const INTERFACE: &str = "eth0";
/// The MAC address of the node's end of every veth pair.
const HOST_MAC: [u8; 6] = [0xee; 6];
/// How long a container waits for the node's first rules, whose kernel modules load after a boot.
const RULES_TIMEOUT: Duration = Duration::from_secs(60);
/// Extensions of the empty files beside a namespace that tell the next daemon how it is set up.
const GATED: &str = "gated";
const REDIRECTED: &str = "redirected";

/// Creating or removing a container's link failed.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// A netlink request failed.
    #[error("cannot {action} for container {id}")]
    Kernel {
        /// The operation that failed.
        action: &'static str,
        /// The container.
        id: ContainerId,
        /// The cause.
        #[source]
        source: nlink::netlink::Error,
    },
    /// The container could not be attached to the LAN.
    #[error("cannot attach container {id} to the LAN")]
    Lan {
        /// The container.
        id: ContainerId,
        /// The cause.
        #[source]
        source: LanLinkError,
    },
    /// A sysctl or marker file could not be written.
    #[error("cannot set up the network of container {id}")]
    Setting {
        /// The container.
        id: ContainerId,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Limits concurrent removals. Each blocks a thread for tens of milliseconds.
static REMOVAL_PERMITS: Semaphore = Semaphore::const_new(4);

/// The links of this node's containers. Clones share them.
#[derive(Debug, Clone)]
pub struct ContainerLinks {
    directory: PathBuf,
    links: watch::Sender<LinkedContainers>,
    are_rules_pending: watch::Sender<bool>,
}

impl ContainerLinks {
    /// Manages links whose namespaces are mounted in `directory`, which must be on tmpfs.
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            links: watch::Sender::new(LinkedContainers::default()),
            are_rules_pending: watch::Sender::new(false),
        }
    }

    /// Shares the container list but keeps new namespaces in another directory, so that each owner
    /// cleans up only its own.
    #[must_use]
    pub fn with_directory(&self, directory: PathBuf) -> Self {
        Self { directory, ..self.clone() }
    }

    /// Holds new containers back until the mesh clears the returned flag. Without its rules they
    /// would have no NAT, DNS or isolation.
    pub fn expect_rules(&self) -> watch::Sender<bool> {
        self.are_rules_pending.send_replace(true);
        self.are_rules_pending.clone()
    }

    /// Watches the linked containers.
    pub fn subscribe(&self) -> watch::Receiver<LinkedContainers> {
        self.links.subscribe()
    }

    /// Whether a container's link has an address.
    pub fn has_address(&self, ip: IpAddr) -> bool {
        let links = self.links.borrow();
        links
            .values()
            .flat_map(|container| &container.attachments)
            .any(|attachment| attachment.ip == ip)
    }

    /// The network namespace of a linked container, for another container to join. After
    /// [`Self::unlink`], a process that remains in it has no link to the node or the LAN.
    pub fn namespace(&self, id: ContainerId) -> Option<PathBuf> {
        Some(self.directory.join(id.to_string())).filter(|path| path.exists())
    }

    /// The containers linked by a previous daemon.
    pub fn left_over(&self) -> Vec<ContainerId> {
        let entries = std::fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter_map(|name| name.parse().ok()).collect()
    }

    /// Adopts a task's link as a previous daemon left it. The peers of its gate are unknown until
    /// [`Self::set_gate`].
    pub fn adopt(&self, id: ContainerId, mut container: LinkedContainer) {
        let has = |marker| self.directory.join(id.to_string()).with_extension(marker).exists();
        container.gate = has(GATED).then(Gate::default);
        container.identity = container.identity.filter(|_| has(REDIRECTED));
        self.register(id, container);
    }

    /// Changes the clients that a linked container accepts; `None` opens it to all.
    ///
    /// # Errors
    /// Fails if the kernel rejects the change. The previous gate then remains.
    pub async fn set_gate(&self, id: ContainerId, gate: Option<Gate>) -> Result<(), LinkError> {
        let Some(path) = self.namespace(id) else { return Ok(()) };
        blocking(set_gate(id, &path, gate.as_ref())).await?;
        self.links.send_modify(|links| {
            Arc::make_mut(links).entry(id).and_modify(|container| container.gate = gate);
        });
        Ok(())
    }

    /// Lists a container whose link exists.
    pub fn register(&self, id: ContainerId, container: LinkedContainer) {
        self.links.send_modify(|links| {
            Arc::make_mut(links).insert(id, container);
        });
    }

    /// Creates a container's network namespace, connects it to the node and returns its path. A
    /// container without attachments gets only loopback.
    ///
    /// # Errors
    /// Fails if the kernel rejects a step. The partial setup is then removed.
    pub async fn link(
        &self,
        id: ContainerId,
        container: LinkedContainer,
    ) -> Result<PathBuf, LinkError> {
        let path = self.directory.join(id.to_string());
        if path.exists() {
            self.unlink(id).await?;
        }
        if let Err(error) = blocking(create(id, &path, &container)).await {
            self.unlink(id).await?;
            return Err(error);
        }
        if !container.attachments.is_empty() {
            self.register(id, container);
            let mut pending = self.are_rules_pending.subscribe();
            if tokio::time::timeout(RULES_TIMEOUT, pending.wait_for(|it| !it)).await.is_err() {
                tracing::warn!(container = %id, "timed out waiting for the container network");
            }
        }
        Ok(path)
    }

    /// Changes a running container's networks. Connections on unchanged addresses survive.
    ///
    /// # Errors
    /// Fails if the kernel rejects a step or the container was created without networking.
    pub async fn change(
        &self,
        id: ContainerId,
        container: LinkedContainer,
    ) -> Result<(), LinkError> {
        let before = self.links.borrow().get(&id).cloned().unwrap_or_default();
        let veth = VethPair::open(id, &self.directory.join(id.to_string())).await?;
        veth.remove_link_local(&before.link_local_ips).await?;
        veth.apply_attachments(&before.attachments, &container.attachments).await?;
        veth.add_link_local(&container.link_local_ips).await?;
        self.register(id, container);
        Ok(())
    }

    /// Removes a container's link and namespace. Idempotent.
    ///
    /// # Errors
    /// Fails if the kernel rejects the removal.
    pub async fn unlink(&self, id: ContainerId) -> Result<(), LinkError> {
        let may_be_on_lan =
            self.links.borrow().get(&id).is_none_or(|it| !it.lan_interfaces.is_empty());
        if self.links.borrow().contains_key(&id) {
            self.links.send_modify(|links| {
                Arc::make_mut(links).remove(&id);
            });
        }
        let _permit = REMOVAL_PERMITS.acquire().await;
        blocking(remove(id, &self.directory.join(id.to_string()), may_be_on_lan)).await
    }
}

async fn create(
    id: ContainerId,
    path: &Path,
    container: &LinkedContainer,
) -> Result<(), LinkError> {
    namespace::create_path(path).map_err(failed_to("create a network namespace", id))?;
    if container.attachments.is_empty() {
        return loopback(id, path).await.map(drop);
    }
    if let Some(gate) = &container.gate {
        set_gate(id, path, Some(gate)).await?;
    }
    connect(id, path, container).await?;
    join_lan(id, path, container).await
}

/// The marker exists whenever the table does, so that a crash cannot leave a container closed.
async fn set_gate(id: ContainerId, path: &Path, gate: Option<&Gate>) -> Result<(), LinkError> {
    mark(id, path, GATED)?;
    let applied = gate::apply(path, gate).boxed().await;
    applied.map_err(failed_to("change the update's firewall rules", id))?;
    if gate.is_none() {
        unmark(path, GATED);
    }
    Ok(())
}

fn mark(id: ContainerId, path: &Path, marker: &str) -> Result<(), LinkError> {
    std::fs::write(path.with_extension(marker), "")
        .map_err(|source| LinkError::Setting { id, source })
}

fn unmark(path: &Path, marker: &str) {
    std::fs::remove_file(path.with_extension(marker)).ok();
}

async fn remove(id: ContainerId, path: &Path, may_be_on_lan: bool) -> Result<(), LinkError> {
    let host = Connection::<Route>::new().map_err(failed_to("open a netlink socket", id))?;
    let removed = host.del_link_if_exists(interface(id).as_str()).await;
    removed.map_err(failed_to("remove the link", id))?;
    if path.exists() {
        // An interrupted start can leave a file that is not a namespace.
        if may_be_on_lan && let Ok(inside) = Connection::<Route>::new_in(path) {
            lan_links::leave(&inside).await.map_err(failed_to("remove a LAN interface", id))?;
        }
        unmark(path, GATED);
        unmark(path, REDIRECTED);
        namespace::delete_path(path).map_err(failed_to("remove the network namespace", id))?;
    }
    Ok(())
}

/// The name of the node's end of a container's veth pair.
fn interface(id: ContainerId) -> String {
    let id = id.to_string();
    format!("{PREFIX}{}", &id[id.len().saturating_sub(ID_DIGITS)..])
}

fn failed_to(
    action: &'static str,
    id: ContainerId,
) -> impl Fn(nlink::netlink::Error) -> LinkError + Clone {
    move |source| LinkError::Kernel { action, id, source }
}

async fn loopback(id: ContainerId, path: &Path) -> Result<Connection<Route>, LinkError> {
    let inside = Connection::<Route>::new_in(path).map_err(failed_to("open the namespace", id))?;
    inside.set_link_up("lo").await.map_err(failed_to("bring up the loopback", id))?;
    Ok(inside)
}

async fn connect(
    id: ContainerId,
    path: &Path,
    container: &LinkedContainer,
) -> Result<(), LinkError> {
    let failed_to = |action| failed_to(action, id);
    let host = Connection::<Route>::new().map_err(failed_to("open a netlink socket"))?;
    let namespace = namespace::open_path(path).map_err(failed_to("open the namespace"))?;
    let name = interface(id);
    let link = VethLink::new(&name, INTERFACE).peer_netns_fd(namespace).address(HOST_MAC);
    let mut link = link.mtu(MTU).peer_mtu(MTU);
    if let Some(hardware) = container.hardware() {
        link = link.peer_address(hardware);
    }
    host.add_link(link).await.map_err(failed_to("create the link"))?;
    let setting_error = |source| LinkError::Setting { id, source };
    // Replies to connections from the node's loopback arrive on this interface. The firewall
    // validates source addresses, so the kernel can skip its own lookup.
    for key in ["route_localnet", "accept_local"] {
        sysctl::write_ipv4(&format!("conf/{name}/{key}"), "1").map_err(setting_error)?;
    }
    let veth = VethPair::new(id, host, enter(id, path)?).await?;
    veth.bring_up().await.map_err(failed_to("bring up the link"))?;
    veth.apply_attachments(&[], &container.attachments).await?;
    if let Some((ingress, primary)) = container.redirection() {
        veth.set_source_address(primary, ingress).await.map_err(failed_to("add a route"))?;
        mark(id, path, REDIRECTED)?;
    }
    veth.add_link_local(&container.link_local_ips).await
}

/// Does all setup that needs the container's namespace in one step. Entering takes a new thread,
/// which is slow to be scheduled on a busy node.
fn enter(id: ContainerId, path: &Path) -> Result<Connection<Route>, LinkError> {
    let runtime = Handle::current();
    let open = || {
        let _runtime = runtime.enter();
        let _inside = namespace::enter_path(path)?;
        // Queries to 127.0.0.11 leave through this interface.
        sysctl::write_ipv4(&format!("conf/{INTERFACE}/route_localnet"), "1")?;
        Connection::<Route>::new()
    };
    let opened = thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, open)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    opened.map_err(failed_to("open the namespace", id))
}

/// Adds a linked container's macvlan and ipvlan interfaces.
async fn join_lan(
    id: ContainerId,
    path: &Path,
    container: &LinkedContainer,
) -> Result<(), LinkError> {
    let ips: Vec<Ipv4Addr> = container.attachments.iter().filter_map(|it| ipv4(it.ip)).collect();
    let outside = interface(id);
    let veth =
        VethEndpoints { outside: &outside, inside: INTERFACE, gateway: RESOLVER.0, ips: &ips };
    let joined = lan_links::join(path, veth, &container.lan_interfaces).await;
    joined.map_err(|source| LinkError::Lan { id, source })
}
