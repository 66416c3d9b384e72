//! Recognizes dumps that hold no data, such as that of a command that names the wrong database.

use std::io::Read;

use bramble_images::decompressed;
use bramble_planner::operation::dump::lacks_tables;

/// A dump of at least this size is assumed to hold data.
pub(super) const INSPECTED_BYTES: usize = 64 << 10;

/// Whether a dump is empty or has no table. Bramble and the backup command may each have compressed
/// it. Blocks.
pub(super) fn holds_no_data(dump: impl Read) -> bool {
    let mut start = Vec::new();
    let read = decompressed(dump)
        .and_then(decompressed)
        .and_then(|dump| dump.take(INSPECTED_BYTES as u64).read_to_end(&mut start));
    read.is_ok_and(|bytes| bytes == 0 || (bytes < INSPECTED_BYTES && lacks_tables(&start)))
}
