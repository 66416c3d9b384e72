//! The daemon's handle to an engine.

use std::{
    io::{self, Cursor, Read},
    net::Shutdown,
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::CommandExt},
    },
    path::Path,
    process::{Child, Command},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use serde::de::DeserializeOwned;

use crate::{
    frames,
    jobs::{Check, Destination, Event, Export, Job, Part, Report, STREAM_BYTES},
    keys::Keys,
    records::Record,
    worker::ROLE,
};

/// Longer than the engine waits for a target, so that a silent target is reported as such.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(140);

/// A child process that works on the repositories of one target, one job at a time. It ends when a
/// job fails, and when this handle is dropped.
#[derive(Debug)]
pub struct Engine {
    socket: UnixStream,
    process: Mutex<Option<Child>>,
}

/// The bytes of a backup. Reads fail unless it is complete.
#[derive(Debug)]
pub struct Output {
    engine: Engine,
    frame: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl Engine {
    /// Starts an engine. The other end of `target` must be [served](crate::serve).
    pub fn spawn(target: UnixStream, keys: &Keys) -> io::Result<Self> {
        let (socket, far) = UnixStream::pair()?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("bramble").arg(ROLE).stdin(OwnedFd::from(far)).stdout(OwnedFd::from(target));
        // Trees hold times with an offset, and must not differ between nodes. Each of rayon's
        // threads holds a whole index file in memory.
        command.env_clear().env("TZ", "UTC0").env("RAYON_NUM_THREADS", "1");
        Self::attach(socket, Some(command.spawn()?), keys)
    }

    pub(crate) fn attach(
        socket: UnixStream,
        process: Option<Child>,
        keys: &Keys,
    ) -> io::Result<Self> {
        let engine = Self { socket, process: Mutex::new(process) };
        engine.socket.set_read_timeout(Some(SILENCE_TIMEOUT))?;
        frames::send(&engine.socket, keys).map(|()| engine)
    }

    /// Stores a volume that is in use. Returns whether it is as its last backup has it, in which case
    /// it can be published at once.
    pub fn start(&self, repository: &str, path: &Path) -> io::Result<bool> {
        self.run(&Job::Start { repository: repository.to_owned(), path: path.into() })
    }

    /// Gets the started backups ready for a pause. With `catches_up`, it first stores what has
    /// changed since they started.
    pub fn prepare(&self, catches_up: bool) -> io::Result<()> {
        self.run(&Job::Prepare { catches_up })
    }

    /// Fixes the contents of a started backup. The volume's users must be paused.
    pub fn seal(&self, repository: &str, path: &Path) -> io::Result<()> {
        self.run(&Job::Seal { repository: repository.to_owned(), path: path.into() })
    }

    /// Completes and lists a backup that is sealed or unchanged.
    pub fn publish(&self, destination: Destination) -> io::Result<Record> {
        self.run(&Job::Publish(destination))
    }

    /// Stores and lists a dump that is compressed with zstd.
    pub fn save_dump(&self, destination: Destination, mut dump: impl Read) -> io::Result<Record> {
        frames::send(&self.socket, &Job::Dump(destination)).map_err(explain)?;
        let mut buffer = vec![0; STREAM_BYTES];
        loop {
            let count = dump.read(&mut buffer)?;
            // An engine that has failed has left its reason in the socket.
            if frames::send_bytes(&self.socket, &buffer[..count]).is_err() || count == 0 {
                return self.result();
            }
        }
    }

    /// Opens a backup as an archive or a dump, compressed with zstd.
    pub fn export(self, job: Export) -> io::Result<Output> {
        self.export_part(job, Part::default())
    }

    /// [`Self::export`] for a part of an archive. No other file's content is read.
    pub fn export_part(self, job: Export, part: Part) -> io::Result<Output> {
        frames::send(&self.socket, &Job::Export { job, part }).map_err(explain)?;
        let mut output = Output { engine: self, frame: Cursor::default(), has_ended: false };
        output.fill().map(|()| output)
    }

    /// Verifies a repository. It fails with [`io::ErrorKind::ResourceBusy`] while that is in use.
    pub fn check(&self, job: Check) -> io::Result<Report> {
        self.run(&Job::Check(job))
    }

    /// Ends the engine, and fails the job that another thread is waiting for. Does not block.
    pub fn cancel(&self) {
        self.cancel_and_release(());
    }

    /// Like [`Self::cancel`]. It drops `mounts` once the process has closed its files.
    pub fn cancel_and_release(&self, mounts: impl Send + 'static) {
        let _ = self.socket.shutdown(Shutdown::Both);
        if let Some(mut process) =
            self.process.lock().unwrap_or_else(PoisonError::into_inner).take()
        {
            let _ = process.kill();
            // A process that waits for a hung disk does not end at once.
            let _ = std::thread::Builder::new().spawn(move || process.wait().map(|_| drop(mounts)));
        }
    }

    fn run<T: DeserializeOwned>(&self, job: &Job) -> io::Result<T> {
        frames::send(&self.socket, job).map_err(explain)?;
        self.result()
    }

    fn result<T: DeserializeOwned>(&self) -> io::Result<T> {
        loop {
            if let Event::Done(result) = frames::receive(&self.socket).map_err(explain)? {
                return frames::decode(&result?);
            }
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Output {
    fn fill(&mut self) -> io::Result<()> {
        let socket = &self.engine.socket;
        while !self.has_ended && self.frame.position() == self.frame.get_ref().len() as u64 {
            match frames::receive(socket).map_err(explain)? {
                Event::Progress => {}
                Event::Data => {
                    self.frame = Cursor::new(frames::receive_bytes(socket).map_err(explain)?)
                }
                Event::Done(result) => self.has_ended = result.map(|_| true)?,
            }
        }
        Ok(())
    }
}

impl Read for Output {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill()?;
        self.frame.read(buffer)
    }
}

fn explain(error: io::Error) -> io::Error {
    io::Error::other(match error.kind() {
        io::ErrorKind::WouldBlock => "a disk does not respond",
        _ => "the backup process has ended unexpectedly: check that the node has free memory",
    })
}
