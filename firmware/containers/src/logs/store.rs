//! Saved logs, and the queue of logs to save or forward.
//!
//! A saved log has the segment numbers and bytes of its ring, so the file lengths show what remains
//! to be copied. The queue is in the run directory, where the next daemon finds it.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Seek, SeekFrom},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
    time::Duration,
};

use bramble_cluster::ContainerId;
use bramble_durable::if_exists;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    LINE_BYTES, LogQuery, LogReader,
    driver::Destination,
    position::Position,
    record,
    ring::{numbers, segment},
};
use crate::Layout;

/// The extensions of queue entries.
const ROUTE: &str = "route";
const FAILURE: &str = "failure";
/// The limits on a failed container's saved output. The longest record fits.
const LAST_LINES: usize = 100;
const LAST_BYTES: usize = LINE_BYTES + record::HEADER_BYTES;
/// Logs leave this much of the data disk free.
const RESERVE_BYTES: u64 = 64 << 20;
/// A segment counts as at least this, which bounds the number of files.
const MIN_SEGMENT_BYTES: u64 = 512;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Keeps a write in progress from recreating a log that is being removed.
static WRITING: Mutex<()> = Mutex::new(());

/// A log that is copied as it grows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Route {
    pub(super) log: PathBuf,
    pub(super) destination: Destination,
}

/// The last lines of a failed container, before they are saved.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Failure {
    log: PathBuf,
    /// Failures of one group share a rate limit.
    pub(super) group: String,
    pub(super) at_nanoseconds: u64,
    segment: u64,
    records: Vec<u8>,
}

/// A node's saved logs. Each is identified by the path of its ring. Methods block unless they are
/// async.
#[derive(Debug, Clone)]
pub struct LogStore(Layout);

impl LogStore {
    /// The store of the node with this layout.
    pub fn new(layout: &Layout) -> Self {
        Self(layout.clone())
    }

    /// Prepares a log before its container starts.
    pub fn register(&self, log: &Path, destination: Option<Destination>) -> io::Result<()> {
        // After a reboot the ring must continue after the saved segments.
        let saved = Position::end(&self.0.saved_log(log)).segment;
        if saved > Position::end(log).segment {
            fs::create_dir_all(log)?;
            fs::write(segment(log, saved + 1), "")?;
        }
        let Some(destination) = destination else { return Ok(()) };
        fs::create_dir_all(log)?;
        self.enqueue(log, ROUTE, &Route { log: log.to_owned(), destination })
    }

    /// Queues the last lines of a failed container. `group` identifies its service, or the
    /// container.
    pub fn record_failure(&self, log: &Path, group: String) -> io::Result<()> {
        let number = Position::end(log).segment;
        let is_saved = matches!(self.destination(log), Some(Destination::Disk { .. }))
            || segment(&self.0.saved_log(log), number).exists();
        if number == 0 || is_saved {
            return Ok(());
        }
        let query = LogQuery { tail: Some(LAST_LINES), ..LogQuery::default() };
        let entries = LogReader::open(log, query).map_err(io::Error::other)?.into_tail();
        let Some(at_nanoseconds) = entries.back().map(|it| it.at_nanoseconds) else {
            return Ok(());
        };
        let mut left: usize = entries.iter().map(|it| record::HEADER_BYTES + it.line.len()).sum();
        let mut records = Vec::new();
        for it in entries {
            if left <= LAST_BYTES {
                record::append(&mut records, it.at_nanoseconds, it.stream, &it.line, it.is_partial);
            }
            left -= record::HEADER_BYTES + it.line.len();
        }
        let failure =
            Failure { log: log.to_owned(), group, at_nanoseconds, segment: number, records };
        self.enqueue(log, FAILURE, &failure)
    }

    /// Waits briefly until a log that is about to be removed has been forwarded.
    pub async fn drain(&self, log: &Path) {
        if matches!(self.destination(log), Some(Destination::Syslog(_))) {
            let (end, deadline) = (Position::end(log), tokio::time::Instant::now() + DRAIN_TIMEOUT);
            while Position::forwarded(log) < end && tokio::time::Instant::now() < deadline {
                tokio::time::sleep(DRAIN_INTERVAL).await;
            }
        }
    }

    /// Removes a log's saved segments and queue entries.
    pub fn remove(&self, log: &Path) -> io::Result<()> {
        let mut was_queued = false;
        for kind in [ROUTE, FAILURE] {
            was_queued |= if_exists(fs::remove_file(self.entry(log, kind)))?.is_some();
        }
        let _writing = was_queued.then(lock);
        if_exists(fs::remove_dir_all(self.0.saved_log(log))).map(drop)
    }

    /// Removes the saved logs of tasks that are not in `kept` and have no container.
    pub fn retain_tasks(&self, kept: &BTreeSet<ContainerId>) -> io::Result<()> {
        for entry in if_exists(fs::read_dir(self.0.saved_task_logs()))?.into_iter().flatten() {
            if let Ok(id) = entry?.file_name().to_string_lossy().parse::<ContainerId>()
                && !kept.contains(&id)
                && !self.0.bundle(id).exists()
            {
                self.remove(&self.0.log(id))?;
            }
        }
        Ok(())
    }

