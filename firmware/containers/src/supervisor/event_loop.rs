//! The supervisor's state and its loop.

use std::{
    collections::{BTreeMap, VecDeque},
    fs, io,
    os::fd::{AsFd, OwnedFd},
    os::unix::fs::DirBuilderExt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    time::{Duration, Instant},
};

use bramble_cluster::ContainerId;
use nix::{
    fcntl::{Flock, FlockArg},
    sys::{
        prctl,
        resource::{Resource, getrlimit, setrlimit},
        signal::{SigSet, Signal},
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::Pid,
};

use super::{
    ShutdownReason, SupervisorError, SupervisorOptions,
    attachments::Attachment,
    containers::Container,
    daemon::Daemon,
    execs::Exec,
    executable::Executable,
    helper::{Helper, IdleHelper, Job},
    lease::Lease,
    liveness::Liveness,
    outputs::Output,
    poller::{Poller, Ready},
    previous, sessions,
    sessions::Session,
    shutdown::Shutdown,
};
use crate::{
    ExecId,
    cgroups::{self, Hierarchies},
    logs::Budget,
};

/// The tokens of the two permanent descriptors. Others count up from [`FIRST_TOKEN`].
const SIGNALS: u64 = 0;
const LISTENER: u64 = 1;
const FIRST_TOKEN: u64 = 2;
/// The open file limits of the supervisor and its children.
const SOFT_FILES: u64 = 65_536;
const HARD_FILES: u64 = 1_048_576;
/// The loop continues after a panic. This pause keeps it from spinning.
const PANIC_PAUSE: Duration = Duration::from_millis(100);

/// The supervisor's state.
#[derive(Debug)]
pub(super) struct State {
    pub(super) options: SupervisorOptions,
    pub(super) executable: Executable,
    pub(super) hierarchies: Hierarchies,
    pub(super) poller: Poller,
    pub(super) containers: BTreeMap<ContainerId, Container>,
    pub(super) execs: BTreeMap<ExecId, Exec>,
    /// Keyed by token, like sessions and outputs.
    pub(super) helpers: BTreeMap<u64, Helper>,
    pub(super) idle_helper: Option<IdleHelper>,
    pub(super) sessions: BTreeMap<u64, Session>,
    pub(super) outputs: BTreeMap<u64, Output>,
    pub(super) attachments: BTreeMap<u64, Attachment>,
    /// Jobs that are waiting for a helper.
    pub(super) queue: VecDeque<Job>,
    /// The PIDs and exit codes of unknown children that exited while helpers were running.
    pub(super) unknown_exits: Vec<(Pid, i32)>,
    pub(super) daemon: Daemon,
    pub(super) liveness: Liveness,
    pub(super) lease: Lease,
    pub(super) shutdown: Option<Shutdown>,
    pub(super) buffer: Vec<u8>,
    pub(super) log_budget: Budget,
    next_token: u64,
    signals: SignalFd,
    listener: OwnedFd,
    /// Held to exclude other supervisors.
    _lock: Flock<fs::File>,
}

impl State {
    /// Locks and cleans the run directory, and starts the daemon.
    pub(super) fn new(options: SupervisorOptions) -> Result<Self, SupervisorError> {
        let layout = &options.layout;
        for directory in [layout.run_dir().to_owned(), layout.bundles(), layout.oci_states()] {
            let mut builder = fs::DirBuilder::new();
            builder.recursive(true).mode(0o700);
            builder
                .create(&directory)
                .map_err(|source| SupervisorError::File { path: directory, source })?;
        }
        let lock = take_lock(&layout.lock())?;
        let system = |what| move |source: io::Error| SupervisorError::System { what, source };
        if std::process::id() != 1 {
            prctl::set_child_subreaper(true)
                .map_err(|error| system("become a subreaper")(error.into()))?;
        }
        raise_file_limit();
        if let Err(error) = cgroups::prepare_parent(layout.cgroup()) {
            tracing::warn!(%error, "to run Bramble in a container, start the container with --privileged");
        }
        let hierarchies = Hierarchies::find().map_err(system("find the cgroups"))?;
        let containers = previous::clean(layout, &hierarchies);
        let signals = catch_signals().map_err(system("catch signals"))?;
        let listener = sessions::listen(&layout.socket())
            .map_err(|source| SupervisorError::File { path: layout.socket(), source })?;
        let poller = Poller::new().map_err(system("poll"))?;
        poller.add(signals.as_fd(), SIGNALS).map_err(system("poll signals"))?;
        poller.add(&listener, LISTENER).map_err(system("poll the socket"))?;
        let mut state = Self {
            executable: Executable::new(&options.helper),
            liveness: Liveness::new(&options, Instant::now()),
            options,
            hierarchies,
            poller,
            containers,
            execs: BTreeMap::new(),
            helpers: BTreeMap::new(),
            idle_helper: None,
            sessions: BTreeMap::new(),
            outputs: BTreeMap::new(),
            attachments: BTreeMap::new(),
            queue: VecDeque::new(),
            unknown_exits: Vec::new(),
            daemon: Daemon::default(),
            lease: Lease::default(),
            shutdown: None,
            buffer: Vec::new(),
            log_budget: Budget::of_this_node(),
            next_token: FIRST_TOKEN,
            signals,
            listener,
            _lock: lock,
        };
        state.start_daemon(Instant::now());
        Ok(state)
    }

    /// Runs one iteration of the event loop. Returns `Some` when the shutdown is complete.
    pub(super) fn run_once(&mut self) -> Result<Option<ShutdownReason>, SupervisorError> {
        let limit = self.next_deadline().map(|at| at.saturating_duration_since(Instant::now()));
        let ready = self
            .poller
            .wait(limit)
            .map_err(|source| SupervisorError::System { what: "wait", source })?;
        // A panic may leave a change half applied, but that is better than losing the node.
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            for ready in ready {
                self.dispatch(ready);
            }
            self.handle_deadlines(Instant::now());
            self.finish_shutdown()
        }));
        Ok(outcome.unwrap_or_else(|_| {
            std::thread::sleep(PANIC_PAUSE);
            None
        }))
    }

    fn dispatch(&mut self, ready: Ready) {
        match ready.token {
            SIGNALS => self.handle_signals(),
            LISTENER => self.accept(),
            token if self.sessions.contains_key(&token) => {
                self.serve_session(token, ready.is_writable);
            }
            token if self.helpers.contains_key(&token) => self.read_helper_reports(token),
            token if self.attachments.contains_key(&token) => {
                self.serve_attachment(token, ready.is_writable);
            }
            token => self.read_output(token),
        }
    }

    fn handle_signals(&mut self) {
        while let Ok(Some(signal)) = self.signals.read_signal() {
            match Signal::try_from(i32::try_from(signal.ssi_signo).unwrap_or(0)) {
                Ok(Signal::SIGCHLD) => self.reap(),
                Ok(Signal::SIGTERM | Signal::SIGINT) => self.begin_shutdown(ShutdownReason::Signal),
                _ => {}
            }
        }
    }

    fn accept(&mut self) {
        match sessions::accept(&self.listener) {
            Ok(Some((stream, peer))) => self.open_session(stream, peer),
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "failed to accept a daemon connection"),
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let containers = self.containers.values().filter_map(Container::deadline);
        let helpers = self.helpers.values().map(|helper| helper.deadline);
        let shutdown = self.shutdown.iter().filter_map(Shutdown::deadline);
        containers
            .chain(helpers)
            .chain(self.idle_helper.as_ref().map(|helper| helper.deadline))
            .chain(self.daemon.deadline())
            .chain(shutdown)
            .chain(self.lease.deadline())
            .chain(self.liveness_deadline())
            .min()
    }

    fn handle_deadlines(&mut self, now: Instant) {
        self.expire_lease(now);
        self.kill_overdue_containers(Instant::now());
        self.kill_overdue_helpers(now);
        self.retry_cleanups(now);
        self.check_liveness(now);
        if self.shutdown.is_none() && self.daemon.deadline().is_some_and(|at| at <= now) {
            self.start_daemon(now);
        }
        self.continue_shutdown(now);
    }

    pub(super) fn token(&mut self) -> u64 {
        self.next_token += 1;
        self.next_token
    }
}

fn take_lock(path: &Path) -> Result<Flock<fs::File>, SupervisorError> {
    let fail = |source| SupervisorError::File { path: path.to_owned(), source };
    let file =
        fs::File::options().create(true).write(true).truncate(false).open(path).map_err(fail)?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, error)| match error {
        nix::errno::Errno::EWOULDBLOCK => SupervisorError::Taken { path: path.to_owned() },
        error => fail(error.into()),
    })
}

/// Raises the open file limit of this process and its descendants. Each container uses several of
/// the supervisor's descriptors, and the kernel's default for PID 1 is low.
fn raise_file_limit() {
    if setrlimit(Resource::RLIMIT_NOFILE, SOFT_FILES, HARD_FILES).is_err()
        && let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
    {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, soft.max(SOFT_FILES.min(hard)), hard);
    }
}

/// Blocks the signals that the loop handles, and returns a signalfd for them.
fn catch_signals() -> io::Result<SignalFd> {
    let mut caught = SigSet::empty();
    for signal in [Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        caught.add(signal);
    }
    caught.thread_block()?;
    Ok(SignalFd::with_flags(&caught, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?)
}
