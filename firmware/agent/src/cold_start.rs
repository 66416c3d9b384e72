//! The I/O of [`ColdStart`]: the encrypted record, and the maps that depend on it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_cluster::{
    Assignment, ClusterId, ColdStartRecord, NetworkMap, NodeId, Timestamp, format,
};
use bramble_peering::DiskKey;
use bramble_planner::{
    node::{ColdStart, NodePlan, Observed},
    timing::CUT_OFF_AFTER,
};
use bramble_threads::{JoinSet, blocking};
use tokio::sync::watch;

use crate::{
    assignment::{AssignmentSnapshot, AssignmentState},
    error::AgentError,
};

/// The record's name in the data directory.
pub const COLD_START_FILE: &str = "cold-start";

/// Exists in the run directory once a quorum has confirmed this node.
const CONFIRMED: &str = "confirmed";

/// The record on disk. Only the same node in the same cluster can read it.
#[derive(Debug, Clone)]
pub(crate) struct RecordFile {
    pub(crate) path: PathBuf,
    pub(crate) key: DiskKey,
    pub(crate) cluster: ClusterId,
}

/// Plans this node's tasks and keeps the record current.
pub(crate) struct Starter {
    state: ColdStart,
    file: RecordFile,
    /// `None` once it exists.
    marker: Option<PathBuf>,
    assignments: AssignmentState,
    map: watch::Receiver<Arc<NetworkMap>>,
    has_pinned: bool,
    writes: JoinSet<Option<ColdStartRecord>>,
}

impl Starter {
    pub(crate) fn load(
        node: NodeId,
        run_dir: &Path,
        file: RecordFile,
        assignments: AssignmentState,
    ) -> Self {
        let marker = Some(run_dir.join(CONFIRMED)).filter(|path| !path.exists());
        let state = ColdStart::new(node, file.read(), marker.is_none(), assignments.now());
        let (map, writes) = (assignments.map(), JoinSet::new());
        Self { state, file, marker, assignments, map, has_pinned: false, writes }
    }

    /// The saved tasks, while they replace the leader's assignment.
    pub(crate) fn assignment(&self) -> Option<Arc<Assignment>> {
        self.state.assignment().cloned()
    }

    /// `current` must have been read after `observed.confirmed_at`, which vouches for it.
    pub(crate) fn plan(
        &mut self,
        current: &AssignmentSnapshot,
        observed: &Observed,
        now: Timestamp,
    ) -> NodePlan {
        if let Some(marker) = self.marker.take_if(|_| observed.confirmed_at.is_some())
            && let Err(error) = fs::write(marker, b"")
        {
            tracing::warn!(%error, "failed to record that this node has reached a quorum");
        }
        let (assignment, map) = (&*current.assignment, Arc::clone(&self.map.borrow_and_update()));
        self.has_pinned = !assignment.pinned.is_empty();
        self.state.observe(assignment, observed);
        // The assignment that an earlier daemon left has no pinned slots.
        let is_confirmed =
            current.session > 0 && observed.confirmed_at.is_some_and(|at| now < at + CUT_OFF_AFTER);
        if current.is_removed && !is_confirmed {
            self.state.revoke();
        }
        if let Some(record) = self.state.next_write(is_confirmed.then_some(assignment), &map, now) {
            let file = self.file.clone();
            self.writes.spawn(blocking(move || file.write(&record).then_some(record)));
        }
        let local = self.state.map(&map, observed, now);
        if self.state.is_settled() {
            self.assignments.maps().release_to_storage(map);
        }
        if self.assignments.maps().route_locally(local) {
            match current.is_removed {
                true => {
                    tracing::warn!("this node was removed from its cluster: stopping its tasks")
                }
                false => tracing::warn!(
                    "no quorum since boot: running the tasks that are pinned to this node"
                ),
            }
        }
        let mut plan = self.state.plan(assignment, observed, now);
        // A removal takes effect once the last confirmation has expired.
        let expiry = observed.confirmed_at.filter(|_| current.is_removed && is_confirmed);
        plan.wake_at = plan.wake_at.into_iter().chain(expiry.map(|at| at + CUT_OFF_AFTER)).min();
        plan
    }

    /// Waits until there is a reason to plan again. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> Result<(), AgentError> {
        loop {
            tokio::select! {
                Some(record) = self.writes.join_next() => {
                    self.state.written(record?, self.assignments.now());
                    return Ok(());
                }
                changed = self.map.changed() => changed.map_err(|_| AgentError::ComponentExited)?,
            }
            if self.has_pinned || !self.state.is_unused() {
                return Ok(());
            }
            let map = Arc::clone(&self.map.borrow_and_update());
            self.assignments.maps().release_to_storage(map);
        }
    }
}

impl RecordFile {
    /// An unusable file is removed: if a later boot could read it, it would be out of date.
    fn read(&self) -> ColdStartRecord {
        let Some(sealed) = bramble_durable::if_exists(fs::read(&self.path)).transpose() else {
            return ColdStartRecord::default();
        };
        let bytes = sealed.ok().and_then(|it| self.key.open(&self.context(), &it));
        bytes.and_then(|it| format::decode_strict(&it).ok()).unwrap_or_else(|| {
            tracing::warn!(path = %self.path.display(), "discarding an unreadable cold start record");
            self.remove();
            ColdStartRecord::default()
        })
    }

    /// Returns whether it succeeded. If not, the outdated file is removed.
    fn write(&self, record: &ColdStartRecord) -> bool {
        if record.tasks.is_empty() {
            return self.remove();
        }
        let sealed = self.key.seal(&self.context(), &format::encode(record));
        let result = bramble_durable::write_with_mode(&self.path, &sealed, 0o600);
        if let Err(error) = &result {
            tracing::warn!(%error, "failed to save the cold start record");
            self.remove();
        }
        result.is_ok()
    }

    fn remove(&self) -> bool {
        bramble_durable::remove_file(&self.path)
            .inspect_err(|error| tracing::error!(%error, "failed to remove the cold start record"))
            .is_ok()
    }

    fn context(&self) -> Vec<u8> {
        format!("cold start {}", self.cluster).into_bytes()
    }
}
