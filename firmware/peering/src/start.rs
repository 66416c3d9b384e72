//! Starting peering: what it is told, what is loaded, what runs.

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use bramble_cluster::{NodeDescription, Timestamp};
use bramble_threads::JoinSet;
use tokio::{
    net::TcpListener,
    runtime::Handle,
    sync::{mpsc, watch},
    time::timeout,
};

use crate::{
    Clock, ClusterKey, Directory, Identity, IdentityError, Instance, Interfaces, MemberStatus,
    MembershipError, Peering, StoreError,
    connection::{
        handshake_limit::HandshakeLimit, member_list::MembersFile, table::ConnectionTable,
    },
    dial::Dialer,
    discovery::{Mdns, interfaces::OwnDescription},
    join::{Renewal, server::JoinServer},
    listen::{IncomingQueues, Listener},
    peering::{DiscoveryHandle, Parts},
    problems::Problems,
    trust::{Trust, current_key::CurrentKey, identity, private_file},
};

/// The port on which boards talk to each other.
pub const PORT: u16 = 7420;

/// What peering is told at its start.
#[derive(Debug, Clone)]
pub struct PeeringConfig {
    /// Where the identity, the membership and the time are kept; a directory of peering's own.
    pub directory: PathBuf,
    /// Where to listen; port 0 takes a free one.
    pub listen: SocketAddr,
    /// The key of the batch of cards; without it, only a token lets this board in.
    pub cluster_key: Option<ClusterKey>,
    /// Whether, without a key, it hears of all clusters and asks their owners to let it in.
    pub applies: bool,
    /// How boards are found.
    pub discovery: Discovery,
    /// What the board says of itself; peering fills in the addresses.
    pub description: NodeDescription,
    /// When the firmware was made: it is not earlier now.
    pub built_at: Timestamp,
}

/// How boards are found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// By mDNS on these interfaces.
    Mdns(Interfaces),
    /// Not at all: addresses are told.
    Off,
}

impl Discovery {
    /// The interfaces that lead to other boards.
    pub fn interfaces(&self) -> Interfaces {
        match self {
            Self::Mdns(interfaces) => interfaces.clone(),
            Self::Off => Interfaces::Physical,
        }
    }
}

/// How many neighbours may be doubted at a time.
const DOUBTS: usize = 64;

