//! Deletes the backups that retention gives up.

use std::io;

use bramble_cluster::{Retention, VolumeId};
use bramble_planner::backup::expired;

use super::Repository;

impl Repository {
    /// Applies a volume's retention.
    pub(in crate::backup) fn expire_volume(
        &self,
        volume: VolumeId,
        keep: Retention,
    ) -> io::Result<()> {
        let names = self.names()?;
        let pinned = self.pinned()?;
        let old = expired(&names, volume, keep.count()).into_iter().map(ToString::to_string);
        old.filter(|file| !pinned.contains(file)).try_for_each(|file| self.delete_backup(&file))
    }
}
