//! Empty files in a repository, through which the nodes that serve it coordinate its upkeep.

use std::{
    fs::{self, File},
    io,
    time::Duration,
};

use bramble_durable::if_exists;
use rustix::fs::OFlags;

use crate::records::Catalog;

const DIRECTORY: &str = "bramble";
const TIERED: &str = "tiered";
const CLAIM: &str = "verifying";
/// After this long, a claim counts as abandoned.
const CLAIM_DURATION: Duration = Duration::from_secs(2 * 3_600);

impl Catalog {
    /// Whether the last backup's retention had tiers.
    pub fn is_tiered(&self) -> io::Result<bool> {
        Ok(self.age(TIERED)?.is_some())
    }

    /// Records the kind of retention. Writes nothing if it is unchanged.
    pub fn set_tiered(&self, is_tiered: bool) -> io::Result<()> {
        if self.is_tiered()? == is_tiered {
            return Ok(());
        }
        let directory = self.0.create(DIRECTORY)?;
        if is_tiered {
            File::create_new(directory.entry(TIERED))?;
        } else {
            fs::remove_file(directory.entry(TIERED))?;
        }
        directory.sync()
    }

    /// The time since a lock was last taken or released.
    pub fn idle_time(&self) -> io::Result<Duration> {
        Ok(self.age("locks")?.unwrap_or_default())
    }

    /// Announces a verification, or returns `false` if another node has. This only avoids repeated
    /// work, and protects no data.
    pub fn claim(&self) -> io::Result<bool> {
        if self.age(CLAIM)?.is_some_and(|age| age >= CLAIM_DURATION) {
            self.release_claim()?;
        }
        match File::create_new(self.0.child(DIRECTORY)?.entry(CLAIM)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            created => created.map(|_| true),
        }
    }

    /// Ends a [claim](Self::claim).
    pub fn release_claim(&self) -> io::Result<()> {
        if_exists(fs::remove_file(self.0.child(DIRECTORY)?.entry(CLAIM))).map(drop)
    }

    fn age(&self, name: &str) -> io::Result<Option<Duration>> {
        let file = if_exists(self.0.file(format!("{DIRECTORY}/{name}"), OFlags::RDONLY))?;
        let Some(file) = file else { return Ok(None) };
        Ok(Some(file.metadata()?.modified()?.elapsed().unwrap_or_else(|future| future.duration())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_excludes_others_until_it_is_released_or_old() {
        let target = tempfile::tempdir().unwrap();
        let marks = target.path().join("db.restic").join(DIRECTORY);
        fs::create_dir_all(&marks).unwrap();
        let catalog = Catalog::open(target.path(), "db.restic").unwrap();
        assert!(catalog.claim().unwrap());
        assert!(!catalog.claim().unwrap());
        catalog.release_claim().unwrap();
        assert!(catalog.claim().unwrap());
        File::open(marks.join(CLAIM)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert!(catalog.claim().unwrap());
    }
}
