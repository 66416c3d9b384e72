//! Starts the daemon and restarts it when it exits.

use std::{
    os::unix::process::CommandExt,
    process::Command,
    time::{Duration, Instant},
};

use nix::{
    sys::{
        prctl,
        signal::{SigSet, Signal, kill},
    },
    unistd::Pid,
};

use super::{ShutdownReason, api_socket::ApiSocket, event_loop::State, exit_code};

/// The initial restart delay.
const FIRST_DELAY: Duration = Duration::from_millis(100);
/// After this uptime, an exit no longer counts as a startup failure.
const STABLE_UPTIME: Duration = Duration::from_secs(30);
/// After this many failures in a row, API clients get an error instead of waiting for the next
/// daemon.
const FAILURES_BEFORE_REJECTING: u32 = 3;

/// The daemon's process and restart state.
#[derive(Debug, Default)]
pub(super) struct Daemon {
    pid: Option<Pid>,
    started_at: Option<Instant>,
    start_at: Option<Instant>,
    delay: Option<Duration>,
    /// Failures since the last stable run.
    failures: u32,
    pub(super) api_socket: ApiSocket,
}

impl Daemon {
    pub(super) fn pid(&self) -> Option<Pid> {
        self.pid
    }

    /// The time of the next start.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.start_at
    }

    /// Cancels a scheduled start.
    pub(super) fn cancel_start(&mut self) {
        self.start_at = None;
    }

    pub(super) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid {
            let _ = kill(pid, signal);
        }
    }

    /// Schedules a restart with backoff.
    fn retry(&mut self, now: Instant, max_delay: Duration) {
        let was_stable = self.started_at.is_some_and(|at| now.duration_since(at) >= STABLE_UPTIME);
        let delay = match self.delay {
            Some(delay) if !was_stable => (delay * 2).min(max_delay),
            _ => FIRST_DELAY,
        };
        self.failures = if was_stable { 1 } else { self.failures.saturating_add(1) };
        if self.failures >= FAILURES_BEFORE_REJECTING {
            self.api_socket.reject_waiting();
        }
        self.delay = Some(delay);
        self.start_at = Some(now + delay);
    }
}

impl State {
    pub(super) fn start_daemon(&mut self, now: Instant) {
        self.daemon.start_at = None;
        let Some((program, arguments)) = self.options.daemon.split_first() else { return };
        let mut command = Command::new(program);
        command.args(arguments);
        match self.daemon.api_socket.share(&self.options.layout.api_socket()) {
            Ok(listener) => {
                command.stdin(listener);
            }
            // The daemon then binds the socket itself.
            Err(error) => tracing::warn!(%error, "failed to open the API socket"),
        }
        let supervisor = nix::unistd::getpid();
        // SAFETY: the closure makes system calls and allocates nothing.
        unsafe {
            command.pre_exec(move || {
                // Unblock the signals that the supervisor blocks for its signalfd.
                SigSet::empty().thread_set_mask()?;
                // An orphaned daemon would needlessly hold the node's ports.
                prctl::set_pdeathsig(Signal::SIGKILL)?;
                if nix::unistd::getppid() != supervisor {
                    return Err(nix::errno::Errno::ESRCH.into());
                }
                Ok(())
            });
        }
        match command.spawn() {
            Ok(child) => {
                self.daemon.pid = i32::try_from(child.id()).ok().map(Pid::from_raw);
                self.daemon.started_at = Some(now);
                self.liveness.record_start(now);
            }
            Err(error) => {
                tracing::error!(program = %program.display(), %error, "failed to start the daemon");
                self.daemon.started_at = None;
                self.daemon.retry(now, self.options.max_restart_delay);
            }
        }
    }

    fn report_failure(&self, code: i32) {
        let Some((program, arguments)) = self.options.on_failure.split_first() else { return };
        // The child is reaped like any orphan.
        if let Err(error) = Command::new(program).args(arguments).arg(code.to_string()).spawn() {
            tracing::warn!(%error, "failed to record the daemon's failure");
        }
    }

    /// Handles the daemon's exit. `code` is 128 + n for signal n.
    pub(super) fn daemon_exited(&mut self, code: i32) {
        self.daemon.pid = None;
        self.liveness.record_exit();
        if self.shutdown.is_some() {
            return;
        }
        let now = Instant::now();
        match code {
            exit_code::SHUT_DOWN => self.begin_shutdown(ShutdownReason::Daemon),
            exit_code::REBOOT => self.begin_shutdown(ShutdownReason::Reboot),
            exit_code::POWER_OFF => self.begin_shutdown(ShutdownReason::PowerOff),
            exit_code::REFUSED => self.begin_shutdown(ShutdownReason::Refused),
            exit_code::RESTART => self.daemon.start_at = Some(now),
            code => {
                tracing::warn!(code, "the daemon exited; restarting it");
                self.report_failure(code);
                self.daemon.retry(now, self.options.max_restart_delay);
                if self.options.max_failures.is_some_and(|max| self.daemon.failures >= max) {
                    tracing::error!("the daemon keeps failing; rebooting the node");
                    self.begin_shutdown(ShutdownReason::Reboot);
                }
            }
        }
    }
}
