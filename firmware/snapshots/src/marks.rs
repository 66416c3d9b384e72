//! Small files in a repository, through which the nodes that serve it coordinate its upkeep.

use std::{
    fs::{self, File},
    io::{self, Read},
    time::Duration,
};

use bramble_durable::if_exists;
use rustix::fs::OFlags;

use crate::records::Catalog;

const DIRECTORY: &str = "bramble";
const TIERED: &str = "tiered";
const TIERED_BYTES: u64 = 32;
const CLAIM: &str = "verifying";
/// After this long, a claim counts as abandoned.
const CLAIM_DURATION: Duration = Duration::from_secs(2 * 3_600);

impl Catalog {
    /// How many of the newest backups thinning spares; `None` unless the volume's last backup was a
    /// snapshot whose retention had tiers.
    pub fn thinning_floor(&self) -> io::Result<Option<usize>> {
        let mut bytes = Vec::new();
        if let Some(file) = if_exists(self.0.file(format!("{DIRECTORY}/{TIERED}"), OFlags::RDONLY))?
        {
            file.take(TIERED_BYTES).read_to_end(&mut bytes)?;
        }
        Ok(String::from_utf8_lossy(&bytes).parse().ok())
    }

    /// Records the [floor](Self::thinning_floor). Writes nothing if it is unchanged.
    pub fn set_thinning_floor(&self, floor: Option<usize>) -> io::Result<()> {
        if self.thinning_floor()? == floor {
            return Ok(());
        }
        let directory = self.0.create(DIRECTORY)?;
        let path = directory.entry(TIERED);
        match floor {
            Some(count) => bramble_durable::write(&path, count.to_string().as_bytes()),
            None => bramble_durable::remove_file(&path),
        }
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
