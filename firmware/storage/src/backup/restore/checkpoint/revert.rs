//! Exchanges a volume's files for its checkpoint. Everything here blocks.

use std::{fs::File, io, path::Path};

use super::store::{BALLASTS, EXCLUDED, REVERTED, SEALED, Store};
use crate::{
    backup::holdings::carry_over,
    deletion::{Reason, delete},
    tree::{self, listing},
};

/// Marks that everything outside the checkpoint has left the displaced files.
const CARRIED: &str = "carried";
/// Marks displaced files that may hold the only copy of something from before the update.
pub(super) const IRREPLACEABLE: &str = "irreplaceable";

/// A step of a revert.
type Step = fn(&Store) -> io::Result<()>;

/// After an interruption, all steps run again.
pub(super) const STEPS: [Step; 6] = [
    |store| BALLASTS.iter().try_for_each(|name| store.drop_ballast(name)),
    |store| store.staging.switch(),
    Store::carry,
    |store| store.staging.restore_delivery_record(),
    |store| {
        // A rollback must not fail for the sake of its report.
        if let Err(error) = store.record_changes() {
            tracing::warn!(volume = store.name, "cannot count the displaced files: {error}");
        }
        Ok(())
    },
    |store| store.staging.mark(REVERTED),
];

/// Moves the checkpoints of bind mounts inside a directory to its replacement. Returns `false` if
/// one has no place there.
pub(in crate::backup::restore) fn carry_checkpoints(old: &Path, new: &Path) -> io::Result<bool> {
    let mut is_complete = true;
    for path in tree::checkpoints(old)? {
        is_complete &= tree::carry(old, new, &path)?;
    }
    Ok(is_complete)
}

impl Store {
    /// Frees space for the list of stopped containers.
    pub(super) fn prepare_stop(&self) -> io::Result<()> {
        self.drop_ballast(BALLASTS[0])
    }

    /// No container may be using the volume.
    pub(super) fn revert(&self) -> io::Result<()> {
        let _lock = self.lock()?;
        if !self.staging.has(SEALED)? {
            return Err(io::Error::other("it is incomplete"));
        } else if self.staging.has(REVERTED)? {
            return Ok(());
        }
        STEPS.iter().try_for_each(|step| step(self))
    }

    pub(super) fn is_half_reverted(&self) -> io::Result<bool> {
        let staging = &self.staging;
        Ok(staging.has(SEALED)? && staging.has_begun_switch()? && !staging.has(REVERTED)?)
    }

    fn carry(&self) -> io::Result<()> {
        let staging = &self.staging;
        let (old, new, mut is_complete) = (staging.previous(), staging.target(), true);
        if staging.has(CARRIED)? || !new.is_dir() {
            return Ok(());
        }
        for path in &self.excluded {
            is_complete &= tree::carry(&old, new, path)?;
        }
        for directory in self.record()?.repositories.iter().chain(&self.repositories) {
            is_complete &= carry_over(&old, new, directory).is_ok();
        }
        is_complete &= carry_checkpoints(&old, new)?;
        if staging.is_inside() {
            tree::copy_attributes(&File::open(staging.files())?, &File::open(new)?)?;
        }
        // The new version may have moved excluded files to a directory that is now displaced.
        if !is_complete || listing::compare(&staging.file(EXCLUDED), new)?.count > 0 {
            staging.mark(IRREPLACEABLE)?;
        }
        staging.mark(CARRIED)
    }

    fn drop_ballast(&self, name: &str) -> io::Result<()> {
        delete(&self.staging.file(name), Reason::Scratch).map(drop)
    }
}
