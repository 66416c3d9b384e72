//! The engine's process. Its standard input is a socket to the daemon, and its standard output a
//! socket to the target.

use std::{
    collections::BTreeMap,
    io::{self, BufWriter, Cursor, Read, Write},
    net::Shutdown,
    os::{fd::AsFd, unix::net::UnixStream},
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use crate::{
    export::export,
    frames::{self, Failure, encode},
    jobs::{Event, Job, STREAM_BYTES},
    keys::Keys,
    progress,
    protocol::{Call, RENEWAL_INTERVAL},
    saving::{Backup, save_dump},
    store::Connection,
    upkeep::check,
};

/// The first argument with which the binary runs [`main`].
pub const ROLE: &str = "snapshots";
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

struct Worker {
    jobs: UnixStream,
    events: Arc<Events>,
    target: Arc<Connection>,
    keys: Keys,
    /// The started backups, by repository.
    backups: BTreeMap<String, Backup>,
}

struct Events(Mutex<UnixStream>);

/// The frames of a dump.
struct Input {
    socket: UnixStream,
    frame: Cursor<Vec<u8>>,
    has_ended: bool,
}

/// Runs jobs until the daemon disconnects.
pub fn main() -> ExitCode {
    // When memory runs out, a backup should end rather than an application or the daemon.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let worked = io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .and_then(|daemon| work(daemon.into(), io::stdout().as_fd().try_clone_to_owned()?.into()));
    worked.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

pub(crate) fn work(daemon: UnixStream, target: UnixStream) -> io::Result<()> {
    let mut worker = Worker {
        keys: frames::receive(&daemon)?,
        events: Arc::new(Events(Mutex::new(daemon.try_clone()?))),
        jobs: daemon,
        target: Connection::new(target)?,
        backups: BTreeMap::new(),
    };
    repeat(&worker.target, RENEWAL_INTERVAL, |target| {
        target.store("").call(Call::Renew).map(drop)
    })?;
    repeat(&worker.events, PROGRESS_INTERVAL, |events| {
        if progress::take() { events.send(&Event::Progress) } else { Ok(()) }
    })?;
    while let Ok(job) = frames::receive(&worker.jobs) {
        let result = worker.run_gently(job).map_err(Failure::from);
        let has_failed = result.is_err();
        if has_failed {
            // A daemon that is sending a dump reads no events until its write fails.
            let _ = worker.jobs.shutdown(Shutdown::Read);
        }
        worker.events.send(&Event::Done(result))?;
        if has_failed {
            break;
        }
    }
    Ok(())
}

/// Calls `action` at intervals, until it fails or `subject` is dropped.
fn repeat<T: Send + Sync + 'static>(
    subject: &Arc<T>,
    interval: Duration,
    action: fn(Arc<T>) -> io::Result<()>,
) -> io::Result<()> {
    let subject = Arc::downgrade(subject);
    let repeating = move || {
        thread::sleep(interval);
        while subject.upgrade().is_some_and(|subject| action(subject).is_ok()) {
            thread::sleep(interval);
        }
    };
    thread::Builder::new().spawn(repeating).map(drop)
}

impl Worker {
    /// Runs a job at a low priority, unless an application may be waiting for it.
    fn run_gently(&mut self, job: Job) -> io::Result<Vec<u8>> {
        if matches!(job, Job::Seal { .. } | Job::Dump(_) | Job::Export { .. }) {
            return self.run(job);
        }
        thread::scope(|scope| {
            let running = thread::Builder::new().spawn_scoped(scope, || {
                bramble_durable::paced::lower_priority();
                self.run(job)
            });
            running?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    fn run(&mut self, job: Job) -> io::Result<Vec<u8>> {
        let not_started = || io::Error::other("the backup was not started");
        match job {
            Job::Start { repository, path } => {
                let backup =
                    Backup::start(self.target.store(&repository), &self.keys, path.as_ref())?;
                let result = encode(&backup.is_unchanged);
                self.backups.insert(repository, backup);
                return result;
            }
            Job::Prepare { catches_up } => {
                for backup in self.backups.values_mut() {
                    if catches_up {
                        backup.catch_up()?;
                    }
                    backup.prepare()?;
                }
            }
            Job::Seal { repository, path } => {
                self.target.defer_writes();
                self.backups.get_mut(&repository).ok_or_else(not_started)?.seal(path.as_ref())?;
            }
            Job::Publish(destination) => {
                let backup =
                    self.backups.remove(&destination.repository).ok_or_else(not_started)?;
                return encode(&backup.publish(&destination)?);
            }
            Job::Dump(destination) => {
                let input = Input {
                    socket: self.jobs.try_clone()?,
                    frame: Cursor::default(),
                    has_ended: false,
                };
                let store = self.target.store(&destination.repository);
                let content = Box::new(zstd::Decoder::new(input)?);
                return encode(&save_dump(store, &self.keys, &destination, content)?);
            }
            Job::Export { job, part } => {
                let output = BufWriter::with_capacity(STREAM_BYTES, &*self.events);
                export(self.target.store(&job.repository), &self.keys, &job, &part, output)?;
            }
            Job::Check(job) => {
                return encode(&check(self.target.store(&job.repository), &self.keys, &job)?);
            }
        }
        Ok(Vec::new())
    }
}

impl Events {
    fn send(&self, event: &Event) -> io::Result<()> {
        frames::send(&*self.0.lock().unwrap_or_else(PoisonError::into_inner), event)
    }
}

impl Write for &Events {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let socket = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        frames::send(&*socket, &Event::Data)?;
        frames::send_bytes(&*socket, bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.has_ended && self.frame.position() == self.frame.get_ref().len() as u64 {
            self.frame = Cursor::new(frames::receive_bytes(&self.socket)?);
            self.has_ended = self.frame.get_ref().is_empty();
        }
        self.frame.read(buffer)
    }
}
