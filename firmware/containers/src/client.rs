//! The daemon's client for the supervisor.

mod attach;
pub(crate) mod delivery;
mod exec;
mod hold;
mod inside;
mod mounted;
pub(crate) mod port_probe;
mod relocation;
mod terminal;
mod wire;

use std::{
    collections::BTreeMap,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bramble_cluster::{ContainerId, ResourceLimits, TaskId};
use bramble_durable::if_exists;
use bramble_threads::blocking;
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    task::AbortHandle,
};

pub use self::{
    attach::{Attached, Attachment, Input},
    exec::{ExecIo, RunningExec},
    hold::{HoldError, LockedVolume, TemporaryMount},
    relocation::IncomingVolume,
    terminal::{Terminal, TerminalStream},
};
use self::{
    hold::VolumeLocks,
    wire::{QueuedRequest, Waiters},
};
use crate::{
    ContainerRequest, ContainerStatus, CreateError, ExecId, ExecRequest, HealthStatuses, Layout,
    LogError, LogQuery, LogReader, Owner, Refusal, Share, SupervisorEvent, VolumeError, bundle,
    cgroups::Hierarchies,
    protocol::{Request, Response, VERSION},
    volumes,
};

/// The capacity of the request queue.
const REQUEST_QUEUE_CAPACITY: usize = 64;
/// The daemon's heartbeat interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How many events a subscriber may lag behind before it misses some.
const EVENT_CAPACITY: usize = 1_024;

/// All containers that the supervisor knows, by id.
pub type Containers = Arc<BTreeMap<ContainerId, ContainerStatus>>;

