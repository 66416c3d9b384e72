//! The steps of one backup.
//!
//! 1. While the application runs, the volume is listed, and what the last backup lacks is stored.
//! 2. While it is paused, the volume is listed again, and only the files that differ are stored.
//! 3. After it has resumed, the trees of the second listing are put together from the last backup
//!    and both passes, without reading the volume.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    path::Path,
    sync::Arc,
};

use rustic_core::{
    Id, TreeId,
    jiff::{Timestamp, tz::TimeZone},
    repofile::{BlobType, Metadata, Node, NodeType, SnapshotFile},
};
use serde::{Deserialize, Serialize};

use crate::{
    archiver::{self, Pass},
    assembly::Assembly,
    cipher::hash,
    frames::decode,
    jobs::Destination,
    keys::Keys,
    listing::{Listing, Volume},
    nodes::{DUMP, path_of},
    packs::PackWriter,
    protocol::{Call, Purpose},
    records::{Health, Record},
    repository::{Chunks, Indexed, Repository},
    store::Store,
    survey::Survey,
};

/// A volume that has once been larger than this is cut into large chunks.
const SMALL_VOLUME_BYTES: u64 = 12 << 30;
/// How often a paused volume is listed while something else keeps replacing its files.
const ATTEMPTS: usize = 5;

/// The description of a snapshot: what the next backup needs to know.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Notes {
    listing: String,
    chunks: Chunks,
}

/// A locked repository that is getting a snapshot.
struct Writer {
    repository: Repository,
    health: Health,
    /// The packs and index files that it had when it was locked.
    files: BTreeMap<Id, u64>,
    /// The trees that are known to be complete.
    confirmed: Survey,
    notes: Notes,
    index: Option<Arc<Indexed>>,
}

/// The backup of a volume's files.
pub(crate) struct Backup {
    writer: Writer,
    /// Closed once the backup is sealed.
    volume: Option<Volume>,
    /// The latest listing.
    listing: Listing,
    /// Its tree, if that is stored.
    tree: Option<TreeId>,
    /// The trees that together hold the contents of its files.
    parts: Vec<TreeId>,
    /// The sorted fingerprints of the entries in `parts`.
    stored: Vec<u64>,
    /// Whether the volume is as the last backup has it.
    pub(crate) is_unchanged: bool,
}

impl Backup {
    /// Stores the volume while it is in use.
    pub(crate) fn start(store: Store, keys: &Keys, path: &Path) -> io::Result<Self> {
        let mut writer = Writer::lock(store, keys)?;
        let damage = writer.assess_if_needed()?;
        let last = writer.last_tree(&damage)?;
        let mut volume = Volume::open(path)?;
        volume.flush()?;
        let listing = volume.list()?;
        if listing.bytes > SMALL_VOLUME_BYTES {
            writer.notes.chunks = Chunks::Large;
        }
        let is_unchanged = last.is_some()
            && !writer.health.needs_repair
            && writer.notes.listing == listing.digest();
        let parts = Vec::from_iter(last);
        let mut backup = Self {
            writer,
            volume: Some(volume),
            listing,
            tree: last,
            parts,
            stored: Vec::new(),
            is_unchanged,
        };
        if is_unchanged {
            backup.note_stored(&backup.listing.clone(), &BTreeSet::new());
            return Ok(backup);
        }
        backup.repair_small_chunks(&damage)?;
        drop(damage);
        let writer = &mut backup.writer;
        if let Some(last) = last
            && !writer.health.needs_repair
            && writer.confirm(last)?
        {
            backup.stored = writer.find_stored(&backup.listing, last)?;
            backup.store_new_files()?;
        } else {
            backup.store_all()?;
        }
        Ok(backup)
    }

    /// Stores what has changed since the last listing, while the volume is still in use.
    pub(crate) fn catch_up(&mut self) -> io::Result<()> {
        self.volume()?.flush()?;
        self.store_changes()?;
        self.confirm_parts()
    }

