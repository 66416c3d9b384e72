//! Plans a node's next step for one of its disks or shares, and the checks before a removal.

use std::time::Duration;

use bramble_cluster::{ClusterState, DiskSpec, NodeId, NodeState};

/// The pause after a first failure, which doubles up to [`RETRY_MAX`].
const RETRY: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The first trim is delayed because a node is busiest after boot, but not by a week, because some
/// nodes never run that long.
const FIRST_TRIM: Duration = Duration::from_secs(3_600);
const TRIM_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The state of a disk on this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Observed {
    /// The time since the node learned of the disk.
    pub now: Duration,
    /// Whether it is mounted.
    pub is_mounted: bool,
    /// Whether the device of that mount was unplugged.
    pub is_gone: bool,
    /// Whether containers still hold a mount of an unplugged device.
    pub has_stale_users: bool,
    /// Whether a step or a check is running.
    pub is_busy: bool,
    /// Whether it is a writable ext4 file system.
    pub can_trim: bool,
}

/// An operation on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Find, check and mount it.
    Mount,
    /// Detach the mount of an unplugged device.
    Detach,
    /// Discard its free blocks.
    Trim,
}

/// The outcomes of earlier steps. The default retries immediately.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    failures: u32,
    retry_at: Duration,
    trimmed_at: Option<Duration>,
}

impl Memory {
    /// The next step, which the caller must run.
    pub fn next_step(&mut self, observed: &Observed) -> Option<Step> {
        let Observed { now, is_mounted, .. } = *observed;
        if is_mounted && observed.is_gone {
            return Some(Step::Detach);
        }
        if observed.is_busy {
            return None;
        }
        if is_mounted {
            self.retry_now();
            let due = self.trimmed_at.map_or(FIRST_TRIM, |at| at + TRIM_INTERVAL);
            let is_due = observed.can_trim && now >= due;
            self.trimmed_at = if is_due { Some(now) } else { self.trimmed_at };
            return is_due.then_some(Step::Trim);
        }
        // If the disk counted as mounted again, the cluster would keep tasks that cannot reach it.
        if observed.has_stale_users || now < self.retry_at {
            return None;
        }
        self.retry_at = now + RETRY.saturating_mul(1 << self.failures.min(8)).min(RETRY_MAX);
        self.failures = self.failures.saturating_add(1);
        Some(Step::Mount)
    }

    /// Ends the pause, for example because a device has appeared.
    pub const fn retry_now(&mut self) {
        (self.failures, self.retry_at) = (0, Duration::ZERO);
    }
}

/// A node that has not `responded`, but must confirm that a disk is unused before it is removed. A
/// share never holds a node's data, so it does not wait for nodes that are down.
pub fn unconfirmed_node(
    state: &ClusterState,
    disk: &DiskSpec,
    responded: &[NodeId],
) -> Option<NodeId> {
    let required = state.task_nodes().filter(|node| {
        !node.has_left
            && disk.belongs_on(node.id, &node.description.hostname)
            && (disk.node.is_some() || node.status.state == NodeState::Ready)
    });
    required.map(|node| node.id).find(|node| !responded.contains(node))
}

#[cfg(test)]
mod tests {
    use bramble_cluster::Command;

    use super::*;
    use crate::world::{World, id};

    /// The seconds at which a step is taken in this unchanging state.
    fn times(observed: Observed, seconds: u64) -> Vec<u64> {
        let mut memory = Memory::default();
        let at = |second| Observed { now: Duration::from_secs(second), ..observed };
        (0..seconds).filter(|second| memory.next_step(&at(*second)).is_some()).collect()
    }

    #[test]
    fn a_disk_is_removed_only_if_its_node_responds_or_was_removed() {
        let mut world = World::new(3);
        let share = DiskSpec::default();
        let disk = DiskSpec { node: Some((id(2), "pi-2".to_owned())), ..DiskSpec::default() };
        let others = [id(1), id(3)];
        assert_eq!(unconfirmed_node(&world.state, &disk, &[id(2)]), None);
        assert_eq!(unconfirmed_node(&world.state, &disk, &others), Some(id(2)));
        assert_eq!(unconfirmed_node(&world.state, &share, &others), Some(id(2)));
        world.fail_node(2);
        world.run_for(Duration::from_secs(8));
        assert_eq!(unconfirmed_node(&world.state, &disk, &others), Some(id(2)));
        assert_eq!(unconfirmed_node(&world.state, &share, &others), None);
        world.apply(vec![Command::RemoveNode { id: id(2), is_forced: true }]);
        assert_eq!(unconfirmed_node(&world.state, &disk, &others), None);
    }

    #[test]
    fn mounts_back_off_and_trims_are_weekly() {
        let absent = Observed::default();
        assert_eq!(times(absent, 200), [0, 2, 6, 14, 30, 62, 122, 182]);
        assert_eq!(times(Observed { has_stale_users: true, ..absent }, 200), [0; 0]);
        let mounted = Observed { is_mounted: true, can_trim: true, ..absent };
        assert_eq!(times(mounted, 700_000), [3_600, 608_400]);
        let hung = Observed { is_gone: true, is_busy: true, ..mounted };
        assert_eq!(Memory::default().next_step(&hung), Some(Step::Detach));
    }
}
