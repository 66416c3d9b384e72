//! The supervisor: the process that owns the containers of a node.
//!
//! It is a single-threaded event loop (`event_loop`) that never blocks on another process. No container,
//! daemon or helper may be able to crash it. State that must not be lost is written to the run
//! directory before it is reported.
//!
//! As PID 1 or as a child subreaper, it is the parent of the daemon, the helpers and each
//! container's PID 1, which helpers clone as their sibling.

mod api_socket;
mod attachments;
mod cleanup;
pub(crate) mod clock;
pub(crate) mod containers;
mod daemon;
mod event_loop;
mod execs;
mod executable;
mod helper;
mod lease;
mod liveness;
mod outputs;
mod poller;
mod previous;
mod reaping;
mod sessions;
mod shutdown;

use std::{ffi::OsString, fs, io, path::PathBuf, sync::Arc, time::Duration};

use self::event_loop::State;
use crate::Layout;

/// The supervisor's configuration.
#[derive(Debug, Clone)]
pub struct SupervisorOptions {
    /// The paths to use. Missing directories are created.
    pub layout: Layout,
    /// The daemon's program and arguments. The supervisor restarts it whenever it exits, except as
    /// described in [`exit_code`].
    pub daemon: Vec<OsString>,
    /// A program and its first arguments, which is started with the exit code of each daemon that
    /// fails. The supervisor does not wait for it.
    pub on_failure: Vec<OsString>,
    /// The helper's program and first arguments; `/proc/self/exe oci` unless this is a test.
    pub helper: Vec<OsString>,
    /// How long the daemon has to exit at shutdown.
    pub daemon_grace: Duration,
    /// The maximum delay before the daemon is restarted. The delay starts at 0.1 s and doubles with
    /// each failure.
    pub max_restart_delay: Duration,
    /// The maximum number of concurrent helpers.
    pub helpers: usize,
    /// The heartbeat timeout, after which the daemon is killed and restarted.
    pub daemon_timeout: Duration,
    /// The timeout from a daemon's start to its handshake.
    pub start_timeout: Duration,
    /// How long the node may lack a responsive daemon before the watchdog is no longer fed.
    pub node_timeout: Duration,
    /// How many startup failures of the daemon cause a reboot. Set during a trial boot, so that the
    /// previous system is restored.
    pub max_failures: Option<u32>,
    /// The armed hardware watchdog, which reboots the node unless it is fed. Shared so that the
    /// caller can disarm it at shutdown.
    pub watchdog: Option<Arc<fs::File>>,
}

impl SupervisorOptions {
    /// The default options for a layout and a daemon.
    pub fn new(layout: Layout, daemon: Vec<OsString>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            layout,
            daemon,
            on_failure: Vec::new(),
            helper: vec!["/proc/self/exe".into(), "oci".into()],
            daemon_grace: Duration::from_secs(45),
            max_restart_delay: Duration::from_secs(10),
            helpers: cores + 2,
            daemon_timeout: Duration::from_secs(20),
            start_timeout: Duration::from_secs(90),
            node_timeout: Duration::from_secs(600),
            max_failures: None,
            watchdog: None,
        }
    }
}

/// Exit codes with which the daemon requests a shutdown or a restart.
pub mod exit_code {
    /// Shut down: the supervisor stops all containers and exits.
    pub const SHUT_DOWN: i32 = 0;
    /// Restart the daemon immediately, without backoff.
    pub const RESTART: i32 = 64;
    /// As [`SHUT_DOWN`], then the node reboots.
    pub const REBOOT: i32 = 65;
    /// As [`SHUT_DOWN`], then the node powers off.
    pub const POWER_OFF: i32 = 66;
    /// The configuration is invalid, so a restart would not help (`EX_CONFIG`).
    pub const REFUSED: i32 = 78;
}

/// Why the supervisor exited. All containers have been stopped and cleaned up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownReason {
    /// It received a termination signal.
    Signal,
    /// The daemon requested a shutdown.
    Daemon,
    /// The daemon requested a reboot.
    Reboot,
    /// The daemon requested a power-off.
    PowerOff,
    /// The daemon rejected its configuration and has reported the reason.
    Refused,
}

/// The supervisor failed to start.
#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    /// Another supervisor is running.
    #[error("{path} is locked by another supervisor: is Bramble already running?")]
    Taken {
        /// The lock.
        path: PathBuf,
    },
    /// A file or directory of the run directory could not be used.
    #[error("cannot access {path}")]
    File {
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A required system call failed.
    #[error("cannot {what}")]
    System {
        /// The operation.
        what: &'static str,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Supervises this node's containers until shutdown.
///
/// Must be called while this process is single-threaded. Cleans up after the previous supervisor,
/// then starts the daemon.
pub fn run(options: SupervisorOptions) -> Result<ShutdownReason, SupervisorError> {
    let mut state = State::new(options)?;
    loop {
        if let Some(reason) = state.run_once()? {
            return Ok(reason);
        }
    }
}
