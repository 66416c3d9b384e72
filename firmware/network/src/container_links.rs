//! The links of containers: a network namespace for each, and a cable from there to the board.
//!
//! A container has one interface, `eth0`, with an address for each of its networks. All it sends goes to
//! the board, which routes.

mod places;

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use bramble_cluster::ContainerId;
use nlink::{
    Route,
    netlink::{Connection, link::VethLink, namespace},
};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
};

use self::places::Ends;
pub use self::places::is_assignable_link_local;
use crate::{
    blocking::blocking,
    home_links::{self, Cable, HomeLinkError},
    linked::{LinkedContainer, LinkedContainers, MTU, PREFIX, RESOLVER, ipv4},
    sysctl,
};

/// How much of a container's id is in the name: what the kernel leaves of its 15 characters.
const ID_DIGITS: usize = 11;
const INTERFACE: &str = "eth0";
/// The hardware address of the board's side of every link.
const BOARD: [u8; 6] = [0xee; 6];
/// How long a container waits for the node's first rules, whose kernel modules load after a boot.
const RULES_TIMEOUT: Duration = Duration::from_secs(60);

/// A container could not be linked, or its link not removed.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The kernel refused.
    #[error("cannot {action} for container {id}")]
    Kernel {
        /// What was tried.
        action: &'static str,
        /// Whose link.
        id: ContainerId,
        /// What the kernel said.
        #[source]
        source: nlink::netlink::Error,
    },
    /// It could not join the home's network.
    #[error("cannot attach container {id} to the LAN")]
    Home {
        /// Whose link.
        id: ContainerId,
        /// Why.
        #[source]
        source: HomeLinkError,
    },
    /// A setting of the container's network could not be changed.
    #[error("cannot set up the network of container {id}")]
    Setting {
        /// Whose.
        id: ContainerId,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// Links that are removed at a time. Each takes a thread for tens of milliseconds.
static REMOVING: Semaphore = Semaphore::const_new(4);

/// The links of this board's containers. Clones share them.
#[derive(Debug, Clone)]
pub struct ContainerLinks {
    folder: PathBuf,
    links: watch::Sender<LinkedContainers>,
    are_rules_pending: watch::Sender<bool>,
}

impl ContainerLinks {
    /// The links whose namespaces are in a folder, which must be on memory.
    pub fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            links: watch::Sender::new(LinkedContainers::default()),
            are_rules_pending: watch::Sender::new(false),
        }
    }

    /// The same containers, with the namespaces of further ones in another folder: who has one folder cleans
    /// nothing of the others.
    #[must_use]
    pub fn beside(&self, folder: PathBuf) -> Self {
        Self { folder, ..self.clone() }
    }

    /// Holds new containers back until the mesh clears the returned flag. Without its rules they
    /// would have no NAT, DNS or isolation.
    pub fn expect_rules(&self) -> watch::Sender<bool> {
        self.are_rules_pending.send_replace(true);
        self.are_rules_pending.clone()
    }

    /// Who is linked, and each change of that.
    pub fn subscribe(&self) -> watch::Receiver<LinkedContainers> {
        self.links.subscribe()
    }

    /// Whether a container's link has an address.
    pub fn has_address(&self, ip: IpAddr) -> bool {
        let links = self.links.borrow();
        links.values().flat_map(|container| &container.places).any(|place| place.ip == ip)
    }

    /// The network namespace of a linked container, for another container to join. After
    /// [`Self::cut`], a process that remains in it has no link to the node or the LAN.
    pub fn namespace(&self, id: ContainerId) -> Option<PathBuf> {
        Some(self.folder.join(id.to_string())).filter(|path| path.exists())
    }

    /// The containers that an earlier daemon has linked.
    pub fn left_over(&self) -> Vec<ContainerId> {
        let entries = std::fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter_map(|name| name.parse().ok()).collect()
    }

    /// Takes over a link of an earlier daemon.
    pub fn keep(&self, id: ContainerId, container: LinkedContainer) {
        self.links.send_modify(|links| {
            Arc::make_mut(links).insert(id, container);
        });
    }

    /// Makes a container's network and links it to the board; without places it has none but its
    /// loopback. Returns its namespace.
    ///
    /// # Errors
    /// If the kernel refuses. Nothing is left then.
    pub async fn link(
        &self,
        id: ContainerId,
        container: LinkedContainer,
    ) -> Result<PathBuf, LinkError> {
        let path = self.folder.join(id.to_string());
        if path.exists() {
            self.cut(id).await?;
        }
        if let Err(error) = blocking(make(id, &path, &container)).await {
            self.cut(id).await?;
            return Err(error);
        }
        if !container.places.is_empty() {
            self.keep(id, container);
            let mut pending = self.are_rules_pending.subscribe();
            if tokio::time::timeout(RULES_TIMEOUT, pending.wait_for(|it| !it)).await.is_err() {
                tracing::warn!(container = %id, "timed out waiting for the container network");
            }
        }
        Ok(path)
    }

    /// Changes the networks of a container that runs. Its connections go on where its address stays.
    ///
    /// # Errors
    /// If the kernel refuses, or the container was made without a network.
    pub async fn change(
        &self,
        id: ContainerId,
        container: LinkedContainer,
    ) -> Result<(), LinkError> {
        let before = self.links.borrow().get(&id).cloned().unwrap_or_default();
        let ends = Ends::open(id, &self.folder.join(id.to_string())).await?;
        ends.remove_link_local(&before.link_local_ips).await?;
        ends.settle(&before.places, &container.places).await?;
        ends.add_link_local(&container.link_local_ips).await?;
        self.keep(id, container);
        Ok(())
    }

    /// Removes a container's link and its namespace. What is gone already is no error.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub async fn cut(&self, id: ContainerId) -> Result<(), LinkError> {
        let may_be_on_lan =
            self.links.borrow().get(&id).is_none_or(|it| !it.home_places.is_empty());
        if self.links.borrow().contains_key(&id) {
            self.links.send_modify(|links| {
                Arc::make_mut(links).remove(&id);
            });
        }
        let _turn = REMOVING.acquire().await;
        blocking(remove(id, &self.folder.join(id.to_string()), may_be_on_lan)).await
    }
}

