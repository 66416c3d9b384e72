//! What every route can use.

use std::{fmt, sync::Arc};

use bramble_build::Builder;
use bramble_engine::Engine;
use bramble_images::ImageStore;
use bramble_storage::backup::BackupState;

use crate::{
    board::{Board, Containers},
    cluster::Cluster,
    exec::Execs,
    live::Live,
    membership::Membership,
    operating_system::OperatingSystem,
    owner::recognition::Owner,
    registry::uploads::Uploads,
};

/// The cluster, and the board that the API is on.
pub struct Api {
    /// What all boards share.
    pub cluster: Cluster,
    /// This board.
    pub board: Arc<dyn Board>,
    /// How it comes into a cluster and out of it.
    pub membership: Arc<dyn Membership>,
    /// Its containers.
    pub containers: Arc<dyn Containers>,
    /// Its own containers, which are no tasks.
    pub engine: Engine,
    /// What builds images there.
    pub builder: Builder,
    /// The programs that were started in them.
    pub execs: Execs,
    /// Its images.
    pub images: ImageStore,
    /// Its operating system.
    pub system: Arc<dyn OperatingSystem>,
    /// Who says to be the owner.
    pub owner: Owner,
    /// What is pushed to it just now.
    pub uploads: Uploads,
    /// What is drawn for those who look.
    pub live: Live,
    /// The history and status of its backups.
    pub backups: Arc<BackupState>,
}

impl fmt::Debug for Api {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Api").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}
