//! Terminal dimensions.

use std::os::fd::{AsRawFd, BorrowedFd};

use nix::{errno::Errno, libc};

/// A terminal's size in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalSize {
    /// The height.
    pub rows: u16,
    /// The width.
    pub columns: u16,
}

impl TerminalSize {
    /// Sets a terminal's window size.
    pub(crate) fn apply(self, terminal: BorrowedFd<'_>) -> nix::Result<()> {
        let size =
            libc::winsize { ws_row: self.rows, ws_col: self.columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: the kernel only reads this structure, which outlives the call.
        let result =
            unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
        Errno::result(result).map(drop)
    }
}
