//! A directory of backup files, which several nodes and volumes may share. All methods block.

mod descriptions;
mod expiry;
mod handover;
mod snapshots;
mod space;
mod stacks;

use std::{
    any::Any,
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
    sync::Mutex,
    time::Duration,
};

use bramble_cluster::{BackupName, BackupTarget, Retention};
use bramble_containers::TemporaryMount;
use bramble_planner::backup::next_sequence;
use rustix::{
    fs::{CWD, Mode, OFlags, RenameFlags, openat, renameat_with},
    io::Errno,
};

pub(super) use self::snapshots::RepositoryName;
use self::snapshots::Scan;
pub use self::{
    descriptions::DescribedBackups,
    handover::Contents,
    stacks::{Inventory, MANIFEST_BYTES, StackFile},
};
use super::spool::copy_within_reserve;
use crate::deletion::{Reason, delete_file};
use crate::free_space::OlderImages;

const TEMPORARY_SUFFIX: &str = ".unfinished";
/// Another volume's temporary file counts as abandoned after this long without a write.
const STALE_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// A request to store a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deposit {
    /// Where to store it.
    pub target: BackupTarget,
    /// Its name. The repository assigns the sequence number.
    pub name: BackupName,
    /// Which backups of the volume to keep.
    pub keep: Retention,
}

/// A file in a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBackup {
    /// Its name.
    pub name: BackupName,
    /// Its size.
    pub bytes: u64,
}

#[derive(Debug)]
pub(super) struct Repository {
    /// Declared first, because it must be closed before the volume is unmounted.
    directory: OwnedFd,
    _volume: Option<TemporaryMount>,
    guards: Vec<Box<dyn Any + Send + Sync>>,
    pub(super) images: OlderImages,
}

/// A stored backup, open for reading. It keeps its volume mounted.
#[derive(Debug)]
pub(super) struct OpenBackup {
    file: File,
    _repository: Repository,
}

impl Repository {
    pub(super) fn new(directory: OwnedFd, volume: Option<TemporaryMount>) -> Self {
        Self { directory, _volume: volume, guards: Vec::new(), images: OlderImages::default() }
    }

    /// Keeps a value until the directory is closed and its volume released.
    pub(super) fn holding(mut self, guard: impl Any + Send + Sync) -> Self {
        self.guards.push(Box::new(guard));
        self
    }

    pub(super) fn list(&self) -> io::Result<Vec<StoredBackup>> {
        self.list_with(&self.scan()?)
    }

    fn list_with(&self, scan: &Scan) -> io::Result<Vec<StoredBackup>> {
        let stored = self.sizes(scan)?.into_iter().filter_map(|(file, bytes)| {
            Some(StoredBackup { name: BackupName::parse(&file)?, bytes })
        });
        Ok(stored.collect())
    }

    /// The size of each snapshot in `scan`, and of each file that belongs to a backup.
    fn sizes(&self, scan: &Scan) -> io::Result<BTreeMap<String, u64>> {
        let mut sizes = BTreeMap::new();
        for entry in fs::read_dir(self.path(""))? {
            let entry = entry?;
            let name = entry.file_name().into_string().unwrap_or_default();
            if BackupName::parse(&name).is_none() && StackFile::parse(&name).is_none() {
                continue;
            }
            match entry.metadata() {
                Ok(file) if file.is_file() => sizes.extend([(name, file.len())]),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        sizes.extend(scan.sizes());
        Ok(sizes)
    }

    /// Creates an empty file.
    pub(super) fn mark(&self, marker: &str) -> io::Result<()> {
        File::create_new(self.path(marker))?.sync_all()?;
        bramble_durable::sync_directory(&self.path(""))
    }

    pub(super) fn has_any<'a>(
        &self,
        mut files: impl Iterator<Item = &'a String>,
    ) -> io::Result<bool> {
        files.try_fold(false, |is_found, file| Ok(is_found || self.path(file).try_exists()?))
    }

    pub(super) fn open(self, name: &str) -> io::Result<OpenBackup> {
        Ok(OpenBackup { file: self.open_file(name)?, _repository: self })
    }

    fn open_file(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(openat(&self.directory, name, flags, Mode::empty())?.into())
    }

    fn temporary_name(name: &str) -> io::Result<String> {
        let random = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))?;
        Ok(format!(".{name}~{random:x}{TEMPORARY_SUFFIX}"))
    }

    /// Writes a backup under a name that is not taken, and then applies the volume's retention.
    pub(super) fn store(
        &self,
        name: BackupName,
        keep: Retention,
        data: impl Read,
    ) -> io::Result<StoredBackup> {
        self.remove_stale(&name);
        let temporary = self.path(&Self::temporary_name(&name.to_string())?);
        let file = File::create_new(&temporary)?;
        let stored = copy_within_reserve(data, &file, &self.images).and_then(|bytes| {
            if bytes == 0 {
                return Err(io::Error::other("the backup is empty"));
            }
            file.sync_all()?;
            drop(file);
            Ok(StoredBackup { name: self.publish(&temporary, name)?, bytes })
        });
        let stored = stored.inspect_err(|_| drop(delete_file(&temporary, Reason::Scratch)))?;
        if let Some(volume) = stored.name.volume {
            self.expire_volume(volume, keep)?;
        }
        Ok(stored)
    }

    fn publish(&self, temporary: &Path, mut name: BackupName) -> io::Result<BackupName> {
        if let Some(volume) = name.volume {
            name.sequence = next_sequence(&self.names(&self.scan_series(volume)?)?, volume);
            self.end_thinning(volume)?;
        }
        while !rename_unless_taken(temporary, &self.path(&name.to_string()))? {
            // Nodes of the previous release give the copies of a volume the same file name.
            name.taken_at = name.taken_at + Duration::from_secs(60);
            if BackupName::parse(&name.to_string()).is_none_or(|it| it.taken_at != name.taken_at) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
        }
        bramble_durable::sync_directory(&self.path(""))?;
        Ok(name)
    }

    /// Removes what crashes left behind. A volume runs one backup at a time, so its own temporary
    /// files are always stale.
    fn remove_stale(&self, current: &BackupName) {
        for entry in fs::read_dir(self.path("")).into_iter().flatten().flatten() {
            let file = entry.file_name();
            let volume = file.to_str().and_then(|file| {
                let inner = file.strip_prefix('.')?.strip_suffix(TEMPORARY_SUFFIX)?;
                let name = inner.split('~').next()?;
                let volume = BackupName::parse(name).map(|name| name.volume);
                volume.or_else(|| StackFile::parse(name).map(|_| None))
            });
            let Some(volume) = volume else { continue };
            let age = entry.metadata().ok().and_then(|it| it.modified().ok()?.elapsed().ok());
            if (volume.is_some() && volume == current.volume) || age > Some(STALE_AFTER) {
                // The next backup tries again.
                let _ = delete_file(&entry.path(), Reason::Scratch);
            }
        }
    }

    fn names(&self, scan: &Scan) -> io::Result<Vec<BackupName>> {
        Ok(self.list_with(scan)?.into_iter().map(|stored| stored.name).collect())
    }

    /// Goes through the descriptor, so that no symbolic link in a volume can redirect it.
    fn path(&self, file: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{file}", self.directory.as_raw_fd()).into()
    }
}