async fn make(id: ContainerId, path: &Path, container: &LinkedContainer) -> Result<(), LinkError> {
    namespace::create_path(path).map_err(explain("create a network namespace", id))?;
    if container.places.is_empty() {
        return loopback(id, path).await.map(drop);
    }
    connect(id, path, container).await?;
    join_home(id, path, container).await
}

async fn remove(id: ContainerId, path: &Path, may_be_on_lan: bool) -> Result<(), LinkError> {
    let board = Connection::<Route>::new().map_err(explain("open a netlink socket", id))?;
    let removed = board.del_link_if_exists(interface(id).as_str()).await;
    removed.map_err(explain("remove the link", id))?;
    if path.exists() {
        // An interrupted start can leave a file that is not a namespace.
        if may_be_on_lan && let Ok(inside) = Connection::<Route>::new_in(path) {
            home_links::leave(&inside).await.map_err(explain("remove a LAN interface", id))?;
        }
        namespace::delete_path(path).map_err(explain("remove the network namespace", id))?;
    }
    Ok(())
}

/// The interface on the board that leads to a container.
fn interface(id: ContainerId) -> String {
    let id = id.to_string();
    format!("{PREFIX}{}", &id[id.len().saturating_sub(ID_DIGITS)..])
}

fn explain(
    action: &'static str,
    id: ContainerId,
) -> impl Fn(nlink::netlink::Error) -> LinkError + Clone {
    move |source| LinkError::Kernel { action, id, source }
}

async fn loopback(id: ContainerId, path: &Path) -> Result<Connection<Route>, LinkError> {
    let inside = Connection::<Route>::new_in(path).map_err(explain("open the namespace", id))?;
    inside.set_link_up("lo").await.map_err(explain("bring up the loopback", id))?;
    Ok(inside)
}

async fn connect(
    id: ContainerId,
    path: &Path,
    container: &LinkedContainer,
) -> Result<(), LinkError> {
    let explain = |action| explain(action, id);
    let board = Connection::<Route>::new().map_err(explain("open a netlink socket"))?;
    let namespace = namespace::open_path(path).map_err(explain("open the namespace"))?;
    let name = interface(id);
    let link = VethLink::new(&name, INTERFACE).peer_netns_fd(namespace).address(BOARD);
    let mut link = link.mtu(MTU).peer_mtu(MTU);
    if let Some(hardware) = container.hardware() {
        link = link.peer_address(hardware);
    }
    board.add_link(link).await.map_err(explain("create the link"))?;
    let setting = |source| LinkError::Setting { id, source };
    // Answers to what this board's own programs asked on its loopback come by it. The firewall checks where
    // packets are from: the kernel need not look that up once more.
    for key in ["route_localnet", "accept_local"] {
        sysctl::write_ipv4(&format!("conf/{name}/{key}"), "1").map_err(setting)?;
    }
    let ends = Ends::new(id, board, enter(id, path)?).await?;
    ends.raise().await.map_err(explain("bring up the link"))?;
    ends.settle(&[], &container.places).await?;
    ends.add_link_local(&container.link_local_ips).await
}

/// Enters a container's network once, for all that has to be opened or set there. It takes a thread, and a
/// busy board lets each new one wait.
fn enter(id: ContainerId, path: &Path) -> Result<Connection<Route>, LinkError> {
    let runtime = Handle::current();
    let open = || {
        let _runtime = runtime.enter();
        let _inside = namespace::enter_path(path)?;
        // What a program asks of 127.0.0.11 leaves by it.
        sysctl::write_ipv4(&format!("conf/{INTERFACE}/route_localnet"), "1")?;
        Connection::<Route>::new()
    };
    let opened = thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, open)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    opened.map_err(explain("open the namespace", id))
}

/// Gives a container that is linked its interfaces on networks of the home.
async fn join_home(
    id: ContainerId,
    path: &Path,
    container: &LinkedContainer,
) -> Result<(), LinkError> {
    let ips: Vec<Ipv4Addr> = container.places.iter().filter_map(|it| ipv4(it.ip)).collect();
    let outside = interface(id);
    let cable = Cable { outside: &outside, inside: INTERFACE, gateway: RESOLVER.0, ips: &ips };
    let joined = home_links::join(path, cable, &container.home_places).await;
    joined.map_err(|source| LinkError::Home { id, source })
}
