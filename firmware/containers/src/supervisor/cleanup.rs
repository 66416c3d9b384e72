//! Removes an exited container's cgroup and libcontainer state.

use std::{
    fs,
    time::{Duration, Instant},
};

use bramble_cluster::ContainerId;

use super::event_loop::State;

/// The initial retry delay for a busy cgroup. It doubles with each attempt.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);
/// The number of attempts, which take about half a minute in total.
const MAX_ATTEMPTS: u32 = 13;

/// A removal that is waiting for a retry.
#[derive(Debug)]
pub(super) struct Cleanup {
    attempts: u32,
    retry_at: Instant,
}

impl Cleanup {
    pub(super) fn retry_at(&self) -> Instant {
        self.retry_at
    }
}

impl State {
    /// Cleans up after a container whose processes have all exited.
    pub(super) fn clean(&mut self, id: ContainerId) {
        let layout = &self.options.layout;
        let cgroup = layout.container_cgroup(id);
        drop(fs::remove_dir_all(layout.oci_state(id)));
        let Some(container) = self.containers.get_mut(&id) else { return };
        if container.pid.is_some() || container.has_helper {
            return;
        }
        let attempts = container.cleanup.as_ref().map_or(0, |cleanup| cleanup.attempts);
        let is_removed = self.hierarchies.remove(&cgroup);
        if is_removed || attempts >= MAX_ATTEMPTS {
            if !is_removed {
                tracing::error!(cgroup = %cgroup.display(), "failed to remove a cgroup");
            }
            container.cleanup = None;
            self.finish_removal(id);
            return;
        }
        if attempts > 0 {
            self.hierarchies.kill_all(&cgroup);
        }
        let retry_at = Instant::now() + INITIAL_BACKOFF * 2_u32.saturating_pow(attempts);
        container.cleanup = Some(Cleanup { attempts: attempts + 1, retry_at });
    }

    pub(super) fn retry_cleanups(&mut self, now: Instant) {
        let is_due = |cleanup: &Cleanup| cleanup.retry_at <= now;
        let due: Vec<ContainerId> = self
            .containers
            .iter()
            .filter(|(_, container)| container.cleanup.as_ref().is_some_and(is_due))
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.clean(id);
        }
    }
}
