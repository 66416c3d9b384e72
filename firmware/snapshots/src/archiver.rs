//! One pass of rustic_core's archiver, over a listing or a dump.
//!
//! The archiver leaves out a file that it cannot read, and still succeeds. So the readers record
//! their own errors, and each pass counts the files that were stored.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::File,
    io::{self, Read},
    iter,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use rustic_core::{
    BackupOptions, ParentOptions, ReadSource, ReadSourceEntry, RusticResult, TreeId,
    repofile::{Node, SnapshotFile},
};
use rustix::{fs::OFlags, io::Errno};

use crate::{
    backend::to_rustic,
    directory::Directory,
    listing::{Listed, Listing},
    nodes::{DUMP, node_of, path_of, shown},
    progress,
    repository::{Indexed, Repository},
};

type Content = Box<dyn Read + Send>;
type Entries = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Content>>> + Send>;

/// The result of a pass.
#[derive(Debug, Default)]
pub(crate) struct Pass {
    pub(crate) tree: TreeId,
    pub(crate) bytes: u64,
    /// The fingerprints of the files that were removed, replaced or truncated since the listing.
    pub(crate) omitted: BTreeSet<u64>,
    /// One of them that was not simply removed from its directory.
    pub(crate) unsteady: Option<String>,
    failure: Option<String>,
}

#[derive(Clone, Default)]
struct Findings(Arc<Mutex<Pass>>);

struct Source(Mutex<Option<Entries>>);

/// Reads exactly the listed size of a file, which it opens at the first read.
struct FileReader {
    root: Arc<Directory>,
    listed: Listed,
    file: Option<io::Take<File>>,
    findings: Findings,
}

struct DumpReader {
    content: Content,
    findings: Findings,
}

/// Stores a listing. Files that no parent has unchanged are read from `root`.
pub(crate) fn store_files(
    repository: &Repository,
    index: &Indexed,
    listing: &Listing,
    parents: &[TreeId],
    root: Arc<Directory>,
) -> io::Result<Pass> {
    let findings = Findings::default();
    let shared = findings.clone();
    let connection = Arc::clone(&repository.store.connection);
    let entries = listing.entries().map_while(move |listed| {
        if shared.lock().failure.is_some() || connection.check().is_err() {
            return None;
        }
        let path = path_of(&listed.entry);
        let node = node_of(&listed.entry, path.file_name().unwrap_or_default());
        let node = node
            .inspect_err(|error| shared.fail(format!("cannot store {}: {error}", shown(&path))));
        let reader: Content = Box::new(FileReader {
            root: Arc::clone(&root),
            listed,
            file: None,
            findings: shared.clone(),
        });
        Some(node.map(|node| ReadSourceEntry { path, node, open: Some(reader) }).map_err(to_rustic))
    });
    findings.archive(repository, index, Box::new(entries), parents, listing.files)
}

/// Stores a stream as the only file of a tree. The node keeps the size that it is given.
pub(crate) fn store_dump(
    repository: &Repository,
    index: &Indexed,
    node: Node,
    content: Content,
) -> io::Result<Pass> {
    let findings = Findings::default();
    let reader: Content = Box::new(DumpReader { content, findings: findings.clone() });
    let entry = ReadSourceEntry { path: DUMP.into(), node, open: Some(reader) };
    findings.archive(repository, index, Box::new(iter::once(Ok(entry))), &[], 1)
}

impl Findings {
    fn lock(&self) -> MutexGuard<'_, Pass> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fail(&self, message: String) {
        self.lock().failure.get_or_insert(message);
    }

    fn archive(
        &self,
        repository: &Repository,
        index: &Indexed,
        entries: Entries,
        parents: &[TreeId],
        files: u64,
    ) -> io::Result<Pass> {
        let parents = Vec::from_iter(parents.iter().map(|tree| tree.to_hex().to_string()));
        // The option is inverted: only with `ignore_inode` are inodes compared.
        let parents =
            ParentOptions::default().force(parents.is_empty()).parents(parents).ignore_inode(true);
        let options = BackupOptions::default().no_scan(true).parent_opts(parents);
        let source = Source(Mutex::new(Some(entries)));
        let snapshot =
            index.archive(&options, &source, SnapshotFile::default(), &[PathBuf::from("/")]);
        let snapshot = repository.checked(snapshot)?;
        let pass = std::mem::take(&mut *self.lock());
        if let Some(failure) = pass.failure {
            return Err(io::Error::other(failure));
        }
        let summary = snapshot.summary.unwrap_or_default();
        let stored = summary.total_files_processed;
        if stored + pass.omitted.len() as u64 != files {
            return Err(io::Error::other(format!("only {stored} of {files} files were stored")));
        }
        Ok(Pass { tree: snapshot.tree, bytes: summary.total_bytes_processed, ..pass })
    }
}

impl ReadSource for Source {
    type Open = Content;
    type Iter = Entries;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Entries {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        entries.expect("the archiver reads its source once")
    }
}

impl FileReader {
    fn open(&self) -> io::Result<io::Take<File>> {
        let entry = &self.listed.entry;
        let root = &self.root;
        let name = OsStr::from_bytes(&entry.name);
        // A new access time would cost a write for each file.
        let file = root.file(name, OFlags::NOATIME).or_else(|_| root.file(name, OFlags::RDONLY))?;
        let found = file.metadata()?;
        // FAT and some shares make up a new inode number whenever they have forgotten a file.
        let is_same = found.ino() == entry.inode
            || (found.len() == entry.size
                && found.ctime() == entry.changed.seconds
                && found.ctime_nsec() == i64::from(entry.changed.nanoseconds));
        if found.is_file() && is_same {
            Ok(file.take(entry.size))
        } else {
            Err(io::ErrorKind::UnexpectedEof.into())
        }
    }

    fn has_parent(&self) -> bool {
        let parent = Path::new(OsStr::from_bytes(&self.listed.entry.name)).parent();
        parent.is_some_and(|parent| self.root.file(parent, OFlags::DIRECTORY).is_ok())
    }

    fn read_listed(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.listed.entry.size == 0 || buffer.is_empty() {
            return Ok(0);
        }
        let file = self.file.take().map_or_else(|| self.open(), Ok)?;
        let file = self.file.insert(file);
        match file.read(buffer)? {
            0 if file.limit() > 0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => Ok(count),
        }
    }
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        progress::advance();
        self.read_listed(buffer).inspect_err(|error| {
            let name = shown(&path_of(&self.listed.entry));
            match Errno::from_io_error(error) {
                Some(Errno::INTR) => return,
                Some(Errno::NOENT) if self.has_parent() => {}
                // Opening a file that Samba holds a lease on fails once, and recalls the lease.
                Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO | Errno::AGAIN) => {
                    self.findings.lock().unsteady = Some(name)
                }
                None if error.kind() == io::ErrorKind::UnexpectedEof => {
                    self.findings.lock().unsteady = Some(name)
                }
                _ => self.findings.fail(format!("cannot read {name}: {error}")),
            }
            self.findings.lock().omitted.insert(self.listed.fingerprint);
        })
    }
}

impl Read for DumpReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        progress::advance();
        self.content
            .read(buffer)
            .inspect_err(|error| self.findings.fail(format!("cannot read the dump: {error}")))
    }
}
