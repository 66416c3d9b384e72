//! How large a terminal is.

use std::os::fd::{AsRawFd, BorrowedFd};

use nix::{errno::Errno, libc};

/// How many characters a terminal shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalSize {
    /// Lines.
    pub rows: u16,
    /// Characters in a line.
    pub columns: u16,
}

impl TerminalSize {
    /// Tells a terminal's programs that it is so large.
    pub(crate) fn apply(self, terminal: BorrowedFd<'_>) -> nix::Result<()> {
        let size =
            libc::winsize { ws_row: self.rows, ws_col: self.columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: the kernel reads this structure, which lives, and writes nothing.
        let result =
            unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
        Errno::result(result).map(drop)
    }
}
