//! Pseudoterminals. libcontainer creates the one for PID 1 and sends its master side to a socket.
//! Those for execs are created here.

use std::{
    fs::{self, File},
    io::{self, IoSlice},
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
        unix::net::UnixListener,
    },
    path::{Path, PathBuf},
};

use bramble_cluster::ContainerId;
use nix::{
    errno::Errno,
    libc,
    sys::{socket::MsgFlags, statfs::fstatfs},
};

use super::chain;
use crate::{
    Layout,
    packet::{self, receive_file},
};

/// A socket that waits for a terminal.
#[derive(Debug)]
pub(super) struct Console {
    path: PathBuf,
    listener: UnixListener,
}

impl Console {
    pub(super) fn listen(layout: &Layout, id: ContainerId) -> Result<Self, String> {
        let path = layout.bundle(id).join(format!("console-{}", std::process::id()));
        let listener = UnixListener::bind(&path).map_err(chain)?;
        Ok(Self { path, listener })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Receives the master side. It was sent before the process reported ready, so this does not
    /// block.
    pub(super) fn receive(self) -> Result<OwnedFd, String> {
        let (stream, _) = self.listener.accept().map_err(chain)?;
        receive_file(&stream.into()).ok_or_else(|| "no terminal was allocated".to_owned())
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.path));
    }
}

/// Creates a pseudoterminal in the current container, makes it the controlling terminal, and sends
/// its master side over `socket`. The caller must be a session leader without a terminal.
pub(super) fn open(socket: &OwnedFd) -> io::Result<()> {
    /// `DEVPTS_SUPER_MAGIC`.
    const DEVPTS_MAGIC: i128 = 0x1cd1;
    let master = File::options().read(true).write(true).open("/dev/pts/ptmx")?;
    // The container could have put something else there.
    if i128::from(fstatfs(&master)?.filesystem_type().0) != DEVPTS_MAGIC {
        return Err(io::Error::other("/dev/pts/ptmx is not a pseudoterminal multiplexer"));
    }
    let unlocked: libc::c_int = 0;
    // SAFETY: the kernel reads a number that lives through the call.
    Errno::result(unsafe {
        libc::ioctl(master.as_raw_fd(), libc::TIOCSPTLCK, &raw const unlocked)
    })?;
    // Open the slave through the master, because a path could be redirected.
    let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
    // SAFETY: takes flags, and returns a descriptor.
    let slave = unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags) };
    // SAFETY: the kernel has just returned this descriptor, so it has no other owner.
    let slave = unsafe { OwnedFd::from_raw_fd(Errno::result(slave)?) };
    let files = [OwnedFd::from(master)];
    packet::send(socket, &[IoSlice::new(b"t")], &files, MsgFlags::empty())?;
    // SAFETY: the request takes an integer argument.
    Errno::result(unsafe { libc::ioctl(slave.as_raw_fd(), libc::TIOCSCTTY, 0) })?;
    Ok(connect([slave.as_raw_fd(); 3])?)
}

/// Makes these the standard streams of this process.
pub(super) fn connect(streams: [RawFd; 3]) -> nix::Result<()> {
    for (number, stream) in (0..).zip(streams) {
        // SAFETY: both are open, and nothing else owns the previous standard streams.
        Errno::result(unsafe { libc::dup2(stream, number) })?;
    }
    Ok(())
}
