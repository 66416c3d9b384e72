//! The journals of an SQLite database on this computer.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use bramble_api_types::files::{COMPANIONS, JOURNALS, SQLITE_HEADER};

pub(super) fn suffixed(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.to_owned();
    path.as_mut_os_string().push(suffix);
    path
}

/// The suffixes of the journals beside a path, if that is a database.
pub(super) fn find(path: &Path) -> Vec<&'static str> {
    let mut header = [0; SQLITE_HEADER.len()];
    let is_database = is_file(path)
        && File::open(path).and_then(|mut file| file.read_exact(&mut header)).is_ok()
        && header == *SQLITE_HEADER;
    let mut found = JOURNALS.to_vec();
    found.retain(|suffix| is_database && is_file(&suffixed(path, suffix)));
    found
}

/// Deletes what a replaced database has left, because SQLite would apply it to the new one. `copied`
/// lists the suffixes of the new journals, separated by commas.
pub(super) fn remove_stale(database: &Path, copied: &str) -> Result<()> {
    for suffix in COMPANIONS {
        let path = suffixed(database, suffix);
        if is_file(&path) && !copied.split(',').any(|new| new == suffix) {
            fs::remove_file(&path)
                .with_context(|| format!("cannot delete the outdated {}", path.display()))?;
        }
    }
    Ok(())
}

fn is_file(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|status| status.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_downloaded_database_keeps_only_its_own_journals() {
        let directory = tempfile::tempdir().unwrap();
        let database = directory.path().join("app.db");
        for suffix in ["", "-wal", "-journal", "-shm"] {
            fs::write(suffixed(&database, suffix), "this is not a database").unwrap();
        }
        assert!(find(&database).is_empty());
        fs::write(&database, SQLITE_HEADER).unwrap();
        assert_eq!(find(&database), JOURNALS);
        remove_stale(&database, "-wal").unwrap();
        assert_eq!(find(&database), ["-wal"]);
        remove_stale(&database, "").unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