    /// Saves what containers wrote after the daemon exited, once they have all stopped. A thread
    /// does the writing, so that a stuck disk cannot prevent the shutdown.
    pub(crate) fn save_at_shutdown(self) {
        let (routes, failures) = (self.routes(), self.failures());
        if routes.is_empty() && failures.is_empty() {
            return;
        }
        let (sender, errors) = mpsc::sync_channel(1);
        let save = move || {
            let copies = routes.iter().map(|Route { log, destination }| match destination {
                Destination::Disk { bytes } => self.copy(log, *bytes).and_then(|()| self.sync(log)),
                Destination::Syslog(_) => Ok(()),
            });
            let results = copies.chain(failures.iter().map(|it| self.save_failure(it)));
            drop(sender.send(Vec::from_iter(results.filter_map(Result::err))));
        };
        drop(std::thread::Builder::new().spawn(save));
        let errors = errors.recv_timeout(SHUTDOWN_TIMEOUT);
        for error in errors.unwrap_or_else(|error| vec![io::Error::other(error)]) {
            tracing::warn!(%error, "failed to save container logs at shutdown");
        }
    }

    /// Appends a ring's new records to its saved log, and keeps that within `limit` bytes.
    pub(super) fn copy(&self, log: &Path, limit: u64) -> io::Result<()> {
        let _writing = lock();
        if !self.entry(log, ROUTE).exists() {
            return Ok(());
        }
        let saved = self.0.saved_log(log);
        let mut last = Position::end(&saved).segment;
        for number in if_exists(numbers(log))?.unwrap_or_default() {
            if number < last {
                continue;
            }
            let Some(mut source) = if_exists(File::open(segment(log, number)))? else { continue };
            let path = segment(&saved, number);
            let copied = if_exists(fs::metadata(&path))?.map_or(0, |it| it.len());
            if source.metadata()?.len() <= copied {
                continue;
            }
            self.prepare(&saved)?;
            source.seek(SeekFrom::Start(copied))?;
            io::copy(&mut source, &mut File::options().create(true).append(true).open(path)?)?;
            if number > last {
                prune(&saved, limit)?;
                last = number;
            }
        }
        Ok(())
    }

    /// Flushes the saved segments that can have changed, which are those still in the ring.
    pub(super) fn sync(&self, log: &Path) -> io::Result<()> {
        let saved = self.0.saved_log(log);
        for number in if_exists(numbers(log))?.unwrap_or_default() {
            if_exists(File::open(segment(&saved, number)).and_then(|file| file.sync_data()))?;
        }
        if_exists(bramble_durable::sync_directory(&saved)).map(drop)
    }

    /// Saves a failure in place of the container's previous one.
    pub(super) fn save_failure(&self, failure: &Failure) -> io::Result<()> {
        let _writing = lock();
        let (entry, saved) = (self.entry(&failure.log, FAILURE), self.0.saved_log(&failure.log));
        if entry.exists() && failure.log.exists() {
            self.prepare(&saved)?;
            bramble_durable::write(&segment(&saved, failure.segment), &failure.records)?;
            prune(&saved, 0)?;
        }
        // The container may have failed again in the meantime.
        if load::<Failure>(&entry).is_some_and(|it| it.segment == failure.segment) {
            if_exists(fs::remove_file(entry))?;
        }
        Ok(())
    }

    /// The queued routes. Drops those whose ring is gone.
    pub(super) fn routes(&self) -> Vec<Route> {
        let mut routes: Vec<Route> = self.list(ROUTE);
        for route in routes.extract_if(.., |it| !it.log.exists()) {
            drop(fs::remove_file(self.entry(&route.log, ROUTE)));
        }
        routes
    }

    pub(super) fn failures(&self) -> Vec<Failure> {
        self.list(FAILURE)
    }

    /// Creates the queue's directory if necessary.
    pub(super) fn queue(&self) -> io::Result<PathBuf> {
        create_private(&self.0.log_queue()).map(|()| self.0.log_queue())
    }

    fn prepare(&self, saved: &Path) -> io::Result<()> {
        let disk = rustix::fs::statvfs(self.0.data_dir())?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < RESERVE_BYTES {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the data disk is almost full"));
        }
        if !saved.exists() {
            create_private(saved)?;
            saved.ancestors().skip(1).take(3).try_for_each(bramble_durable::sync_directory)?;
        }
        Ok(())
    }

    fn destination(&self, log: &Path) -> Option<Destination> {
        load::<Route>(&self.entry(log, ROUTE)).map(|route| route.destination)
    }

    fn entry(&self, log: &Path, kind: &str) -> PathBuf {
        let name = log.parent().and_then(Path::file_name).unwrap_or_default();
        self.0.log_queue().join(name).with_extension(kind)
    }

    fn enqueue(&self, log: &Path, kind: &str, entry: &impl Serialize) -> io::Result<()> {
        self.queue()?;
        let bytes = postcard::to_vec(entry).map_err(io::Error::other)?;
        bramble_durable::write_unsynced(&self.entry(log, kind), &bytes)
    }

    fn list<T: DeserializeOwned>(&self, kind: &str) -> Vec<T> {
        let entries = fs::read_dir(self.0.log_queue()).into_iter().flatten().flatten();
        let paths = entries.map(|entry| entry.path());
        paths
            .filter(|path| path.extension().is_some_and(|it| it == kind))
            .filter_map(|path| load(&path))
            .collect()
    }
}

fn lock() -> MutexGuard<'static, ()> {
    WRITING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn load<T: DeserializeOwned>(path: &Path) -> Option<T> {
    postcard::from_bytes(&fs::read(path).ok()?).ok()
}

fn create_private(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Removes the oldest segments beyond `limit` bytes, but never the newest.
fn prune(saved: &Path, limit: u64) -> io::Result<()> {
    let mut total = 0;
    for (age, number) in numbers(saved)?.into_iter().rev().enumerate() {
        total += fs::metadata(segment(saved, number))?.len().max(MIN_SEGMENT_BYTES);
        if age > 0 && total > limit {
            fs::remove_file(segment(saved, number))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