impl Read for OpenBackup {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

fn rename_unless_taken(from: &Path, to: &Path) -> io::Result<bool> {
    static RENAMING: Mutex<()> = Mutex::new(());
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Ok(()) => Ok(true),
        Err(Errno::EXIST) => Ok(false),
        // NFS lacks the flag. Other nodes use other volume IDs, so a local lock is enough.
        Err(Errno::INVAL | Errno::OPNOTSUPP) => {
            let _renaming = RENAMING.lock();
            if to.try_exists()? { Ok(false) } else { fs::rename(from, to).map(|()| true) }
        }
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use bramble_cluster::VolumeId;

    use super::{super::spool::spool, *};

    fn name(volume: Option<u128>) -> BackupName {
        let legacy = BackupName::parse("db-20261222T0300Z.tar.gz").unwrap();
        BackupName { volume: volume.map(VolumeId::from_random), ..legacy }
    }

    fn contents(directory: &Path) -> Vec<String> {
        let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let mut contents: Vec<_> = files.map(|file| fs::read_to_string(file).unwrap()).collect();
        contents.sort();
        contents
    }

    #[test]
    fn backups_with_one_name_and_time_neither_replace_nor_expire_each_other() {
        let directory = tempfile::tempdir().unwrap();
        let repository = Repository::new(File::open(&directory).unwrap().into(), None);
        let volumes = [None, None, None, Some(1), Some(2), Some(2), Some(2)];
        for (number, volume) in volumes.into_iter().enumerate() {
            repository
                .store(name(volume), Retention::Last(2), number.to_string().as_bytes())
                .unwrap();
        }
        assert_eq!(contents(directory.path()), ["0", "1", "2", "3", "5", "6"]);
    }

    #[test]
    fn a_backup_outlives_much_smaller_ones_until_the_data_has_grown_again() {
        let directory = tempfile::tempdir().unwrap();
        let repository = Repository::new(File::open(&directory).unwrap().into(), None);
        let store = |bytes: u64| {
            repository
                .store(name(Some(1)), Retention::Last(1), io::repeat(b'x').take(bytes))
                .unwrap();
            Vec::from_iter(contents(directory.path()).iter().map(String::len))
        };
        assert_eq!(store(9_000), [9_000]);
        assert_eq!(store(8_000), [8_000]);
        assert_eq!(store(147), [147, 8_000]);
        assert_eq!(store(20), [20, 8_000]);
        assert_eq!(store(4_000), [4_000]);
    }

    #[test]
    fn a_failed_backup_deletes_only_stale_temporary_files() {
        let directory = tempfile::tempdir().unwrap();
        let repository = Repository::new(File::open(&directory).unwrap().into(), None);
        repository.store(name(Some(1)), Retention::Last(1), &b"good"[..]).unwrap();
        let temporary = |volume| directory.path().join(format!(".{}.unfinished", name(volume)));
        fs::write(temporary(Some(1)), "crashed").unwrap();
        fs::write(temporary(Some(2)), "running").unwrap();
        File::create(temporary(None)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let interrupted = b"half".chain(spool(None).1);
        assert!(repository.store(name(Some(1)), Retention::Last(1), interrupted).is_err());
        assert_eq!(contents(directory.path()), ["good", "running"]);
    }
}
