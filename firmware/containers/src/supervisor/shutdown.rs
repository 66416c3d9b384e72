//! Graceful shutdown: stops the daemon, then the containers, then cleans up.

use std::{fs, time::Instant};

use nix::sys::signal::Signal;

use super::{ShutdownReason, event_loop::State, previous};
use crate::logs::LogStore;

/// A shutdown in progress.
#[derive(Debug)]
pub(super) struct Shutdown {
    reason: ShutdownReason,
    /// The daemon's deadline; `None` once it has exited.
    daemon_deadline: Option<Instant>,
    are_containers_signalled: bool,
    skips_grace: bool,
}

impl Shutdown {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.daemon_deadline
    }
}

impl State {
    /// Begins the shutdown. A second call skips all grace periods.
    pub(super) fn begin_shutdown(&mut self, reason: ShutdownReason) {
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.skips_grace = true;
            shutdown.daemon_deadline = Some(Instant::now());
            self.kill_all_containers();
            return;
        }
        self.daemon.cancel_start();
        self.daemon.signal(Signal::SIGTERM);
        let daemon_deadline = self.daemon.pid().map(|_| Instant::now() + self.options.daemon_grace);
        self.shutdown = Some(Shutdown {
            reason,
            daemon_deadline,
            are_containers_signalled: false,
            skips_grace: false,
        });
    }

    pub(super) fn continue_shutdown(&mut self, now: Instant) {
        let has_daemon = self.daemon.pid().is_some();
        let Some(shutdown) = &mut self.shutdown else { return };
        if has_daemon {
            if shutdown.daemon_deadline.is_some_and(|until| until <= now) {
                shutdown.daemon_deadline = None;
                self.daemon.signal(Signal::SIGKILL);
            }
            return;
        }
        shutdown.daemon_deadline = None;
        if !shutdown.are_containers_signalled {
            shutdown.are_containers_signalled = true;
            let skips_grace = shutdown.skips_grace;
            self.daemon.api_socket.close();
            self.stop_all_containers();
            if skips_grace {
                self.kill_all_containers();
            }
        }
    }

    /// If everything has stopped, cleans up and returns the reason for the shutdown.
    pub(super) fn finish_shutdown(&mut self) -> Option<ShutdownReason> {
        let shutdown = self.shutdown.as_ref()?;
        let is_stopped = self.daemon.pid().is_none()
            && shutdown.are_containers_signalled
            && self.helpers.is_empty()
            && self.containers.values().all(|container| container.is_cleaned_up());
        if !is_stopped {
            return None;
        }
        self.idle_helper = None;
        let layout = &self.options.layout;
        LogStore::new(layout).save_at_shutdown();
        drop(previous::clean(layout, &self.hierarchies));
        self.hierarchies.remove(layout.cgroup());
        for directory in [layout.bundles(), layout.oci_states()] {
            drop(fs::remove_dir_all(directory));
        }
        drop(fs::remove_file(layout.socket()));
        Some(shutdown.reason)
    }
}
