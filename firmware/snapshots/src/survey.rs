//! Walks trees to find the blobs that they need, and those that are missing.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use rustic_core::{DataId, Id, TreeId, repofile::BlobType};
use serde::Deserialize;

use crate::{
    nodes::unescape,
    packs::BlobKey,
    repository::{Indexed, LARGE_CHUNK_BYTES, Repository},
};

#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// Whether each visited tree is complete.
    trees: BTreeMap<TreeId, bool>,
    pub(crate) needed: BTreeSet<BlobKey>,
    pub(crate) missing: BTreeSet<BlobKey>,
    /// The files and directories that lack a blob.
    pub(crate) damaged: BTreeSet<PathBuf>,
    /// Those of the files that were cut into small chunks.
    pub(crate) finely_cut: BTreeSet<PathBuf>,
    /// Whether a tree could not be read, so that `needed` is incomplete.
    pub(crate) is_partial: bool,
    /// The packs from which a tree could not be read.
    pub(crate) suspect: BTreeSet<Id>,
    /// The missing blobs whose content is stored as a blob of the other kind.
    pub(crate) twins: BTreeMap<Id, Twin>,
}

#[derive(Debug)]
pub(crate) struct Twin {
    pub(crate) kind: BlobType,
    pub(crate) content: Vec<u8>,
}

/// The references of a tree, which parse several times faster than all of it.
#[derive(Deserialize)]
struct Outline {
    nodes: Option<Vec<References>>,
}

#[derive(Deserialize)]
struct References {
    name: String,
    #[serde(default)]
    size: u64,
    content: Option<Vec<DataId>>,
    subtree: Option<TreeId>,
}

impl Survey {
    /// Returns whether a tree is complete.
    pub(crate) fn visit(
        &mut self,
        repository: &Repository,
        index: &Indexed,
        tree: TreeId,
        path: &Path,
    ) -> io::Result<bool> {
        if let Some(is_complete) = self.trees.get(&tree) {
            return Ok(*is_complete);
        }
        self.needed.insert(BlobKey::new(BlobType::Tree, &tree));
        let bytes = repository.store.readable(index.cat_blob(BlobType::Tree, &tree.to_hex()))?;
        let Some(outline) = bytes.and_then(|bytes| serde_json::from_slice::<Outline>(&bytes).ok())
        else {
            self.is_partial = true;
            self.suspect.extend(index.get_index_entry(&tree).map(|entry| *entry.pack));
            self.lacks(index, BlobType::Tree, &tree, path);
            return Ok(false);
        };
        let mut is_complete = true;
        for node in outline.nodes.unwrap_or_default() {
            let path = || path.join(unescape(&node.name));
            if let Some(subtree) = node.subtree {
                is_complete &= self.visit(repository, index, subtree, &path())?;
            }
            let content = node.content.unwrap_or_default();
            for blob in &content {
                self.needed.insert(BlobKey::new(BlobType::Data, blob));
                if index.get_index_entry(blob).is_err() {
                    is_complete = false;
                    self.lacks(index, BlobType::Data, blob, &path());
                    if content.len() as u64 > node.size.div_ceil(LARGE_CHUNK_BYTES as u64) {
                        self.finely_cut.insert(path());
                    }
                }
            }
        }
        self.trees.insert(tree, is_complete);
        Ok(is_complete)
    }

    fn lacks(&mut self, index: &Indexed, kind: BlobType, id: &Id, path: &Path) {
        self.damaged.insert(path.to_owned());
        let other = if kind == BlobType::Tree { BlobType::Data } else { BlobType::Tree };
        if self.missing.insert(BlobKey::new(kind, id))
            && let Ok(content) = index.cat_blob(other, &id.to_hex())
        {
            self.twins.insert(*id, Twin { kind, content: content.into() });
        }
    }
}
