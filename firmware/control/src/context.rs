//! The context of every operation.

use std::{fmt, sync::Arc};

use bramble_build::Builder;
use bramble_engine::Engine;
use bramble_images::ImageStore;
use bramble_storage::{backup::BackupState, disks::Disks, mirror::Mirrors};
use tokio::sync::watch;

use crate::{
    app_stores::StoreCache,
    buildkit_state::BuildKit,
    cluster::Cluster,
    exec::record::Execs,
    live_view::viewers::Live,
    local_node::{Containers, LocalNode},
    membership::Membership,
    operating_system::OperatingSystem,
    os_offer::OsOffer,
    password::PasswordVerifier,
    shared_moves::SharedMoves,
    update_checks::UpdateChecks,
    usage_history::UsageHistory,
};

/// The cluster and the local node.
pub struct Control {
    /// The replicated state and the other nodes.
    pub cluster: Cluster,
    /// This node.
    pub node: Arc<dyn LocalNode>,
    /// Joins and leaves clusters.
    pub membership: Arc<dyn Membership>,
    /// The containers on this node.
    pub containers: Arc<dyn Containers>,
    /// Standalone containers, local networks and volumes.
    pub engine: Engine,
    /// The image builder.
    pub builder: Builder,
    /// The state of BuildKit on this node.
    pub buildkit: BuildKit,
    /// The execs created on this node.
    pub execs: Execs,
    /// The local image store.
    pub images: ImageStore,
    /// This node's operating system.
    pub system: Arc<dyn OperatingSystem>,
    /// Checks the admin password.
    pub passwords: PasswordVerifier,
    /// The live view that dashboard clients share.
    pub live: Live,
    /// The history and status of this node's backups.
    pub backups: Arc<BackupState>,
    /// The live state of this node's copies of replicated volumes.
    pub mirrors: Mirrors,
    /// This node's disks and shares.
    pub disks: Disks,
    /// The last hour of this node's readings and of its services' usage.
    pub usage: UsageHistory,
    /// The OS update that this node last found as the leader.
    pub os_offer: watch::Sender<OsOffer>,
    /// The application stores that this node has read recently.
    pub stores: StoreCache,
    /// The updates of applications that this node last found as the leader.
    pub update_checks: watch::Sender<UpdateChecks>,
    /// The moves into shared folders that this node has started as the leader.
    pub shared_moves: watch::Sender<SharedMoves>,
}

impl fmt::Debug for Control {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Control").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}
