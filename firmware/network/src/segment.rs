//! A lab's Ethernet segment: a bridge, with a veth pair to each node.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use nlink::{
    Ipv4Address, Ipv4Route, Route,
    netlink::{
        Connection,
        link::{BridgeLink, VethLink},
        namespace,
    },
};

/// The segment's prefix length.
pub(crate) const PREFIX_LENGTH: u8 = 24;
/// The last octet of the host's address on the segment. Nodes count up from 1.
const MACHINE_HOST: u8 = 254;
/// The host's second address, the nodes' default gateway. Private routes refuse a gateway's
/// address.
const GATEWAY_HOST: u8 = 253;
const SWITCH: &str = "switch";
const BRIDGE: &str = "segment";
const NODE_INTERFACE: &str = "eth0";

/// A switch and its nodes. All state can be recovered from its directory.
#[derive(Debug, Clone)]
pub struct Segment {
    directory: PathBuf,
    network: Ipv4Addr,
}

/// A segment could not be created, changed or removed.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// A kernel operation failed.
    #[error("cannot {action} for the network segment in {directory}")]
    Kernel {
        /// The operation that failed.
        action: String,
        /// The segment's directory.
        directory: PathBuf,
        /// The cause.
        #[source]
        source: nlink::netlink::Error,
    },
    /// The directory could not be read or removed.
    #[error("cannot use {directory}")]
    Directory {
        /// The directory.
        directory: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

impl Segment {
    /// The segment that lives in `directory`; its nodes have the addresses `network`.1 upwards.
    pub fn new(directory: &Path, network: Ipv4Addr) -> Self {
        Self { directory: directory.to_owned(), network }
    }

    /// The address of node `number` on this segment.
    pub fn address(&self, number: u8) -> Ipv4Addr {
        let [first, second, third, _] = self.network.octets();
        Ipv4Addr::new(first, second, third, number)
    }

    /// Creates the switch.
    ///
    /// # Errors
    /// Fails if it already exists, or without permission to create network namespaces.
    pub async fn create(&self) -> Result<(), SegmentError> {
        let switch = self.namespace(SWITCH);
        self.explain("create the switch's namespace", namespace::create_path(&switch))?;
        let link = self.open(&switch)?;
        let bridge = BridgeLink::new(BRIDGE).stp(false).forward_delay_ms(0);
        self.explain("create the switch", link.add_link(bridge).await)?;
        self.explain("bring up the switch", link.set_link_up(BRIDGE).await)
    }

    /// Creates node `number`'s namespace, with `lo` and `eth0` up, and attaches it to the switch.
    ///
    /// # Errors
    /// Fails if the node already exists or the kernel rejects a step.
    pub async fn attach(&self, number: u8) -> Result<(), SegmentError> {
        let node = self.namespace(&number.to_string());
        self.explain("create a node's namespace", namespace::create_path(&node))?;
        let file = self.explain("open a node's namespace", namespace::open_path(&node))?;
        let switch = self.open(&self.namespace(SWITCH))?;
        let port = port(number);
        let cable = VethLink::new(&port, NODE_INTERFACE).peer_netns_fd(file);
        self.explain("create a veth pair", switch.add_link(cable).await)?;
        self.explain(
            "attach a node to the switch",
            switch.set_link_master(port.as_str(), BRIDGE).await,
        )?;
        self.explain("attach a node to the switch", switch.set_link_up(port.as_str()).await)?;
        let inside = self.open(&node)?;
        self.explain("bring up lo", inside.set_link_up("lo").await)?;
        let address = Ipv4Address::new(NODE_INTERFACE, self.address(number), PREFIX_LENGTH);
        self.explain("assign a node's address", inside.add_address(address).await)?;
        self.explain("bring up eth0", inside.set_link_up(NODE_INTERFACE).await)
    }

    /// Attaches the host to the switch with an interface `name`. Returns `false` if that exists.
    ///
    /// # Errors
    /// Fails if the kernel rejects a step.
    pub async fn connect_host(&self, name: &str) -> Result<bool, SegmentError> {
        const PORT: &str = "machine";
        let machine =
            self.explain("open the host's network namespace", Connection::<Route>::new())?;
        let file = namespace::open_path(self.namespace(SWITCH));
        let file = self.explain("open the switch's namespace", file)?;
        match machine.add_link(VethLink::new(name, PORT).peer_netns_fd(file)).await {
            Err(error) if error.is_already_exists() => return Ok(false),
            added => self.explain("create the host's veth pair", added)?,
        }
        let switch = self.open(&self.namespace(SWITCH))?;
        self.explain("attach the host to the switch", switch.set_link_master(PORT, BRIDGE).await)?;
        self.explain("attach the host to the switch", switch.set_link_up(PORT).await)?;
        for host in [MACHINE_HOST, GATEWAY_HOST] {
            let address = Ipv4Address::new(name, self.address(host), PREFIX_LENGTH);
            self.explain("assign the host's address", machine.add_address(address).await)?;
        }
        self.explain("bring up the host's interface", machine.set_link_up(name).await)?;
        Ok(true)
    }

    /// Makes the host the default gateway of node `number`.
    ///
    /// # Errors
    /// Fails if the node does not exist or already has a default route.
    pub async fn add_default_route(&self, number: u8) -> Result<(), SegmentError> {
        let node = self.open(&self.namespace(&number.to_string()))?;
        let route = Ipv4Route::new(Ipv4Addr::UNSPECIFIED, 0)
            .gateway(self.address(GATEWAY_HOST))
            .dev(NODE_INTERFACE);
        self.explain("add a node's default route", node.add_route(route).await)
    }

    /// Pulls node `number`'s cable, or plugs it in again.
    ///
    /// # Errors
    /// If there is no such node.
    pub async fn set_cable(&self, number: u8, is_plugged_in: bool) -> Result<(), SegmentError> {
        let switch = self.open(&self.namespace(SWITCH))?;
        let moved = switch.set_link_state(port(number).as_str(), is_plugged_in).await;
        self.explain("change a link's state", moved)
    }

    /// Whether node `number`'s cable is plugged in.
    ///
    /// # Errors
    /// If the switch is gone.
    pub async fn is_plugged_in(&self, number: u8) -> Result<bool, SegmentError> {
        let switch = self.open(&self.namespace(SWITCH))?;
        let link = switch.get_link_by_name(port(number).as_str()).await;
        Ok(self.explain("read a link's state", link)?.is_some_and(|link| link.is_up()))
    }

    /// Starts a program on node `number`'s network.
    ///
    /// # Errors
    /// If there is no such node or the program cannot be started.
    pub fn spawn(&self, number: u8, command: Command) -> Result<Child, SegmentError> {
        let node = self.namespace(&number.to_string());
        self.explain("start a program on a node", namespace::spawn_path(node, command))
    }

    /// Removes the switch and all its nodes. Idempotent.
    ///
    /// # Errors
    /// If a namespace cannot be removed.
    pub fn remove(&self) -> Result<(), SegmentError> {
        let directory =
            |source| SegmentError::Directory { directory: self.directory.clone(), source };
        let entries = match std::fs::read_dir(&self.directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(directory(error)),
        };
        for entry in entries {
            let path = entry.map_err(directory)?.path();
            if namespace::is_namespace_path(&path) {
                self.explain("remove a namespace", namespace::delete_path(&path))?;
            } else {
                std::fs::remove_file(&path).map_err(directory)?;
            }
        }
        match std::fs::remove_dir(&self.directory) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(directory(error)),
            _ => Ok(()),
        }
    }

    fn namespace(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn open(&self, path: &Path) -> Result<Connection<Route>, SegmentError> {
        self.explain("open a namespace", Connection::new_in(path))
    }

    fn explain<T>(
        &self,
        action: &str,
        result: Result<T, nlink::netlink::Error>,
    ) -> Result<T, SegmentError> {
        result.map_err(|source| SegmentError::Kernel {
            action: action.to_owned(),
            directory: self.directory.clone(),
            source,
        })
    }
}

fn port(number: u8) -> String {
    format!("board{number}")
}