    /// Loads the index, which the pause should not wait for.
    pub(crate) fn prepare(&mut self) -> io::Result<()> {
        self.writer.index().map(drop)
    }

    /// Stores what has changed since the last listing, while the users of the volume are paused.
    pub(crate) fn seal(&mut self, path: &Path) -> io::Result<()> {
        self.volume()?.require_at(path)?;
        let mut pass = self.store_changes()?;
        for _ in 1..ATTEMPTS {
            // What has vanished may have been renamed.
            if !pass.omitted.is_empty() || self.listing.missed.is_some() {
                pass = self.store_changes()?;
            }
        }
        if let Some(name) = pass.unsteady.or_else(|| self.listing.missed.take()) {
            return Err(io::Error::other(format!(
                "cannot read {name}: a program that is not paused keeps replacing, moving or \
                 deleting it; stop that program, or run it in a container"
            )));
        }
        self.volume = None;
        if !pass.omitted.is_empty() {
            self.listing =
                self.listing.filter(|listed| !pass.omitted.contains(&listed.fingerprint))?;
        }
        Ok(())
    }

    /// Lists the backup. It does not read the volume.
    pub(crate) fn publish(mut self, destination: &Destination) -> io::Result<Record> {
        let top = self.listing.entries().next().ok_or(io::ErrorKind::NotFound)?;
        let tree = self.tree.map_or_else(|| self.assemble(), Ok)?;
        self.writer.notes.listing = self.listing.digest();
        let record = Record { bytes: self.listing.bytes, ..Record::default() };
        self.writer.publish(tree, &path_of(&top.entry), record, destination)
    }

    fn volume(&mut self) -> io::Result<&mut Volume> {
        self.volume.as_mut().ok_or_else(sealed)
    }

    fn assemble(&mut self) -> io::Result<TreeId> {
        self.confirm_parts()?;
        let tree = self.writer.assemble(&self.listing, &self.parts)?;
        if !self.writer.confirm(tree)? {
            // One of its trees was already stored, but damaged. The index no longer names it.
            self.writer.assemble(&self.listing, &self.parts)?;
            self.writer.require_complete(tree)?;
        }
        Ok(tree)
    }

    fn confirm_parts(&mut self) -> io::Result<()> {
        self.parts.iter().try_for_each(|part| self.writer.require_complete(*part))
    }

    fn store_all(&mut self) -> io::Result<()> {
        let mut pass = self.writer.store(&self.listing, &self.parts, self.volume.as_ref())?;
        if !self.writer.confirm(pass.tree)? {
            // The archiver does not store a tree again that its parent names, even if it is lost.
            pass = self.writer.store(&self.listing, &[], self.volume.as_ref())?;
            self.writer.require_complete(pass.tree)?;
        }
        self.parts = vec![pass.tree];
        self.tree = pass.omitted.is_empty().then_some(pass.tree);
        self.note_stored(&self.listing.clone(), &pass.omitted);
        Ok(())
    }

    fn store_changes(&mut self) -> io::Result<Pass> {
        let listing = self.volume()?.list()?;
        if self.tree.is_some() && listing.digest() == self.listing.digest() {
            self.listing = listing;
            return Ok(Pass::default());
        }
        self.listing = listing;
        self.store_new_files()
    }

    fn store_new_files(&mut self) -> io::Result<Pass> {
        self.tree = None;
        let changed = self.listing.filter(|listed| {
            listed.entry.size > 0 && self.stored.binary_search(&listed.fingerprint).is_err()
        })?;
        if changed.files == 0 {
            return Ok(Pass::default());
        }
        let pass = self.writer.store(&changed, &[], self.volume.as_ref())?;
        self.parts.insert(0, pass.tree);
        self.note_stored(&changed, &pass.omitted);
        Ok(pass)
    }

    fn note_stored(&mut self, listing: &Listing, omitted: &BTreeSet<u64>) {
        let fingerprints = listing.entries().map(|listed| listed.fingerprint);
        self.stored.extend(fingerprints.filter(|fingerprint| !omitted.contains(fingerprint)));
        self.stored.sort();
    }

