//! Answers the calls of an engine from the directory of a target.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    ops::Range,
    os::unix::{fs::FileExt, net::UnixStream},
    path::Path,
};

use bramble_durable::if_exists;
use rustix::fs::{Advice, OFlags, fadvise};

use crate::{
    directory::Directory,
    frames::{self, Failure, encode},
    lock::Lock,
    protocol::{Call, Purpose, Request, TIMEOUT},
    records::{Catalog, PENDING, RECORDS, Record, SUFFIX},
};

/// The directories that restic expects.
const LAYOUT: [&str; 5] = ["data", "index", "keys", "locks", "snapshots"];

/// The rules of a target that go beyond one repository.
pub trait Host {
    /// Whether backups may add to the disk of a file.
    fn has_space(&self, disk: &File) -> bool;
    /// The sequence number for the next backup in a repository, which has this Unix time.
    fn next_sequence(&self, repository: &str, taken_at: u64) -> io::Result<u64>;
    /// Applies a retention rule after a backup.
    fn expire(&self, repository: &str, retention: &str) -> io::Result<()>;
}

struct Session<'a> {
    target: Directory,
    host: &'a dyn Host,
    locks: BTreeMap<String, Lock>,
    /// Consecutive reads are mostly from one pack, and opening a file on a share is slow.
    last_pack: Option<OpenPack>,
}

struct OpenPack {
    path: String,
    file: File,
}

/// Serves one engine until it disconnects or falls silent.
pub fn serve(target: &Path, host: &dyn Host, socket: &UnixStream) -> io::Result<()> {
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    let target = Directory::open(target)?;
    let mut session = Session { target, host, locks: BTreeMap::new(), last_pack: None };
    loop {
        let request: Request = match frames::receive(socket) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            request => request?,
        };
        let mut data = socket.take(request.data_bytes);
        let result = session.answer(&request.repository, request.call, &mut data);
        io::copy(&mut data, &mut io::sink())?;
        let result = result.map_err(Failure::from);
        frames::send(socket, &result.as_ref().map(|_| ()))?;
        if let Ok(bytes) = result {
            frames::send_bytes(socket, &bytes)?;
        }
    }
}

impl Session<'_> {
    fn answer(
        &mut self,
        repository: &str,
        call: Call,
        data: &mut io::Take<&UnixStream>,
    ) -> io::Result<Vec<u8>> {
        let is_valid = repository.ends_with(SUFFIX) && !repository.contains('/');
        if !matches!(call, Call::Read { range: Some(_), .. }) {
            self.last_pack = None;
        }
        match call {
            Call::Renew => self.locks.values().for_each(Lock::renew),
            _ if !is_valid => return Err(io::Error::other("invalid name of a repository")),
            Call::Lock(purpose) => self.lock(repository, purpose)?,
            Call::List(path) => return encode(&self.target.child(repository)?.sizes(&path)?),
            Call::Read { path, range: Some(range) } => {
                return self.read_range(repository, &path, range);
            }
            Call::Read { path, range: None } => return self.read(repository, &path),
            Call::Write(path) => {
                let lock = self.writer(repository)?;
                let adds_data = lock.purpose == Purpose::Backup && path.starts_with("data/");
                if adds_data && !self.host.has_space(self.target.descriptor()) {
                    return Err(io::Error::new(
                        io::ErrorKind::StorageFull,
                        "the disk is almost full",
                    ));
                }
                lock.write(&path, data)?;
            }
            Call::Remove(path) => self.writer(repository)?.remove(&path)?,
            Call::Records => return encode(&Catalog(self.target.child(repository)?).records()?),
            Call::Publish { mut record, retention } => {
                record.sequence = self.host.next_sequence(repository, record.taken_at)?;
                self.publish(repository, &record, data)?;
                self.host.expire(repository, &retention)?;
                return encode(&record);
            }
        }
        Ok(Vec::new())
    }

    fn lock(&mut self, repository: &str, purpose: Purpose) -> io::Result<()> {
        self.locks.remove(repository);
        if purpose == Purpose::Backup {
            for name in LAYOUT {
                self.target.create(&format!("{repository}/{name}"))?;
            }
        }
        let lock = Lock::take(self.target.child(repository)?, purpose)?;
        if purpose != Purpose::Restore {
            let names = self.target.child(repository)?.names(RECORDS)?;
            let pending =
                names.iter().filter_map(|name| Record::parse(name.strip_suffix(PENDING)?));
            for record in pending {
                if !names.contains(&record.to_string()) {
                    lock.remove(&format!("snapshots/{}", record.snapshot))?;
                }
                lock.remove(&format!("{RECORDS}/{record}{PENDING}"))?;
            }
        }
        self.locks.insert(repository.to_owned(), lock);
        Ok(())
    }

    fn writer(&self, repository: &str) -> io::Result<&Lock> {
        let lock = self.locks.get(repository).filter(|lock| lock.purpose != Purpose::Restore);
        lock.ok_or_else(|| io::Error::other("the repository is not locked for writing"))
    }

    fn publish(
        &self,
        repository: &str,
        record: &Record,
        snapshot: &mut io::Take<&UnixStream>,
    ) -> io::Result<()> {
        Record::parse(&record.to_string())
            .ok_or_else(|| io::Error::other("invalid snapshot ID"))?;
        let lock = self.writer(repository)?;
        let records = self.target.child(repository)?.create(RECORDS)?;
        let pending = records.entry(&format!("{record}{PENDING}"));
        // If a power cut loses this marker, the snapshot merely keeps its space.
        File::create_new(&pending)?;
        let mut bytes = frames::buffer(snapshot.limit())?;
        snapshot.read_exact(&mut bytes)?;
        for path in [format!("snapshots/{}", record.snapshot), format!("{RECORDS}/{record}")] {
            lock.write(&path, &mut bytes.as_slice().take(bytes.len() as u64))?;
        }
        if_exists(fs::remove_file(pending)).map(drop)
    }

    fn read(&self, repository: &str, path: &str) -> io::Result<Vec<u8>> {
        let file = self.target.child(repository)?.file(path, OFlags::RDONLY)?;
        if path.starts_with("data/") {
            // Whole packs are read to verify the disk, which a cached copy would not do.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
        read_at(&file, 0..file.metadata()?.len())
    }

    fn read_range(
        &mut self,
        repository: &str,
        path: &str,
        range: Range<u64>,
    ) -> io::Result<Vec<u8>> {
        let pack = match self.last_pack.take() {
            Some(pack) if pack.path == path => pack,
            _ => {
                let file = self.target.child(repository)?.file(path, OFlags::RDONLY)?;
                OpenPack { path: path.to_owned(), file }
            }
        };
        read_at(&self.last_pack.insert(pack).file, range)
    }
}

fn read_at(file: &File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = frames::buffer(range.end.saturating_sub(range.start))?;
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes)
}
