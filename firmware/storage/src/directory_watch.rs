//! Notices volumes that appear or disappear, whichever code path or person caused it.

use std::{io, path::Path};

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::{io::AsyncReadExt, net::unix::pipe::Receiver};

/// An inotify watch on the entries of one directory.
#[derive(Debug)]
pub(crate) struct DirectoryWatch(Receiver);

impl DirectoryWatch {
    pub(crate) fn new(directory: &Path) -> io::Result<Self> {
        bramble_durable::create_dir_all(directory)?;
        let watch = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        let events =
            WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::ATTRIB;
        inotify::add_watch(&watch, directory, events)?;
        // The descriptor is polled and read just like a pipe.
        Receiver::from_owned_fd_unchecked(watch).map(Self)
    }

    /// Waits for the next batch of events. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> io::Result<()> {
        self.0.read(&mut [0; 4_096]).await.map(drop)
    }
}