    /// Earlier backups of a volume that has grown need their files cut as they were then.
    fn repair_small_chunks(&mut self, damage: &Survey) -> io::Result<()> {
        if self.writer.notes.chunks == Chunks::Large && !damage.finely_cut.is_empty() {
            let files = self
                .listing
                .filter(|listed| damage.finely_cut.contains(&path_of(&listed.entry)))?;
            self.writer.notes.chunks = Chunks::Small;
            self.writer.store(&files, &[], self.volume.as_ref())?;
            self.writer.notes.chunks = Chunks::Large;
        }
        Ok(())
    }
}

/// Stores the output of a command.
pub(crate) fn save_dump(
    store: Store,
    keys: &Keys,
    destination: &Destination,
    content: Box<dyn Read + Send>,
) -> io::Result<Record> {
    let mut writer = Writer::lock(store, keys)?;
    writer.assess_if_needed()?;
    writer.notes.chunks = Chunks::Variable;
    // Without the time of the backup, an equal dump has an equal tree.
    let time = Some(Timestamp::UNIX_EPOCH);
    let metadata = Metadata { mode: Some(0o600), mtime: time, atime: time, ..Metadata::default() };
    let node = Node::new_node(DUMP.as_ref(), NodeType::File, metadata);
    let repository = writer.repository.clone();
    let pass =
        archiver::store_dump(&repository, &repository.index(Chunks::Variable)?, node, content)?;
    writer.require_complete(pass.tree)?;
    let mut tree = repository.checked(writer.index()?.get_tree(&pass.tree))?;
    tree.nodes.iter_mut().for_each(|node| node.meta.size = pass.bytes);
    let mut json = serde_json::to_vec(&tree)?;
    json.push(b'\n');
    let id = TreeId::from(hash(&json));
    if writer.index()?.get_index_entry(&id).is_err() {
        let mut packs = PackWriter::new(&repository);
        packs.add(BlobType::Tree, &json)?;
        packs.finish()?;
        writer.index = None;
    }
    writer.require_complete(id)?;
    let record = Record { is_dump: true, bytes: pass.bytes, ..Record::default() };
    writer.publish(id, Path::new(DUMP), record, destination)
}

impl Writer {
    fn lock(store: Store, keys: &Keys) -> io::Result<Self> {
        let repository = Repository::lock(store, keys, Purpose::Backup)?;
        let health = Health::load(&repository)?;
        Ok(Self {
            files: repository.files()?,
            repository,
            health,
            confirmed: Survey::default(),
            notes: Notes::default(),
            index: None,
        })
    }

    /// Finds lost files, and takes over the packs of an interrupted backup.
    fn assess_if_needed(&mut self) -> io::Result<Survey> {
        if self.health.count_files(&self.files)? || self.health.needs_repair {
            return self.health.assess(&self.repository, &BTreeSet::new());
        }
        Ok(Survey::default())
    }

    /// Takes the notes of the last backup of files, and returns its tree if it can be a parent.
    fn last_tree(&mut self, damage: &Survey) -> io::Result<Option<TreeId>> {
        for record in self.repository.records()?.iter().rev().filter(|record| !record.is_dump) {
            let snapshot = self.repository.snapshot(&record.snapshot);
            let Some(snapshot) = self.repository.store.readable(snapshot)? else { continue };
            self.notes =
                serde_json::from_str(&snapshot.description.unwrap_or_default()).unwrap_or_default();
            let is_damaged = self.health.damaged.contains(&record.snapshot);
            self.health.needs_repair |= is_damaged;
            return Ok((!(is_damaged && damage.is_partial)).then_some(snapshot.tree));
        }
        Ok(None)
    }

    fn index(&mut self) -> io::Result<Arc<Indexed>> {
        let load = || self.repository.index(self.notes.chunks).map(Arc::new);
        let index = self.index.take().map_or_else(load, Ok)?;
        Ok(Arc::clone(self.index.insert(index)))
    }

