//! The cluster key that counts: the one on this board's card, or the one that has taken its place in the cluster.

use std::{path::Path, path::PathBuf, sync::Arc};

use bramble_cluster::ClusterId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{
    ClusterKey, ClusterTag,
    trust::private_file::{self, StoreError},
};

/// The present cluster key. Clones are the same.
#[derive(Debug, Clone)]
pub(crate) struct CurrentKey(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    of_card: Option<ClusterKey>,
    file: PathBuf,
    present: watch::Sender<Option<ClusterKey>>,
}

#[derive(Serialize, Deserialize)]
enum Stored {
    V1 { cluster: ClusterId, key: [u8; 32] },
}

impl CurrentKey {
    /// The key of a board with this one on its card, which is a member of this cluster, or of none.
    pub(crate) fn load(
        directory: &Path,
        of_card: Option<ClusterKey>,
        cluster: Option<ClusterId>,
    ) -> Result<Self, StoreError> {
        let file = directory.join("cluster-key");
        let present = match private_file::read_cached(&file)? {
            Some(Stored::V1 { cluster: its, key }) if Some(its) == cluster => {
                Some(ClusterKey::from_bytes(key))
            }
            _ => of_card.clone(),
        };
        Ok(Self(Arc::new(Inner { of_card, file, present: watch::Sender::new(present) })))
    }

    pub(crate) fn get(&self) -> Option<ClusterKey> {
        self.0.present.borrow().clone()
    }

    pub(crate) fn tag(&self) -> Option<ClusterTag> {
        self.0.present.borrow().as_ref().map(ClusterKey::tag)
    }

    /// Tells when another one counts.
    pub(crate) fn changes(&self) -> watch::Receiver<Option<ClusterKey>> {
        self.0.present.subscribe()
    }

    /// From now on this key counts in the cluster, whatever the card says.
    pub(crate) fn replace(&self, cluster: ClusterId, key: ClusterKey) -> Result<(), StoreError> {
        if self.get().as_ref() == Some(&key) {
            return Ok(());
        }
        private_file::save(&self.0.file, &Stored::V1 { cluster, key: *key.secret() })?;
        self.0.present.send_replace(Some(key));
        tracing::info!("the cluster key has changed");
        Ok(())
    }

    /// This board is in no cluster any more: its card counts again.
    pub(crate) fn forget(&self) {
        if let Err(error) = private_file::remove(&self.0.file) {
            // It names its cluster, and counts in no other.
            tracing::warn!(%error, "failed to remove the previous cluster's key from disk");
        }
        self.0.present.send_if_modified(|present| {
            let is_other = *present != self.0.of_card;
            present.clone_from(&self.0.of_card);
            is_other
        });
    }
}
