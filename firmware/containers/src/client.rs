//! The daemon's side of the conversation with the keeper.

mod attach;
pub(crate) mod delivery;
mod exec;
mod hold;
mod inside;
mod mounted;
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
    hold::{HeldVolume, HoldError, VisitedVolume},
    relocation::ArrivingVolume,
    terminal::{Terminal, TerminalStream},
};
use self::{
    hold::Holds,
    wire::{Outgoing, Waiting},
};
use crate::{
    Checkups, ContainerRequest, ContainerStatus, CreateError, ExecId, ExecRequest, KeeperEvent,
    Layout, LogError, LogQuery, LogReader, Owner, Refusal, Share, VolumeError, bundle,
    cgroups::Hierarchies,
    protocol::{Answer, Request, VERSION},
    volumes,
};

/// Requests that wait to be sent.
const CALLS: usize = 64;
/// How often the daemon gives a sign of life.
const SIGN_EVERY: Duration = Duration::from_secs(5);
/// Events that a slow listener may be behind before it misses some.
const EVENTS: usize = 1_024;

/// All containers that the keeper knows, by id.
pub type Containers = Arc<BTreeMap<ContainerId, ContainerStatus>>;

/// The keeper, as the daemon sees it. A cheap handle; the connection ends with the last of them.
///
/// It does not reconnect: a keeper that is gone takes its daemon with it.
#[derive(Debug, Clone)]
pub struct Keeper {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    layout: Layout,
    calls: mpsc::Sender<Outgoing>,
    number: AtomicU64,
    waiting: Arc<Mutex<Waiting>>,
    containers: watch::Receiver<Containers>,
    events: broadcast::Sender<KeeperEvent>,
    tasks: Vec<AbortHandle>,
    checkups: watch::Sender<Checkups>,
    holds: Holds,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// The keeper could not be reached.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// Nobody listens, or not for us.
    #[error("cannot connect to the supervisor at {path}")]
    Connect {
        /// Its socket.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// It did not greet us.
    #[error("invalid handshake from the supervisor at {path}")]
    Greeting {
        /// Its socket.
        path: PathBuf,
        /// Why.
        #[source]
        source: CallError,
    },
}

/// The keeper did not do what it was asked for.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The keeper is gone, and its containers with it.
    #[error("lost the connection to the supervisor")]
    Gone,
    /// It says why.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A file of the bundle could not be written or removed.
    #[error("cannot access {path}")]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A field of the request makes no sense.
    #[error(transparent)]
    Invalid(#[from] crate::SpecError),
    /// A volume could not be given back.
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

impl Keeper {
    /// Connects to the keeper that listens at `socket`, and learns all that it has.
    pub async fn connect(socket: &Path) -> Result<Self, ConnectError> {
        let path = || socket.to_owned();
        let stream = wire::connect(socket)
            .map_err(|source| ConnectError::Connect { path: path(), source })?;
        let waiting = Arc::new(Mutex::new(Waiting::default()));
        let (calls, outgoing) = mpsc::channel(CALLS);
        let (containers_sender, containers) = watch::channel(Containers::default());
        let (events, _) = broadcast::channel(EVENTS);
        let writer = bramble_threads::spawn(wire::write(Arc::clone(&stream), outgoing));
        let reader = wire::Reader {
            stream,
            waiting: Arc::clone(&waiting),
            containers: containers_sender,
            events: events.clone(),
        };
        let tasks =
            vec![writer.abort_handle(), bramble_threads::spawn(reader.run()).abort_handle()];
        let mut shared = Shared {
            layout: Layout::new("", "", ""),
            calls,
            number: AtomicU64::new(1),
            waiting,
            containers,
            events,
            checkups: watch::Sender::default(),
            tasks,
            holds: Holds::default(),
        };
        let greeting = |source| ConnectError::Greeting { path: path(), source };
        match shared.call(Request::Hello { version: VERSION }, Vec::new()).await {
            Ok(Answer::Hello { run_dir, data_dir, cgroup, .. }) => {
                shared.layout = Layout::new(run_dir, data_dir, cgroup);
                hold::let_go_on(&shared.layout);

                let shared = Arc::new(shared);
                bramble_threads::spawn(give_signs_of_life(Arc::downgrade(&shared)));
                Ok(Self { shared })
            }
            Ok(_) => Err(greeting(CallError::Gone)),
            Err(error) => Err(greeting(error)),
        }
    }

    /// A keeper that is not there: it has no containers, and whoever asks it for something is told so.
    /// For tests of what stands on a keeper and does not need one to run.
    pub fn absent(layout: Layout) -> Self {
        let (calls, _) = mpsc::channel(1);
        let (_, containers) = watch::channel(Containers::default());
        let (events, _) = broadcast::channel(1);
        let waiting = Arc::default();
        let number = AtomicU64::new(1);
        let shared = Shared {
            layout,
            calls,
            number,
            waiting,
            containers,
            events,
            checkups: watch::Sender::default(),
            tasks: vec![],
            holds: Holds::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Where the keeper has things.
    pub fn layout(&self) -> &Layout {
        &self.shared.layout
    }

    /// All containers that were started and not removed, as of now.
    pub fn list(&self) -> Vec<ContainerStatus> {
        self.shared.containers.borrow().values().cloned().collect()
    }

    /// All containers that were created and never started, and whose they are.
    pub fn unstarted(&self) -> Vec<(ContainerId, Owner)> {
        let mut created = bundle::list(self.layout());
        created.retain(|(id, _)| !self.shared.containers.borrow().contains_key(id));
        created
    }

    /// All containers, always as they are. When the keeper is gone, `changed` fails.
    pub fn containers(&self) -> watch::Receiver<Containers> {
        self.shared.containers.clone()
    }

    /// Whether the containers that run also work, as [`attend`](crate::attend) finds.
    pub fn checkups(&self) -> watch::Receiver<Checkups> {
        self.shared.checkups.subscribe()
    }

    /// Where what is found of them is told.
    pub(crate) fn tell_checkups(&self) -> &watch::Sender<Checkups> {
        &self.shared.checkups
    }

    /// What happens from now on. A listener that falls behind misses events and must look at
    /// [`Keeper::containers`], which never misses any.
    pub fn events(&self) -> broadcast::Receiver<KeeperEvent> {
        self.shared.events.subscribe()
    }

    /// Makes a container's files, and its volumes where they are new. Nothing runs yet; doing it
    /// again before the start begins anew.
    pub async fn create(&self, request: ContainerRequest) -> Result<(), CreateError> {
        if self.shared.containers.borrow().contains_key(&request.id) {
            return Err(CreateError::Exists { id: request.id });
        }
        let _pass = self.shared.holds.pass(|| mounted::Mounted::requested(&request)).await?;
        self.blocking(move |layout| bundle::create(layout, &request)).await
    }

    /// Starts a created container; returns when it runs, with its first process.
    pub async fn start(&self, id: impl Into<ContainerId>) -> Result<u32, CallError> {
        let id = id.into();
        let _pass = self.shared.holds.pass(|| mounted::Mounted::of(self.layout(), id)).await?;
        match self.shared.call(Request::Start { id }, Vec::new()).await? {
            Answer::Started { pid } => Ok(pid),
            _ => Err(CallError::Gone),
        }
    }

    /// Asks a container to end with its stop signal, and kills it after `grace`, or after its own
    /// grace period. Returns at once; the keeper sees it through even if this daemon dies.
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

    /// Lets these tasks' containers run for this long. Unless it is said again before, the keeper kills them
    /// then: whatever becomes of this daemon, they do not run when others have taken their place.
    pub async fn lease(&self, tasks: Vec<TaskId>, left: Duration) -> Result<(), CallError> {
        let milliseconds = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
        self.shared.call(Request::Lease { tasks, milliseconds }, Vec::new()).await.map(|_| ())
    }

    /// Sends a signal to a container's first process.
    pub async fn signal(&self, id: impl Into<ContainerId>, signal: i32) -> Result<(), CallError> {
        let id = id.into();
        self.shared.call(Request::Signal { id, signal }, Vec::new()).await.map(|_| ())
    }

    /// Passes on what a container writes from now on, and where its input is written. It may not have
    /// started yet: then from its start on.
    pub async fn attach(&self, id: impl Into<ContainerId>) -> Result<Attachment, CallError> {
        let (attachment, socket) = Attachment::new()
            .map_err(|source| CallError::File { path: self.layout().socket(), source })?;
        self.shared.call(Request::Attach { id: id.into() }, vec![socket]).await?;
        Ok(attachment)
    }

    /// Ends a container's standard input. Whoever else has it open ends it last.
    pub async fn close_input(&self, id: impl Into<ContainerId>) -> Result<(), CallError> {
        self.shared.call(Request::CloseInput { id: id.into() }, Vec::new()).await.map(|_| ())
    }

    /// Says how large a container's terminal is.
    pub async fn resize(
        &self,
        id: impl Into<ContainerId>,
        rows: u16,
        columns: u16,
    ) -> Result<(), CallError> {
        let request = Request::Resize { id: id.into(), rows, columns };
        self.shared.call(request, Vec::new()).await.map(|_| ())
    }

    /// Stops all processes of a container where they are, or lets them go on.
    pub async fn pause(
        &self,
        id: impl Into<ContainerId>,
        is_paused: bool,
    ) -> Result<(), CallError> {
        let cgroup = self.layout().container_cgroup(id.into());
        self.change(cgroup, move |all, cgroup| all.freeze(cgroup, is_paused)).await
    }

    /// Whether a container is paused.
    pub fn is_paused(&self, id: impl Into<ContainerId>) -> bool {
        let cgroup = self.layout().container_cgroup(id.into());
        Hierarchies::find().is_ok_and(|hierarchies| hierarchies.is_frozen(&cgroup))
    }

    /// Sets what a container that runs may use from now on. Zero leaves a limit as it is.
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

    /// Runs a further process in a container.
    pub async fn exec(
        &self,
        id: impl Into<ContainerId>,
        request: ExecRequest,
        io: ExecIo,
    ) -> Result<RunningExec, CallError> {
        exec::start(&self.shared, id.into(), request, io).await
    }

    /// Sends a signal to an exec.
    pub async fn signal_exec(&self, exec: ExecId, signal: i32) -> Result<(), CallError> {
        self.shared.call(Request::SignalExec { exec, signal }, Vec::new()).await.map(|_| ())
    }

    /// Forgets a container with all its files, its log, and the volumes that were its own. Kills it
    /// if it runs. Returns when all is gone; a container that never was is gone already.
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

    /// Gives back what is mounted for the volumes of a container that has ended, unless others need it.
    pub async fn release_volumes(&self, id: impl Into<ContainerId>) -> Result<(), VolumeError> {
        let id = id.into();
        self.blocking(move |layout| volumes::release(layout, id)).await
    }

    /// Gives the files that were put into a container these contents, and sends it a signal if any is new.
    pub async fn renew_files(
        &self,
        id: impl Into<ContainerId>,
        files: Vec<crate::ContainerFile>,
        signal: i32,
    ) -> Result<(), CallError> {
        let id = id.into();
        let folder = self.layout().files(id);
        let failed = |source| CallError::File { path: folder.clone(), source };
        // They are in memory: nothing waits for a disk.
        let Some(mark) = bundle::renew_files(&folder, &files).map_err(failed)? else {
            return Ok(());
        };
        self.signal(id, signal).await?;
        std::fs::remove_file(mark).map_err(failed)
    }

    /// Forgets the files that were put into a container that has ended; its log stays.
    pub async fn forget_files(&self, id: impl Into<ContainerId>) -> Result<(), CallError> {
        let path = self.layout().files(id.into());
        blocking(move || {
            let removed = if_exists(std::fs::remove_dir_all(&path));
            removed.map(drop).map_err(|source| CallError::File { path, source })
        })
        .await
    }

    /// Reads what a container wrote.
    pub fn logs(&self, id: impl Into<ContainerId>, query: LogQuery) -> Result<LogReader, LogError> {
        LogReader::with_saved(self.layout(), &self.layout().log(id.into()), query)
    }
}

/// Tells the keeper that this runtime makes progress, while the connection lasts. A daemon that
/// stops telling is killed and started again.
async fn give_signs_of_life(shared: Weak<Shared>) {
    while let Some(shared) = shared.upgrade() {
        if shared.call(Request::Alive, Vec::new()).await.is_err() {
            return;
        }
        drop(shared);
        tokio::time::sleep(SIGN_EVERY).await;
    }
}

impl Shared {
    async fn call(&self, request: Request, files: Vec<OwnedFd>) -> Result<Answer, CallError> {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        let is_closed = {
            let mut waiting = self.waiting();
            waiting.answers.insert(number, answer);
            waiting.is_closed
        };
        if is_closed {
            return Err(CallError::Gone);
        }
        let outgoing = Outgoing { number, request, files };
        if self.calls.send(outgoing).await.is_err() {
            self.waiting().answers.remove(&number);
            return Err(CallError::Gone);
        }
        answered.await.map_err(|_| CallError::Gone)?.map_err(CallError::Refused)
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