    fn store(
        &mut self,
        listing: &Listing,
        parents: &[TreeId],
        volume: Option<&Volume>,
    ) -> io::Result<Pass> {
        let index = self.index()?;
        // The loaded index does not learn of new packs.
        self.index = None;
        let root = Arc::clone(&volume.ok_or_else(sealed)?.root);
        archiver::store_files(&self.repository, &index, listing, parents, root)
    }

    fn find_stored(&mut self, listing: &Listing, tree: TreeId) -> io::Result<Vec<u64>> {
        let index = self.index()?;
        Assembly::new(&self.repository, &index, listing).find_stored(&[tree])
    }

    fn assemble(&mut self, listing: &Listing, parts: &[TreeId]) -> io::Result<TreeId> {
        let index = self.index()?;
        self.index = None;
        Assembly::new(&self.repository, &index, listing).store(parts)
    }

    /// Whether the stored index has everything that a tree needs. Records the damage if not.
    fn confirm(&mut self, tree: TreeId) -> io::Result<bool> {
        let mut copied = BTreeSet::new();
        loop {
            let index = self.index()?;
            if self.confirmed.visit(&self.repository, &index, tree, Path::new(""))? {
                self.confirmed.needed.clear();
                return Ok(true);
            }
            drop(index);
            self.index = None;
            let found = std::mem::take(&mut self.confirmed);
            let has_lost_copy = found.twins.keys().any(|id| !copied.insert(*id));
            if found.twins.is_empty() || has_lost_copy || !found.suspect.is_empty() {
                self.health.assess(&self.repository, &found.suspect)?;
                return self.health.save(&self.repository).map(|()| false);
            }
            // The archiver skips a tree if it has just stored a file with the same content, and
            // the reverse.
            let mut packs = PackWriter::new(&self.repository);
            for twin in found.twins.values() {
                packs.add(twin.kind, &twin.content)?;
            }
            packs.finish()?;
        }
    }

    fn require_complete(&mut self, tree: TreeId) -> io::Result<()> {
        match self.confirm(tree)? {
            true => Ok(()),
            false => Err(io::Error::other(
                "the target does not return what was written to it: check its disk",
            )),
        }
    }

    fn publish(
        mut self,
        tree: TreeId,
        top: &Path,
        mut record: Record,
        destination: &Destination,
    ) -> io::Result<Record> {
        self.index = None;
        let mut files = self.repository.files()?;
        let has_lost_file = self.files.iter().any(|(id, bytes)| files.get(id) != Some(bytes));
        if self.health.needs_repair || has_lost_file {
            self.health.assess(&self.repository, &BTreeSet::new())?;
            // That drops the packs that it cannot read, and does not know that this tree needs them.
            self.confirmed = Survey::default();
            self.require_complete(tree)?;
            self.health.needs_repair = false;
            files = self.repository.files()?;
        }
        let repository = &self.repository;
        self.health.count_files(&files)?;
        self.health.write(repository)?;
        let time = Timestamp::from_millisecond(destination.taken_at_millis.cast_signed());
        let mut snapshot = SnapshotFile {
            time: time.map_err(io::Error::other)?.to_zoned(TimeZone::UTC),
            program_version: "bramble".to_owned(),
            hostname: "bramble".to_owned(),
            tree,
            description: Some(serde_json::to_string(&self.notes)?),
            ..SnapshotFile::default()
        };
        snapshot.paths.add(format!("/{}", top.components().as_path().display()));
        let file = repository.cipher.encrypt_json(&snapshot)?;
        record.snapshot = hash(&file).to_hex().to_string();
        record.taken_at = destination.taken_at_millis / 1_000;
        let call = Call::Publish { record, retention: destination.retention.clone() };
        decode(&repository.store.upload(call, vec![file.into()])?)
    }
}

fn sealed() -> io::Error {
    io::Error::other("the backup is already sealed")
}
