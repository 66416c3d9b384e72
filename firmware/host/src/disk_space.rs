//! Health warnings for low disk space.

use std::path::Path;

/// A disk with less than a tenth left, and less than this, is nearly full.
const NEARLY_FULL: u64 = 2 << 30;
/// A disk with less than 2 % free, and less than this, is full. Images are rejected earlier, which
/// leaves the rest for cluster state.
const FULL: u64 = 64 << 20;

/// A warning if the disk that holds `directory` is low on space. It contains no figure, which would
/// change constantly.
pub fn shortage(directory: &Path) -> Option<&'static str> {
    measure(directory).and_then(|(free, total)| warning_for(free, total))
}

/// Whether the disk that holds `directory` is full. A disk that was full needs twice the minimum
/// free space, so that the result does not flap.
pub fn is_full(directory: &Path, was_full: bool) -> bool {
    measure(directory).is_some_and(|(free, total)| free < minimum(total) << u8::from(was_full))
}

/// The free and the total bytes.
fn measure(directory: &Path) -> Option<(u64, u64)> {
    let space = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    Some((bytes(space.f_bavail), bytes(space.f_blocks)))
}

fn minimum(total: u64) -> u64 {
    FULL.min(total / 50)
}

fn warning_for(free: u64, total: u64) -> Option<&'static str> {
    if free < minimum(total) {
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
    fn the_nearly_full_warning_precedes_the_full_one() {
        let summary =
            |free, total| warning_for(free, total).and_then(|text| text.split(':').next());
        assert_eq!(summary(3 << 30, 32 << 30), None);
        assert_eq!(summary(1 << 30, 32 << 30), Some("the disk is nearly full"));
        assert_eq!(summary(1 << 20, 32 << 30), Some("the disk is full"));
        assert_eq!(summary(1 << 30, 8 << 30), None);
        assert_eq!(summary(20 << 20, 160 << 20), None);
        assert_eq!(summary(10 << 20, 160 << 20), Some("the disk is nearly full"));
        assert_eq!(summary(0, 0), None);
    }
}
