//! The health check status of containers.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bramble_cluster::{ContainerId, Timestamp};

/// A container's health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Health {
    /// The container has no health check, and counts as healthy while it runs.
    #[default]
    Untested,
    /// No check has passed yet, and the retries are not exhausted.
    Starting,
    /// The container's health check passes.
    Healthy,
    /// The container is running, but its health check fails.
    Unhealthy,
}

/// A container's health check status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthStatus {
    /// The current health.
    pub health: Health,
    /// The number of consecutive failures that count towards the retries.
    pub failures: u32,
    /// The latest results, oldest first.
    pub probes: VecDeque<Probe>,
}

/// The result of one health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// The start time.
    pub started_at: Timestamp,
    /// The end time.
    pub ended_at: Timestamp,
    /// The exit code: 0 is healthy, and -1 means that the check timed out or failed to start.
    pub exit_code: i32,
    /// The truncated output, or the error.
    pub output: String,
}

/// The health status of running containers. A container without an entry has not been inspected
/// yet.
pub type HealthStatuses = Arc<BTreeMap<ContainerId, Arc<HealthStatus>>>;
