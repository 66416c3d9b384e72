//! Startup: configuration, persisted state and background tasks.

use std::{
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

/// The port for connections between nodes.
pub const PORT: u16 = 7420;

/// Startup configuration.
#[derive(Debug, Clone)]
pub struct PeeringConfig {
    /// A dedicated directory for the identity, membership and saved time.
    pub directory: PathBuf,
    /// The listen address. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// The configured cluster key. Without it, joining needs a token or approval.
    pub cluster_key: Option<ClusterKey>,
    /// Whether a node without a key discovers all clusters and requests approval to join.
    pub requests_approval: bool,
    /// The discovery method.
    pub discovery: Discovery,
    /// The node's description. Addresses are filled in automatically.
    pub description: NodeDescription,
    /// The firmware's build time, a lower bound for the clock.
    pub built_at: Timestamp,
}

/// How nodes are discovered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// By mDNS on these interfaces.
    Mdns(Interfaces),
    /// No discovery: addresses must be supplied.
    Off,
}

impl Discovery {
    /// The interfaces for cluster traffic.
    pub fn interfaces(&self) -> Interfaces {
        match self {
            Self::Mdns(interfaces) => interfaces.clone(),
            Self::Off => Interfaces::Physical,
        }
    }
}

/// Maximum neighbours queued for verification.
const MAX_PENDING_VERIFICATIONS: usize = 64;

/// Debounce delay for saving the manager list, which changes in bursts.
const MANAGERS_SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Peering could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The state directory is inaccessible.
    #[error("cannot access the peering directory")]
    Directory(#[source] StoreError),
    /// The identity cannot be loaded.
    #[error("failed to load this node's identity")]
    Identity(#[source] IdentityError),
    /// The membership cannot be loaded.
    #[error("failed to load this node's membership")]
    Membership(#[source] MembershipError),
    /// The port is in use, or the address is not local.
    #[error("cannot listen on {address}")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The system random number generator failed.
    #[error("failed to get random bytes from the operating system")]
    Randomness,
}

impl StartError {
    /// Whether persisted state is corrupt, so that retrying cannot help.
    pub fn is_corruption(&self) -> bool {
        let (Self::Directory(store) | Self::Identity(IdentityError::Store(store))) = self else {
            return matches!(self, Self::Identity(IdentityError::Damaged { .. }));
        };
        matches!(store, StoreError::Damaged { .. })
    }
}

impl Peering {
    /// Loads or creates the identity, listens and starts discovery. Requires a tokio runtime and
    /// runs until [`Peering::shut_down`].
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
        let PeeringConfig {
            listen, cluster_key, requests_approval, discovery, description, ..
        } = config;
        let dir = config.directory;
        let instance = Instance(identity::random_u128().ok_or(StartError::Randomness)?);
        let error = |source| StartError::Listen { address: listen, source };
        let listener = bind(listen, &raft_runtime).await.map_err(error)?;
        let listen = listener.local_addr().map_err(error)?;
        let directory = Directory::default();
        if let Some(member) = trust.member() {
            directory.set_managers(&member.managers);
        }
        let cluster = trust.member().map(|member| member.cluster);
        let key = CurrentKey::load(&dir, cluster_key, cluster).map_err(StartError::Directory)?;
        let description = OwnDescription::new(description, discovery.interfaces(), listen);
        let (connections, problems) = (ConnectionTable::default(), Problems::default());
        let members_file = MembersFile::new(&dir);
        if let Some(member) = trust.member() {
            connections
                .set_members(members_file.load(member.cluster).map_err(StartError::Directory)?);
        }
        let dialer = Dialer { trust, directory, connections, problems, instance, listen };

        let (is_manager, is_manager_receiver) = watch::channel(false);
        let Dialer { trust, directory, connections, .. } = dialer.clone();
        let join_server =
            JoinServer::new(trust, directory, connections, key.clone(), is_manager_receiver);
        let (join_server, queues) = (Arc::new(join_server), Arc::new(IncomingQueues::new()));
        let (status, statuses) = watch::channel(MemberStatus::default());

        let mut tasks = JoinSet::new();
        let discovery =
            discover(&mut tasks, &dialer, discovery, key.clone(), requests_approval, statuses);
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
        tasks.spawn(persist_managers(dialer.trust.clone(), dialer.directory.clone()));
        let tasks = Mutex::new(tasks);
        Ok(Self(Arc::new(Parts {
            dialer,
            join_server,
            queues,
            description,
            key,
            requests_approval,
            serial: Default::default(),
            assigned_name: Default::default(),
            blink: Default::default(),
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

/// Loads the persisted state.
fn load(config: &PeeringConfig) -> Result<Trust, StartError> {
    let directory = &config.directory;
    private_file::create_directory(directory).map_err(StartError::Directory)?;
    let identity = Identity::load_or_create(directory).map_err(StartError::Identity)?;
    let clock = Clock::load(directory, config.built_at).map_err(StartError::Directory)?;
    Trust::load(directory, identity, clock).map_err(StartError::Membership)
}

/// Starts mDNS if enabled.
fn discover(
    tasks: &mut JoinSet<!>,
    dialer: &Dialer,
    discovery: Discovery,
    key: CurrentKey,
    accepts_any_key: bool,
    status: watch::Receiver<MemberStatus>,
) -> DiscoveryHandle {
    let (sender, neighbours) = watch::channel(Arc::default());
    let (verifications, verification_queue) = mpsc::channel(MAX_PENDING_VERIFICATIONS);
    let (goodbye, goodbye_queue) = mpsc::channel(1);
    let smb_server = watch::Sender::default();
    if let Discovery::Mdns(interfaces) = discovery {
        let Dialer { trust, directory, problems, instance, listen, .. } = dialer.clone();
        let mdns = Mdns {
            interfaces,
            listen,
            key,
            accepts_any_key,
            instance,
            trust,
            directory,
            problems,
            status,
            smb_server: smb_server.subscribe(),
            neighbours: sender.clone(),
            verifications: verification_queue,
            goodbye: goodbye_queue,
        };
        tasks.spawn(mdns.run());
    }
    DiscoveryHandle { neighbours, verifications, goodbye, smb_server, _open: sender }
}

/// Persists the manager list, so that a restarted node finds its cluster without mDNS.
async fn persist_managers(trust: Trust, directory: Directory) -> ! {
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
        if let Err(error) = trust.save_managers(directory.managers()) {
            tracing::warn!(%error, "failed to save the manager list");
        }
    }
}
