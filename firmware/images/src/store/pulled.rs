//! Records which tags came from a registry, as opposed to a load, a build or `docker tag`.
//!
//! The record is separate from the index, whose format earlier releases must be able to read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, PoisonError},
};

use bramble_cluster::Digest;
use serde::{Deserialize, Serialize};

use super::{ImageStore, Inner};
use crate::{IndexError, index};

const FILE: &str = "pulled";

/// Fully qualified tags, and the digests that their registries returned.
type Tags = BTreeMap<String, Digest>;

/// The stored form. Variants are only ever appended.
#[derive(Serialize, Deserialize)]
enum PulledFile {
    V1(Tags),
}

impl ImageStore {
    /// The fully qualified tags that an image received from a pull.
    pub async fn pulled_tags(&self, digest: Digest) -> BTreeSet<String> {
        let inner = Arc::clone(&self.inner);
        let tags = bramble_threads::blocking(move || inner.read_pulled()).await;
        tags.into_iter().filter(|(_, pulled)| *pulled == digest).map(|(tag, _)| tag).collect()
    }

    pub(crate) async fn record_pull(&self, tag: String, digest: Digest) -> Result<(), IndexError> {
        let inner = Arc::clone(&self.inner);
        bramble_threads::blocking(move || inner.change_pulled(|tags| tags.extend([(tag, digest)])))
            .await
    }
}

impl Inner {
    /// Records that a user has assigned these tags. Blocks.
    pub(super) fn forget_pulls(&self, names: &BTreeSet<String>) -> Result<(), IndexError> {
        self.change_pulled(|tags| tags.retain(|tag, _| !names.contains(tag)))
    }

    fn change_pulled(&self, change: impl FnOnce(&mut Tags)) -> Result<(), IndexError> {
        let _exclusive = self.index_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.read_pulled();
        let mut tags = before.clone();
        change(&mut tags);
        if tags == before {
            return Ok(());
        }
        tags.retain(|_, digest| self.state().images.contains_key(digest));
        index::replace(&self.directory.join(FILE), &PulledFile::V1(tags))
    }

    /// An unreadable record counts as empty, so the stored images take precedence.
    fn read_pulled(&self) -> Tags {
        match index::load(&self.directory.join(FILE)) {
            Ok(Some(PulledFile::V1(tags))) => tags,
            Ok(None) => Tags::new(),
            Err(error) => {
                tracing::warn!(%error, "failed to read the record of pulled tags");
                Tags::new()
            }
        }
    }
}