/// A cheap handle to the supervisor. Dropping the last clone closes the connection.
///
/// It does not reconnect, because the daemon is killed when the supervisor exits.
#[derive(Debug, Clone)]
pub struct Supervisor {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    layout: Layout,
    calls: mpsc::Sender<QueuedRequest>,
    number: AtomicU64,
    waiters: Arc<Mutex<Waiters>>,
    containers: watch::Receiver<Containers>,
    events: broadcast::Sender<SupervisorEvent>,
    tasks: Vec<AbortHandle>,
    health_statuses: watch::Sender<HealthStatuses>,
    volume_locks: VolumeLocks,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// The supervisor could not be reached.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The socket is missing or refused the connection.
    #[error("cannot connect to the supervisor at {path}")]
    Connect {
        /// The supervisor's socket.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The handshake failed.
    #[error("invalid handshake from the supervisor at {path}")]
    Greeting {
        /// The supervisor's socket.
        path: PathBuf,
        /// The cause.
        #[source]
        source: CallError,
    },
}

/// A request to the supervisor failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The supervisor is gone, and its containers with it.
    #[error("lost the connection to the supervisor")]
    Gone,
    /// The supervisor rejected the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A file of the bundle could not be written or removed.
    #[error("cannot access {path}")]
    File {
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A field of the request is invalid.
    #[error(transparent)]
    Invalid(#[from] crate::SpecError),
    /// A volume could not be released.
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

impl Supervisor {
    /// Connects to the supervisor at `socket` and receives the status of all containers.
    pub async fn connect(socket: &Path) -> Result<Self, ConnectError> {
        let path = || socket.to_owned();
        let stream = wire::connect(socket)
            .map_err(|source| ConnectError::Connect { path: path(), source })?;
        let waiters = Arc::new(Mutex::new(Waiters::default()));
        let (calls, outgoing) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let (containers_sender, containers) = watch::channel(Containers::default());
        let (events, _) = broadcast::channel(EVENT_CAPACITY);
        let writer = bramble_threads::spawn(wire::write(Arc::clone(&stream), outgoing));
        let reader = wire::Reader {
            stream,
            waiters: Arc::clone(&waiters),
            containers: containers_sender,
            events: events.clone(),
        };
        let tasks =
            vec![writer.abort_handle(), bramble_threads::spawn(reader.run()).abort_handle()];
        let mut shared = Shared {
            layout: Layout::new("", "", ""),
            calls,
            number: AtomicU64::new(1),
            waiters,
            containers,
            events,
            health_statuses: watch::Sender::default(),
            tasks,
            volume_locks: VolumeLocks::default(),
        };
        let handshake_error = |source| ConnectError::Greeting { path: path(), source };
        match shared.call(Request::Hello { version: VERSION }, Vec::new()).await {
            Ok(Response::Hello { run_dir, data_dir, cgroup, .. }) => {
                shared.layout = Layout::new(run_dir, data_dir, cgroup);
                hold::resume_all(&shared.layout);

                let shared = Arc::new(shared);
                bramble_threads::spawn(send_heartbeats(Arc::downgrade(&shared)));
                Ok(Self { shared })
            }
            Ok(_) => Err(handshake_error(CallError::Gone)),
            Err(error) => Err(handshake_error(error)),
        }
    }

    /// A disconnected handle that has no containers and fails every request. For tests that need a
    /// handle but no running supervisor.
    pub fn absent(layout: Layout) -> Self {
        let (calls, _) = mpsc::channel(1);
        let (_, containers) = watch::channel(Containers::default());
        let (events, _) = broadcast::channel(1);
        let waiters = Arc::default();
        let number = AtomicU64::new(1);
        let shared = Shared {
            layout,
            calls,
            number,
            waiters,
            containers,
            events,
            health_statuses: watch::Sender::default(),
            tasks: vec![],
            volume_locks: VolumeLocks::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// The supervisor's paths.
    pub fn layout(&self) -> &Layout {
        &self.shared.layout
    }

    /// A snapshot of all containers that were started and not removed.
    pub fn list(&self) -> Vec<ContainerStatus> {
        self.shared.containers.borrow().values().cloned().collect()
    }

    /// All containers that were created but never started, with their owners.
    pub fn unstarted(&self) -> Vec<(ContainerId, Owner)> {
        let mut created = bundle::list(self.layout());
        created.retain(|(id, _)| !self.shared.containers.borrow().contains_key(id));
        created
    }

    /// Watches all containers. `changed` fails once the supervisor is gone.
    pub fn containers(&self) -> watch::Receiver<Containers> {
        self.shared.containers.clone()
    }

    /// Watches the health of running containers, as determined by [`run_health_checks`](crate::run_health_checks).
    pub fn health_statuses(&self) -> watch::Receiver<HealthStatuses> {
        self.shared.health_statuses.subscribe()
    }

    pub(crate) fn health_status_sender(&self) -> &watch::Sender<HealthStatuses> {
        &self.shared.health_statuses
    }

    /// Subscribes to events. A subscriber that lags misses events and must consult
    /// [`Supervisor::containers`], which is always current.
    pub fn events(&self) -> broadcast::Receiver<SupervisorEvent> {
        self.shared.events.subscribe()
    }

    /// Creates a container's bundle and any new volumes, without starting it. Calling this again
    /// before the start replaces the bundle.
    pub async fn create(&self, request: ContainerRequest) -> Result<(), CreateError> {
        if self.shared.containers.borrow().contains_key(&request.id) {
            return Err(CreateError::Exists { id: request.id });
        }
        let _guard = self
            .shared
            .volume_locks
            .wait_until_unlocked(|| mounted::Mounted::requested(&request))
            .await?;
        self.blocking(move |layout| bundle::create(layout, &request)).await
    }

    /// Starts a created container, and returns its PID once it is running.
    pub async fn start(&self, id: impl Into<ContainerId>) -> Result<u32, CallError> {
        let id = id.into();
        let _guard = self
            .shared
            .volume_locks
            .wait_until_unlocked(|| mounted::Mounted::of(self.layout(), id))
            .await?;
        match self.shared.call(Request::Start { id }, Vec::new()).await? {
            Response::Started { pid } => Ok(pid),
            _ => Err(CallError::Gone),
        }
    }

    /// Sends a container its stop signal, and kills it after `grace` or its own grace period.
    /// Returns immediately; the supervisor completes the stop even if this daemon dies.
    pub async fn stop(
        &self,
        id: impl Into<ContainerId>,
        grace: Option<Duration>,
    ) -> Result<(), CallError> {
        let id = id.into();
        let grace_milliseconds =
            grace.map(|grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
        self.shared.call(Request::Stop { id, grace_milliseconds }, Vec::new()).await.map(|_| ())
    }

    /// Leases these tasks for `remaining`. The supervisor kills them unless the lease is renewed, so
    /// they never run alongside their replacements, even if this daemon fails.
    pub async fn lease(&self, tasks: Vec<TaskId>, remaining: Duration) -> Result<(), CallError> {
        let milliseconds = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        self.shared.call(Request::Lease { tasks, milliseconds }, Vec::new()).await.map(|_| ())
    }

    /// Sends a signal to a container's PID 1.
    pub async fn signal(&self, id: impl Into<ContainerId>, signal: i32) -> Result<(), CallError> {
        let id = id.into();
        self.shared.call(Request::Signal { id, signal }, Vec::new()).await.map(|_| ())
    }

    /// Attaches to a container's standard streams. If it has not started yet, the attachment
    /// receives all of its output.
    pub async fn attach(&self, id: impl Into<ContainerId>) -> Result<Attachment, CallError> {
        let (attachment, socket) = Attachment::new()
            .map_err(|source| CallError::File { path: self.layout().socket(), source })?;
        self.shared.call(Request::Attach { id: id.into() }, vec![socket]).await?;
        Ok(attachment)
    }

    /// Closes the supervisor's end of a container's stdin. EOF follows once all copies are closed.
    pub async fn close_input(&self, id: impl Into<ContainerId>) -> Result<(), CallError> {
        self.shared.call(Request::CloseInput { id: id.into() }, Vec::new()).await.map(|_| ())
    }

    /// Resizes a container's terminal.
    pub async fn resize(
        &self,
        id: impl Into<ContainerId>,
        rows: u16,
        columns: u16,
    ) -> Result<(), CallError> {
        let request = Request::Resize { id: id.into(), rows, columns };
        self.shared.call(request, Vec::new()).await.map(|_| ())
    }

    /// Pauses or unpauses a container.
    pub async fn pause(
        &self,
        id: impl Into<ContainerId>,
        is_paused: bool,
    ) -> Result<(), CallError> {
        let id = id.into();
        let cgroup = self.layout().container_cgroup(id);
        let thaw = || self.change(cgroup, |all, cgroup| all.freeze(cgroup, false));
        if !is_paused {
            return thaw().await;
        }
        let frozen = hold::freeze_and_wait(self, id).await;
        if frozen.is_err() {
            thaw().await?;
        }
        frozen
    }

    /// Whether a container is paused.
    pub fn is_paused(&self, id: impl Into<ContainerId>) -> bool {
        let cgroup = self.layout().container_cgroup(id.into());
        Hierarchies::find().is_ok_and(|hierarchies| hierarchies.is_frozen(&cgroup))
    }

    /// Updates a running container's resource limits. Zero leaves a limit unchanged.
    pub async fn limit(
        &self,
        id: impl Into<ContainerId>,
        limits: ResourceLimits,
        share: Share,
    ) -> Result<(), CallError> {
        let cgroup = self.layout().container_cgroup(id.into());
        self.change(cgroup, move |all, cgroup| all.limit(cgroup, &limits, &share)).await
    }

    async fn change(
        &self,
        cgroup: PathBuf,
        change: impl FnOnce(&Hierarchies, &Path) -> io::Result<()> + Send + 'static,
    ) -> Result<(), CallError> {
        let path = cgroup.clone();
        let changed = blocking(move || change(&Hierarchies::find()?, &cgroup));
        changed.await.map_err(|source| CallError::File { path, source })
    }

    /// Starts an exec process in a container.
    pub async fn exec(
        &self,
        id: impl Into<ContainerId>,
        request: ExecRequest,
        io: ExecIo,
    ) -> Result<RunningExec, CallError> {
        exec::start(&self.shared, id.into(), request, io).await
    }

    /// Sends a signal to an exec and its process group.
    pub async fn signal_exec(&self, exec: ExecId, signal: i32) -> Result<(), CallError> {
        self.shared.call(Request::SignalExec { exec, signal }, Vec::new()).await.map(|_| ())
    }

    /// Removes a container with its files, log and anonymous volumes, killing it if necessary.
    /// Returns when the removal is complete. Succeeds if the container does not exist.
    pub async fn remove(&self, id: impl Into<ContainerId>) -> Result<(), CallError> {
        let id = id.into();
        match self.shared.call(Request::Remove { id }, Vec::new()).await {
            Ok(_) | Err(CallError::Refused(Refusal::NotFound { .. })) => {}
            Err(error) => return Err(error),
        }
        let remove = move |layout: &Layout| {
            volumes::release(layout, id)?;
            volumes::remove_anonymous(layout, id)
        };
        Ok(self.blocking(remove).await?)
    }

    /// Unmounts the volumes of an exited container, unless other containers use them.
    pub async fn release_volumes(&self, id: impl Into<ContainerId>) -> Result<(), VolumeError> {
        let id = id.into();
        self.blocking(move |layout| volumes::release(layout, id)).await
    }

    /// Updates the files mounted into a container, and sends it `signal` if any has changed.
    pub async fn update_files(
        &self,
        id: impl Into<ContainerId>,
        files: Vec<crate::ContainerFile>,
        signal: i32,
    ) -> Result<(), CallError> {
        let id = id.into();
        let directory = self.layout().files(id);
        let failed = |source| CallError::File { path: directory.clone(), source };
        // The files are on tmpfs, so this does not block.
        let Some(marker) = bundle::update_files(&directory, &files).map_err(failed)? else {
            return Ok(());
        };
        self.signal(id, signal).await?;
        std::fs::remove_file(marker).map_err(failed)
    }

    /// Removes the files that were mounted into an exited container. Its log is kept.
    pub async fn remove_files(&self, id: impl Into<ContainerId>) -> Result<(), CallError> {
        let path = self.layout().files(id.into());
        blocking(move || {
            let removed = if_exists(std::fs::remove_dir_all(&path));
            removed.map(drop).map_err(|source| CallError::File { path, source })
        })
        .await
    }

    /// Reads a container's log.
    pub fn logs(&self, id: impl Into<ContainerId>, query: LogQuery) -> Result<LogReader, LogError> {
        LogReader::with_saved(self.layout(), &self.layout().log(id.into()), query)
    }
}

/// Sends heartbeats while connected, to show that the async runtime makes progress. The supervisor
/// kills and restarts a daemon that stops sending them.
async fn send_heartbeats(shared: Weak<Shared>) {
    while let Some(shared) = shared.upgrade() {
        if shared.call(Request::Alive, Vec::new()).await.is_err() {
            return;
        }
        drop(shared);
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

impl Shared {
    async fn call(&self, request: Request, files: Vec<OwnedFd>) -> Result<Response, CallError> {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let (response, receiver) = oneshot::channel();
        let is_closed = {
            let mut waiters = self.waiters();
            waiters.responses.insert(number, response);
            waiters.is_closed
        };
        if is_closed {
            return Err(CallError::Gone);
        }
        let outgoing = QueuedRequest { number, request, files };
        if self.calls.send(outgoing).await.is_err() {
            self.waiters().responses.remove(&number);
            return Err(CallError::Gone);
        }
        receiver.await.map_err(|_| CallError::Gone)?.map_err(CallError::Refused)
    }

    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
