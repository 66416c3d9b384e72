//! How much room the disk has left, in words for its owner.

use std::path::Path;

/// A disk with less than a tenth left, and less than this, is nearly full.
const NEARLY_FULL: u64 = 2 << 30;
/// With less than a fiftieth left, and less than this, it is full: images are refused before that, and the
/// rest is for what the cluster has to note.
const FULL: u64 = 64 << 20;

/// What is wrong with the disk that a folder is on, if little is left of it. It names no number, which would
/// change all the time.
pub fn shortage(folder: &Path) -> Option<&'static str> {
    let space = rustix::fs::statvfs(folder).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    judge(bytes(space.f_bavail), bytes(space.f_blocks))
}

fn judge(free: u64, total: u64) -> Option<&'static str> {
    if free < FULL.min(total / 50) {
        Some(
            "the disk is full: new data is rejected until you remove images, volumes or \
             containers; run `docker system df` to see disk usage",
        )
    } else if free < NEARLY_FULL.min(total / 10) {
        Some(
            "the disk is nearly full: remove unused images, volumes or containers; run `docker \
             system df` to see disk usage",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_told_to_be_nearly_full_before_it_is() {
        let begins = |free, total| judge(free, total).and_then(|text| text.split(':').next());
        assert_eq!(begins(3 << 30, 32 << 30), None);
        assert_eq!(begins(1 << 30, 32 << 30), Some("the disk is nearly full"));
        assert_eq!(begins(1 << 20, 32 << 30), Some("the disk is full"));
        assert_eq!(begins(1 << 30, 8 << 30), None);
        assert_eq!(begins(20 << 20, 160 << 20), None);
        assert_eq!(begins(10 << 20, 160 << 20), Some("the disk is nearly full"));
        assert_eq!(begins(0, 0), None);
    }
}
