//! Waits for descriptors: epoll, level-triggered.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

/// The maximum number of events per wait.
const MAX_EVENTS: usize = 128;

/// A readiness event for the descriptor with this token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ready {
    pub(super) token: u64,
    pub(super) is_writable: bool,
}

#[derive(Debug)]
pub(super) struct Poller {
    epoll: Epoll,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)? })
    }

    /// Watches a descriptor for readability until it is closed.
    pub(super) fn add(&self, file: impl AsFd, token: u64) -> io::Result<()> {
        Ok(self.epoll.add(file, EpollEvent::new(EpollFlags::EPOLLIN, token))?)
    }

    /// Stops watching a descriptor until it is added again.
    pub(super) fn pause(&self, file: BorrowedFd<'_>) {
        let _ = self.epoll.delete(file);
    }

    /// Enables or disables watching for writability.
    pub(super) fn want_write(&self, file: BorrowedFd<'_>, token: u64, is_enabled: bool) {
        let write = if is_enabled { EpollFlags::EPOLLOUT } else { EpollFlags::empty() };
        let mut event = EpollEvent::new(EpollFlags::EPOLLIN | write, token);
        let _ = self.epoll.modify(file, &mut event);
    }

    /// Waits for events, with an optional timeout.
    pub(super) fn wait(&self, limit: Option<Duration>) -> io::Result<Vec<Ready>> {
        let timeout = match limit {
            None => EpollTimeout::NONE,
            // Round up, to avoid spinning during the last millisecond.
            Some(limit) => EpollTimeout::try_from(limit + Duration::from_micros(999))
                .unwrap_or(EpollTimeout::MAX),
        };
        let mut events = [EpollEvent::empty(); MAX_EVENTS];
        let count = match self.epoll.wait(&mut events, timeout) {
            Err(nix::errno::Errno::EINTR) => 0,
            result => result?,
        };
        let ready = events.iter().take(count).map(|event| Ready {
            token: event.data(),
            is_writable: event.events().contains(EpollFlags::EPOLLOUT),
        });
        Ok(ready.collect())
    }
}
