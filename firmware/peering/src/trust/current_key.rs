//! The effective cluster key: the configured one, or its replacement after a rotation.

use std::{path::Path, path::PathBuf, sync::Arc};

use bramble_cluster::ClusterId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{
    ClusterKey, ClusterTag,
    trust::private_file::{self, StoreError},
};

/// The effective cluster key. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct CurrentKey(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    configured: Option<ClusterKey>,
    file: PathBuf,
    current: watch::Sender<Option<ClusterKey>>,
}

#[derive(Serialize, Deserialize)]
enum Stored {
    V1 { cluster: ClusterId, key: [u8; 32] },
}

impl CurrentKey {
    /// Loads the rotated key saved for `cluster`, falling back to `configured`.
    pub(crate) fn load(
        directory: &Path,
        configured: Option<ClusterKey>,
        cluster: Option<ClusterId>,
    ) -> Result<Self, StoreError> {
        let file = directory.join("cluster-key");
        let current = match private_file::read_cached(&file)? {
            Some(Stored::V1 { cluster: saved_cluster, key }) if Some(saved_cluster) == cluster => {
                Some(ClusterKey::from_bytes(key))
            }
            _ => configured.clone(),
        };
        Ok(Self(Arc::new(Inner { configured, file, current: watch::Sender::new(current) })))
    }

    pub(crate) fn get(&self) -> Option<ClusterKey> {
        self.0.current.borrow().clone()
    }

    pub(crate) fn tag(&self) -> Option<ClusterTag> {
        self.0.current.borrow().as_ref().map(ClusterKey::tag)
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Option<ClusterKey>> {
        self.0.current.subscribe()
    }

    /// Saves a key that overrides the configured one in this cluster.
    pub(crate) fn replace(&self, cluster: ClusterId, key: ClusterKey) -> Result<(), StoreError> {
        if self.get().as_ref() == Some(&key) {
            return Ok(());
        }
        private_file::save(&self.0.file, &Stored::V1 { cluster, key: *key.secret() })?;
        self.0.current.send_replace(Some(key));
        tracing::info!("the cluster key has changed");
        Ok(())
    }

    /// Reverts to the configured key after this node has left its cluster.
    pub(crate) fn forget(&self) {
        if let Err(error) = private_file::remove(&self.0.file) {
            // Harmless: the file names its cluster and is ignored in any other.
            tracing::warn!(%error, "failed to remove the previous cluster's key from disk");
        }
        self.0.current.send_if_modified(|current| {
            let has_changed = *current != self.0.configured;
            current.clone_from(&self.0.configured);
            has_changed
        });
    }
}
