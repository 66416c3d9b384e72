//! Starts writing a large file to disk while it is still being produced, so that the disk and the
//! CPU work in parallel. This only shortens the final sync and does not replace it.

use std::{fs::File, num::NonZeroU64};

use rustix::fs::{Advice, fadvise};

/// A multiple of every page size, so that no page is written twice.
const STEP_BYTES: u64 = 2 << 20;

/// Tracks a file that is written sequentially from its start.
#[derive(Debug, Default)]
pub(super) struct Writeback {
    length: u64,
}

impl Writeback {
    /// Records that `count` bytes were appended to `file`.
    pub(super) fn after_write(&mut self, file: &File, count: usize) {
        if let Some((offset, length)) = self.advance(count as u64) {
            // Linux starts the writeback of dirty pages and leaves them cached, like
            // `sync_file_range`, which has no safe wrapper. The final sync reports write errors.
            let _ = fadvise(file, offset, Some(length), Advice::DontNeed);
        }
    }

    /// Returns the offset and length of the steps that `count` more bytes complete.
    fn advance(&mut self, count: u64) -> Option<(u64, NonZeroU64)> {
        let start = self.length - self.length % STEP_BYTES;
        self.length += count;
        let end = self.length - self.length % STEP_BYTES;
        Some((start, NonZeroU64::new(end - start)?))
    }
}

#[cfg(test)]
mod tests {
    use super::{STEP_BYTES, Writeback};

    #[test]
    fn each_complete_step_is_submitted_once() {
        let mut writeback = Writeback::default();
        let mut advance = |count| writeback.advance(count).map(|(at, length)| (at, length.get()));
        assert_eq!(advance(STEP_BYTES - 1), None);
        assert_eq!(advance(1), Some((0, STEP_BYTES)));
        assert_eq!(advance(0), None);
        assert_eq!(advance(2 * STEP_BYTES + 7), Some((STEP_BYTES, 2 * STEP_BYTES)));
        assert_eq!(advance(STEP_BYTES), Some((3 * STEP_BYTES, STEP_BYTES)));
    }
}
