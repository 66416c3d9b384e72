//! Removes an exited container's cgroup and libcontainer state.

use std::{
    fs,
    time::{Duration, Instant},
};

use bramble_cluster::ContainerId;

use super::turn::State;

/// The initial retry delay for a busy cgroup. It doubles with each attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// The number of attempts, which take about half a minute in total.
const TRIES: u32 = 13;

/// A removal that is waiting for a retry.
#[derive(Debug)]
pub(super) struct Cleanup {
    tries: u32,
    next_try: Instant,
}

impl Cleanup {
    pub(super) fn next_try(&self) -> Instant {
        self.next_try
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
        let tries = container.cleaning.as_ref().map_or(0, |cleaning| cleaning.tries);
        let is_gone = self.hierarchies.remove(&cgroup);
        if is_gone || tries >= TRIES {
            if !is_gone {
                tracing::error!(cgroup = %cgroup.display(), "failed to remove a cgroup");
            }
            container.cleaning = None;
            self.finish_removal(id);
            return;
        }
        if tries > 0 {
            self.hierarchies.kill_all(&cgroup);
        }
        let next_try = Instant::now() + FIRST_PAUSE * 2_u32.saturating_pow(tries);
        container.cleaning = Some(Cleanup { tries: tries + 1, next_try });
    }

    pub(super) fn retry_cleaning(&mut self, now: Instant) {
        let is_due = |cleaning: &Cleanup| cleaning.next_try <= now;
        let due: Vec<ContainerId> = self
            .containers
            .iter()
            .filter(|(_, container)| container.cleaning.as_ref().is_some_and(is_due))
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.clean(id);
        }
    }
}
