//! Graceful shutdown: stops the daemon, then the containers, then cleans up.

use std::{fs, time::Instant};

use nix::sys::signal::Signal;

use super::{SupervisorEnd, previous, turn::State};
use crate::logs::LogStore;

/// A shutdown in progress.
#[derive(Debug)]
pub(super) struct Ending {
    end: SupervisorEnd,
    /// The daemon's deadline; `None` once it has exited.
    daemon_until: Option<Instant>,
    are_containers_signalled: bool,
    skips_grace: bool,
}

impl Ending {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.daemon_until
    }
}

impl State {
    /// Begins the shutdown. A second call skips all grace periods.
    pub(super) fn begin_shutdown(&mut self, end: SupervisorEnd) {
        if let Some(ending) = &mut self.ending {
            ending.skips_grace = true;
            ending.daemon_until = Some(Instant::now());
            self.kill_all_containers();
            return;
        }
        self.daemon.forget_start();
        self.daemon.signal(Signal::SIGTERM);
        let daemon_until = self.daemon.pid().map(|_| Instant::now() + self.options.daemon_grace);
        self.ending =
            Some(Ending { end, daemon_until, are_containers_signalled: false, skips_grace: false });
    }

    pub(super) fn continue_shutdown(&mut self, now: Instant) {
        let has_daemon = self.daemon.pid().is_some();
        let Some(ending) = &mut self.ending else { return };
        if has_daemon {
            if ending.daemon_until.is_some_and(|until| until <= now) {
                ending.daemon_until = None;
                self.daemon.signal(Signal::SIGKILL);
            }
            return;
        }
        ending.daemon_until = None;
        if !ending.are_containers_signalled {
            ending.are_containers_signalled = true;
            let is_hurried = ending.skips_grace;
            self.daemon.api_socket.close();
            self.stop_all_containers();
            if is_hurried {
                self.kill_all_containers();
            }
        }
    }

    /// If everything has stopped, cleans up and returns the reason for the shutdown.
    pub(super) fn ended(&mut self) -> Option<SupervisorEnd> {
        let ending = self.ending.as_ref()?;
        let is_quiet = self.daemon.pid().is_none()
            && ending.are_containers_signalled
            && self.helpers.is_empty()
            && self.containers.values().all(|container| container.is_at_rest());
        if !is_quiet {
            return None;
        }
        let layout = &self.options.layout;
        LogStore::new(layout).save_at_shutdown();
        drop(previous::clean(layout, &self.hierarchies));
        self.hierarchies.remove(layout.cgroup());
        for directory in [layout.bundles(), layout.oci_states()] {
            drop(fs::remove_dir_all(directory));
        }
        drop(fs::remove_file(layout.socket()));
        Some(ending.end)
    }
}
