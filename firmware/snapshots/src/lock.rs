//! Fences the writers of a repository, also when several nodes reach it on a share.
//!
//! A lock is a directory. Its holder renames files out of it to store them, and into it to remove
//! them. A new writer deletes the directories of the others, after which the file system itself
//! refuses their changes. Clocks decide only whether upkeep gives way.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
    time::SystemTime,
};

use bramble_durable::{if_exists, paced::PacedWriter};

use crate::{
    directory::Directory,
    protocol::{Purpose, TIMEOUT},
};

const LOCKS: &str = "bramble/locks";
const READER_PREFIX: &str = "reader-";
const WRITER_PREFIX: &str = "writer-";
const BUFFER_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(crate) struct Lock {
    pub(crate) purpose: Purpose,
    repository: Directory,
    locks: Directory,
    name: String,
}

impl Lock {
    pub(crate) fn take(repository: Directory, purpose: Purpose) -> io::Result<Self> {
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let prefix = if purpose == Purpose::Restore { READER_PREFIX } else { WRITER_PREFIX };
        let locks = repository.create(LOCKS)?;
        let lock = Self { purpose, repository, locks, name: format!("{prefix}{random:016x}") };
        // Created before the others are listed, so that at most one of two new writers remains.
        fs::create_dir(lock.locks.entry(&lock.name))?;
        lock.renew();
        if purpose != Purpose::Restore {
            lock.displace_others()?;
        }
        Ok(lock)
    }

    fn displace_others(&self) -> io::Result<()> {
        for name in self.locks.names(".")? {
            let is_writer = name.starts_with(WRITER_PREFIX);
            if name == self.name || !(is_writer || name.starts_with(READER_PREFIX)) {
                continue;
            }
            let path = self.locks.entry(&name);
            let Some(found) = if_exists(path.symlink_metadata())? else { continue };
            let age = found.modified()?.elapsed().unwrap_or_else(|future| future.duration());
            if age < TIMEOUT && self.purpose == Purpose::Upkeep {
                return Err(busy("a backup, restore or verification is using the repository"));
            }
            if is_writer || age >= TIMEOUT {
                revoke(&path)?;
            }
        }
        Ok(())
    }

    /// A failure only means that upkeep may displace the holder.
    pub(crate) fn renew(&self) {
        let _ = self.own().and_then(|own| own.descriptor().set_modified(SystemTime::now()));
    }

    /// Stores all of `data`, or nothing.
    pub(crate) fn write(&self, path: &str, data: &mut io::Take<impl Read>) -> io::Result<()> {
        let own = self.own()?;
        let temporary = own.entry("new");
        if_exists(fs::remove_file(&temporary))?;
        let written = File::create_new(&temporary).and_then(|file| {
            let mut input = io::BufReader::with_capacity(BUFFER_BYTES, &mut *data);
            io::copy(&mut input, &mut PacedWriter::new(&file))?;
            if data.limit() > 0 {
                Err(io::ErrorKind::UnexpectedEof.into())
            } else {
                file.sync_all()
            }
        });
        let stored = written.and_then(|()| {
            let parent = self.repository.create(parent_of(path))?;
            fs::rename(&temporary, parent.entry(name_of(path)))?;
            parent.sync()
        });
        self.renew();
        stored.or_else(|error| self.own().and(Err(error)))
    }

    pub(crate) fn remove(&self, path: &str) -> io::Result<()> {
        let own = self.own()?;
        let parent = self.repository.child(parent_of(path))?;
        if if_exists(fs::rename(parent.entry(name_of(path)), own.entry("old")))?.is_none() {
            return self.own().map(drop);
        }
        if_exists(fs::remove_file(own.entry("old")))?;
        parent.sync()
    }

    fn own(&self) -> io::Result<Directory> {
        let own = if_exists(self.locks.child(&self.name))?;
        own.ok_or_else(|| busy("another backup has taken over the repository"))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // The next writer removes what remains.
        let _ = fs::remove_dir_all(self.locks.entry(&self.name));
    }
}

/// Deletes the lock of another holder.
fn revoke(lock: &Path) -> io::Result<()> {
    // The first attempt fails if the holder starts another file at the same moment.
    let removed = if_exists(fs::remove_dir_all(lock).or_else(|_| fs::remove_dir_all(lock)));
    removed.map(drop).map_err(|error| match error.kind() {
        // NFS and SMB keep a deleted file in its directory until it is closed. The holder is not
        // fenced while that directory exists.
        io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::ResourceBusy => {
            busy("an earlier backup still has a file open in the repository: try again later")
        }
        _ => error,
    })
}

fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(".", |(parent, _)| parent)
}

fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn busy(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, message)
}
