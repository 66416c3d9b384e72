//! Compares a listing with stored trees, and builds its trees from the contents that they name.
//!
//! rustic_core's archiver can do both, but it hands every file from thread to thread, changed or not.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    iter::Peekable,
    path::Path,
};

use rustic_core::{
    DataId, TreeId,
    jiff::Timestamp,
    repofile::{BlobType, Node},
};
use serde::Deserialize;

use crate::{
    cipher::hash,
    listing::{Listed, Listing},
    nodes::{node_of, path_of, shown},
    packs::PackWriter,
    repository::{Indexed, Repository},
};

/// A walk through a listing, beside complete trees.
pub(crate) struct Assembly<'a> {
    repository: &'a Repository,
    index: &'a Indexed,
    entries: Peekable<Box<dyn Iterator<Item = Listed>>>,
    /// The new trees, which the index does not know.
    written: BTreeSet<TreeId>,
}

/// The stored versions of the entries of one directory, by name.
struct Versions(BTreeMap<String, Vec<Version>>);

#[derive(Deserialize)]
struct StoredTree {
    nodes: Option<Vec<Version>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Version {
    name: String,
    size: u64,
    inode: u64,
    mtime: Option<Timestamp>,
    ctime: Option<Timestamp>,
    content: Option<Vec<DataId>>,
    subtree: Option<TreeId>,
}

struct Child {
    node: Node,
    fingerprint: u64,
}

impl<'a> Assembly<'a> {
    pub(crate) fn new(repository: &'a Repository, index: &'a Indexed, listing: &Listing) -> Self {
        let entries: Box<dyn Iterator<Item = Listed>> = Box::new(listing.entries());
        Self { repository, index, entries: entries.peekable(), written: BTreeSet::new() }
    }

    /// The sorted fingerprints of the files that `parts` have unchanged.
    pub(crate) fn find_stored(mut self, parts: &[TreeId]) -> io::Result<Vec<u64>> {
        let mut stored = Vec::new();
        self.compare(Path::new(""), parts, &mut stored)?;
        stored.sort_unstable();
        Ok(stored)
    }

    /// Stores the trees of the listing. Each of its files must be in one of `parts`.
    pub(crate) fn store(mut self, parts: &[TreeId]) -> io::Result<TreeId> {
        let mut packs = PackWriter::new(self.repository);
        let tree = self.build(Path::new(""), parts, &mut packs)?;
        assert!(self.entries.peek().is_none(), "a listing has each entry after its directory");
        packs.finish().map(|()| tree)
    }

    fn compare(&mut self, path: &Path, parts: &[TreeId], stored: &mut Vec<u64>) -> io::Result<()> {
        let versions = self.versions(parts)?;
        while let Some(Child { node, fingerprint }) = self.next_in(path)? {
            if node.is_dir() {
                self.compare(&path.join(node.name()), &versions.subtrees(&node), stored)?;
            } else if versions.content(&node).is_some() {
                stored.push(fingerprint);
            }
        }
        Ok(())
    }

    /// The JSON equals the archiver's, so that both give an unchanged directory the same ID.
    fn build(
        &mut self,
        path: &Path,
        parts: &[TreeId],
        packs: &mut PackWriter<'_>,
    ) -> io::Result<TreeId> {
        let versions = self.versions(parts)?;
        let mut json = br#"{"nodes":["#.to_vec();
        while let Some(Child { mut node, .. }) = self.next_in(path)? {
            if node.is_dir() {
                let subtrees = versions.subtrees(&node);
                node.subtree = Some(self.build(&path.join(node.name()), &subtrees, packs)?);
            } else if node.is_file() {
                let content = versions.content(&node).ok_or_else(|| {
                    let name = shown(&path.join(node.name()));
                    io::Error::other(format!("the copy of {name} is missing from the repository"))
                })?;
                node.content = Some(content.to_vec());
            }
            serde_json::to_writer(&mut json, &node)?;
            json.push(b',');
        }
        json.pop_if(|last| *last == b',');
        json.extend_from_slice(b"]}\n");
        let tree = TreeId::from(hash(&json));
        if self.index.get_index_entry(&tree).is_err() && self.written.insert(tree) {
            packs.add(BlobType::Tree, &json)?;
        }
        Ok(tree)
    }

    fn next_in(&mut self, directory: &Path) -> io::Result<Option<Child>> {
        let Some(listed) = self.entries.peek() else { return Ok(None) };
        let path = path_of(&listed.entry);
        if path.parent() != Some(directory) {
            return Ok(None);
        }
        let node = node_of(&listed.entry, path.file_name().unwrap_or_default())
            .map_err(|error| io::Error::other(format!("cannot store {}: {error}", shown(&path))))?;
        Ok(self.entries.next().map(|listed| Child { node, fingerprint: listed.fingerprint }))
    }

    fn versions(&self, trees: &[TreeId]) -> io::Result<Versions> {
        let mut names = BTreeMap::new();
        for tree in trees {
            let json = self.repository.checked(self.index.cat_blob(BlobType::Tree, &tree.to_hex()));
            let stored: StoredTree = serde_json::from_slice(&json?)?;
            for mut version in stored.nodes.unwrap_or_default() {
                let name = std::mem::take(&mut version.name);
                names.entry(name).or_insert_with(|| Vec::with_capacity(1)).push(version);
            }
        }
        Ok(Versions(names))
    }
}

impl Versions {
    fn subtrees(&self, directory: &Node) -> Vec<TreeId> {
        let versions = self.0.get(&directory.name).into_iter().flatten();
        versions.filter_map(|version| version.subtree).collect()
    }

    fn content(&self, file: &Node) -> Option<&[DataId]> {
        let listed = &file.meta;
        if listed.size == 0 {
            return Some(&[]);
        }
        let unchanged = self.0.get(&file.name)?.iter().find(|version| {
            version.size == listed.size
                && version.inode == listed.inode
                && version.mtime == listed.mtime
                && version.ctime == listed.ctime
        });
        unchanged?.content.as_deref()
    }
}