/// Changes of the managers come in bursts; one write does for all of them.
const MANAGERS_SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Peering could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its directory cannot be used.
    #[error("cannot access the peering directory")]
    Directory(#[source] StoreError),
    /// The identity cannot be loaded.
    #[error("failed to load this node's identity")]
    Identity(#[source] IdentityError),
    /// The membership cannot be loaded.
    #[error("failed to load this node's membership")]
    Membership(#[source] MembershipError),
    /// The port is taken, or the address is not ours.
    #[error("cannot listen on {address}")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// The operating system has no randomness.
    #[error("failed to get random bytes from the operating system")]
    Randomness,
}

impl StartError {
    /// Whether what this board kept is there and is no longer what it wrote: trying again fails the
    /// same way.
    pub fn is_damage(&self) -> bool {
        let (Self::Directory(store) | Self::Identity(IdentityError::Store(store))) = self else {
            return matches!(self, Self::Identity(IdentityError::Damaged { .. }));
        };
        matches!(store, StoreError::Damaged { .. })
    }
}

impl Peering {
    /// Starts: loads or makes the identity, listens, announces this board and looks for others.
    /// Needs a tokio runtime; runs until [`Peering::shut_down`].
    pub async fn start(config: PeeringConfig) -> Result<Self, StartError> {
        Self::start_with_raft_runtime(config, Handle::current()).await
    }

    /// Like [`Peering::start`], but accepts connections and completes Raft's handshakes on
    /// `raft_runtime`, so that managers can connect while the caller's runtime is busy.
    pub async fn start_with_raft_runtime(
        config: PeeringConfig,
        raft_runtime: Handle,
    ) -> Result<Self, StartError> {
        let trust = load(&config)?;
        let PeeringConfig { listen, cluster_key, applies, discovery, description, .. } = config;
        let folder = config.directory;
        let instance = Instance(identity::draw().ok_or(StartError::Randomness)?);
        let error = |source| StartError::Listen { address: listen, source };
        let listener = bind(listen, &raft_runtime).await.map_err(error)?;
        let listen = listener.local_addr().map_err(error)?;
        let directory = Directory::default();
        if let Some(member) = trust.member() {
            directory.set_managers(&member.managers);
        }
        let cluster = trust.member().map(|member| member.cluster);
        let key = CurrentKey::load(&folder, cluster_key, cluster).map_err(StartError::Directory)?;
        let description = OwnDescription::new(description, discovery.interfaces(), listen);
        let (connections, problems) = (ConnectionTable::default(), Problems::default());
        let members_file = MembersFile::new(&folder);
        if let Some(member) = trust.member() {
            connections
                .set_members(members_file.load(member.cluster).map_err(StartError::Directory)?);
        }
        let dialer = Dialer { trust, directory, connections, problems, instance, listen };

        let (is_manager, manages) = watch::channel(false);
        let Dialer { trust, directory, connections, .. } = dialer.clone();
        let join_server = JoinServer::new(trust, directory, connections, key.clone(), manages);
        let (join_server, queues) = (Arc::new(join_server), Arc::new(IncomingQueues::new()));
        let (status, announced_status) = watch::channel(MemberStatus::default());

        let mut tasks = JoinSet::new();
        let discovery =
            discover(&mut tasks, &dialer, discovery, key.clone(), applies, announced_status);
        let port = Listener {
            dialer: dialer.clone(),
            limit: HandshakeLimit::default(),
            queues: queues.clone(),
            join_server: join_server.clone(),
            general_runtime: Handle::current(),
        };
        tasks.spawn_on(port.run(listener), &raft_runtime);
        let renewal = Renewal {
            dialer: dialer.clone(),
            server: join_server.clone(),
            description: description.clone(),
        };
        tasks.spawn(renewal.run());
        tasks.spawn(keep_managers(dialer.trust.clone(), dialer.directory.clone()));
        let tasks = Mutex::new(tasks);
        Ok(Self(Arc::new(Parts {
            dialer,
            join_server,
            queues,
            description,
            key,
            applies,
            status,
            is_manager,
            discovery,
            members_file,
            raft_runtime,
            tasks,
        })))
    }
}

/// Binds a listener whose readiness `runtime` polls.
async fn bind(address: SocketAddr, runtime: &Handle) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address).await?.into_std()?;
    let _context = runtime.enter();
    TcpListener::from_std(listener)
}

/// Loads what is kept from earlier runs.
fn load(config: &PeeringConfig) -> Result<Trust, StartError> {
    let directory = &config.directory;
    private_file::create_directory(directory).map_err(StartError::Directory)?;
    let identity = Identity::load_or_create(directory).map_err(StartError::Identity)?;
    let clock = Clock::load(directory, config.built_at).map_err(StartError::Directory)?;
    Trust::load(directory, identity, clock).map_err(StartError::Membership)
}

/// Starts mDNS, if wanted.
fn discover(
    tasks: &mut JoinSet<Infallible>,
    dialer: &Dialer,
    discovery: Discovery,
    key: CurrentKey,
    hears_all: bool,
    status: watch::Receiver<MemberStatus>,
) -> DiscoveryHandle {
    let (sender, neighbours) = watch::channel(Arc::default());
    let (doubts, doubted) = mpsc::channel(DOUBTS);
    let (farewell, farewells) = mpsc::channel(1);
    if let Discovery::Mdns(interfaces) = discovery {
        let Dialer { trust, directory, problems, instance, listen, .. } = dialer.clone();
        let mdns = Mdns {
            interfaces,
            listen,
            key,
            hears_all,
            instance,
            trust,
            directory,
            problems,
            status,
            neighbours: sender.clone(),
            doubts: doubted,
            farewell: farewells,
        };
        tasks.spawn(mdns.run());
    }
    DiscoveryHandle { neighbours, doubts, farewell, _open: sender }
}

/// Keeps who manages, so that this board finds its cluster after a restart where mDNS does not
/// reach.
async fn keep_managers(trust: Trust, directory: Directory) -> Infallible {
    let mut changes = directory.changes();
    changes.mark_changed();
    loop {
        // The sender lives as long as the directory that this loop holds.
        let _ = changes.changed().await;
        let urgent = async {
            while !trust.has_unsaved_manager(&directory.managers()) {
                let _ = changes.changed().await;
            }
        };
        let _ = timeout(MANAGERS_SETTLED_AFTER, urgent).await;
        changes.mark_unchanged();
        if let Err(error) = trust.remember_managers(directory.managers()) {
            tracing::warn!(%error, "failed to save the manager list");
        }
    }
}
