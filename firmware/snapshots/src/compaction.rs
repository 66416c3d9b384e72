//! Rewrites the index and the packs: to match what is stored, and to drop what nothing needs.
//!
//! rustic_core's prune is not used. It takes a tree and a file with the same content for
//! duplicates and deletes one, and it refuses a repository in which any blob is missing.

use std::{collections::BTreeSet, io};

use rustic_core::{FileType, Id};

use crate::{
    packs::{Blob, BlobKey, INDEX_BLOBS, Index, Pack, PackWriter},
    repository::{PACK_BYTES, Repository},
};

/// A pack is rewritten once less than this share of it is needed.
const USED_PERCENT_MIN: u64 = 70;
const SMALL_PACK_BYTES: u64 = PACK_BYTES as u64 / 8;
/// Small packs and index files are merged once there are more than this.
const SMALL_FILES_MAX: usize = 16;

/// Makes the index name the packs that are stored whole and are not `suspect`, and copies the
/// readable blobs out of the others. Returns those others. It deletes none of them, because a read
/// that fails now may succeed at the next attempt.
pub(crate) fn reconcile(repository: &Repository, suspect: &BTreeSet<Id>) -> io::Result<Vec<Id>> {
    let store = &repository.store;
    let mut unindexed = store.list(FileType::Pack)?;
    let mut writer = PackWriter::new(repository);
    let mut indexed = BTreeSet::new();
    let mut obsolete = Vec::new();
    let mut doubtful = Vec::new();
    for id in store.list(FileType::Index)?.into_keys() {
        let index = store.readable(repository.read::<Index>(FileType::Index, &id))?;
        let listed = index.as_ref().map(|index| index.packs.len());
        let mut sound = Vec::new();
        for pack in index.unwrap_or_default().packs {
            match unindexed.remove(&pack.id) {
                Some(bytes) if bytes == pack.bytes() && !suspect.contains(&pack.id) => {
                    sound.push(pack)
                }
                Some(_) => doubtful.push(pack),
                None => {}
            }
        }
        indexed.extend(sound.iter().flat_map(|pack| &pack.blobs).map(Blob::key));
        if listed != Some(sound.len()) {
            obsolete.push(id);
            sound.into_iter().try_for_each(|pack| writer.index(pack))?;
        }
    }
    let mut rejected = Vec::new();
    for (id, bytes) in unindexed {
        match store.readable(Pack::read(repository, id, bytes))? {
            Some(pack) => doubtful.push(pack),
            None => rejected.push(id),
        }
    }
    for pack in doubtful {
        if pack.is_intact(repository)? {
            indexed.extend(pack.blobs.iter().map(Blob::key));
            writer.index(pack)?;
            continue;
        }
        rejected.push(pack.id);
        for blob in pack.blobs {
            if !indexed.contains(&blob.key()) && writer.copy(&pack.id, blob)? {
                indexed.insert(blob.key());
            }
        }
    }
    writer.finish()?;
    obsolete.iter().try_for_each(|id| store.remove(FileType::Index, id))?;
    Ok(rejected)
}

/// Deletes the blobs that are not `needed`, and copies at most `budget` bytes to do so. It must
/// follow [`reconcile`], after which the index names each pack once.
pub(crate) fn prune(
    repository: &Repository,
    mut needed: BTreeSet<BlobKey>,
    mut budget: u64,
) -> io::Result<()> {
    let store = &repository.store;
    let small = store.list(FileType::Pack)?.into_values().filter(|bytes| *bytes < SMALL_PACK_BYTES);
    let merges_packs = small.count() > SMALL_FILES_MAX;
    let files = store.list(FileType::Index)?;
    let repeated = repeated_blobs(repository, files.keys())?;
    let mut writer = PackWriter::new(repository);
    let mut obsolete = Vec::new();
    let mut seen = BTreeSet::new();
    let mut dropped = Vec::new();
    for id in files.keys() {
        let earlier = dropped.len();
        let mut kept = Vec::new();
        for pack in repository.read::<Index>(FileType::Index, id)?.packs {
            if !seen.insert(pack.id) {
                return Err(io::Error::other("the index has changed while it was pruned"));
            }
            let mut used = Vec::new();
            for blob in &pack.blobs {
                let key = blob.key();
                if !needed.contains(&key) {
                    continue;
                }
                used.push(*blob);
                // Further copies are dropped only for one that is known to be intact.
                if !repeated.contains(&key) || blob.read(repository, &pack.id)?.is_some() {
                    needed.remove(&key);
                }
            }
            let is_wasteful = total(&used) * 100 < total(&pack.blobs) * USED_PERCENT_MIN
                || (merges_packs && pack.bytes() < SMALL_PACK_BYTES);
            let mut is_replaced = is_wasteful && total(&used) <= budget;
            if is_replaced {
                budget -= total(&used);
                for blob in used {
                    is_replaced = is_replaced && writer.copy(&pack.id, blob)?;
                }
            }
            if is_replaced { dropped.push(pack.id) } else { kept.push(pack) }
        }
        let blobs: usize = kept.iter().map(|pack| pack.blobs.len()).sum();
        if dropped.len() > earlier || (files.len() > SMALL_FILES_MAX && blobs < INDEX_BLOBS / 4) {
            obsolete.push(id);
            kept.into_iter().try_for_each(|pack| writer.index(pack))?;
        }
    }
    writer.finish()?;
    obsolete.into_iter().try_for_each(|id| store.remove(FileType::Index, id))?;
    dropped.iter().try_for_each(|id| store.remove(FileType::Pack, id))
}

/// The blobs that are stored more than once.
fn repeated_blobs<'a>(
    repository: &Repository,
    index_files: impl Iterator<Item = &'a Id>,
) -> io::Result<BTreeSet<BlobKey>> {
    let mut keys = Vec::new();
    for id in index_files {
        let index: Index = repository.read(FileType::Index, id)?;
        keys.extend(index.packs.iter().flat_map(|pack| &pack.blobs).map(Blob::key));
    }
    keys.sort_unstable();
    Ok(keys.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect())
}

/// How much repeated pruning would free if only these blobs were `needed`.
pub(crate) fn reclaimable(repository: &Repository, needed: &BTreeSet<BlobKey>) -> io::Result<u64> {
    let mut bytes = 0;
    for id in repository.store.list(FileType::Index)?.keys() {
        for mut pack in repository.read::<Index>(FileType::Index, id)?.packs {
            let stored = total(&pack.blobs);
            pack.blobs.retain(|blob| needed.contains(&blob.key()));
            if total(&pack.blobs) * 100 < stored * USED_PERCENT_MIN {
                bytes += stored - total(&pack.blobs);
            }
        }
    }
    Ok(bytes)
}

fn total(blobs: &[Blob]) -> u64 {
    blobs.iter().map(|blob| u64::from(blob.length)).sum()
}
