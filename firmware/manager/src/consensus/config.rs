//! openraft's configuration.

use std::{sync::Arc, time::Duration};

use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use super::timing::{ELECTION, HEARTBEAT};

/// Entries between snapshots.
const SNAPSHOT_ENTRIES: u64 = 2_000;
/// Entries kept behind a snapshot, for followers that lag slightly.
const RETAINED_ENTRIES: u64 = 500;

pub(super) fn build(is_catching_up: bool) -> Result<Arc<Config>, openraft::ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: "bramble".to_owned(),
        heartbeat_interval: millis(HEARTBEAT),
        election_timeout_min: millis(ELECTION.0),
        election_timeout_max: millis(ELECTION.1),
        enable_elect: !is_catching_up,
        enable_pre_vote: Some(true),
        // The state is rebuilt from the log, so a restarted leader must be re-elected before it
        // knows what is committed.
        enable_leader_restore: Some(false),
        // Without this, the leader panics when a follower has lost its log. `voters` detects that
        // case and adds the follower again.
        allow_log_reversion: Some(true),
        removed_leader_step_down: StepDownPolicy::After(150),
        // The probe would depose a leader after a stall of half a second; see `transport`.
        quorum_loss_probe_interval: None,
        broadcast_submitted_on_append: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        max_in_snapshot_log_to_keep: RETAINED_ENTRIES,
        purge_batch_size: RETAINED_ENTRIES / 2,
        ..Config::default()
    };
    config.validate().map(Arc::new)
}
