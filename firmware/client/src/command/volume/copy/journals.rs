//! The journals of an SQLite database on this computer.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use bramble_api_types::files::{COMPANIONS, JOURNALS, SQLITE_HEADER};

pub(super) fn suffixed(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.to_owned();
    path.as_mut_os_string().push(suffix);
    path
}

/// The suffixes of the journals beside a path, if that is a database.
pub(super) fn find(path: &Path) -> Vec<&'static str> {
    let is_database = is_database(path);
    let mut found = JOURNALS.to_vec();
    found.retain(|suffix| is_database && is_file(&suffixed(path, suffix)));
    found
}

/// Deletes what the databases that a download replaces have left, because SQLite would apply it to
/// the new ones.
#[derive(Debug)]
pub(super) struct StaleJournals<'a> {
    directory: &'a Path,
    /// The journals and indexes of this download, which may arrive before their databases.
    downloaded: BTreeSet<PathBuf>,
}

impl<'a> StaleJournals<'a> {
    pub(super) const fn new(directory: &'a Path) -> Self {
        Self { directory, downloaded: BTreeSet::new() }
    }

    /// Handles a file as soon as it is extracted, because the rest of the download may fail.
    pub(super) fn after_file(&mut self, name: &Path) -> io::Result<()> {
        let file = self.directory.join(name);
        if COMPANIONS.iter().any(|suffix| name.to_string_lossy().ends_with(*suffix)) {
            self.downloaded.insert(file.clone());
        }
        for suffix in COMPANIONS {
            let path = suffixed(&file, suffix);
            let is_stale = is_file(&path) && !self.downloaded.contains(&path) && is_database(&file);
            // A symbolic link may lead out of the destination.
            if is_stale && path.canonicalize()?.starts_with(self.directory.canonicalize()?) {
                fs::remove_file(&path).map_err(|error| {
                    io::Error::other(format!(
                        "cannot delete the outdated {}: {error}",
                        path.display()
                    ))
                })?;
            }
        }
        Ok(())
    }
}

fn is_database(path: &Path) -> bool {
    let mut header = [0; SQLITE_HEADER.len()];
    is_file(path)
        && File::open(path).and_then(|mut file| file.read_exact(&mut header)).is_ok()
        && header == *SQLITE_HEADER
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
        let download = |names: &[&str]| {
            let mut stale = StaleJournals::new(directory.path());
            for name in names {
                stale.after_file(Path::new(name)).unwrap();
            }
        };
        download(&["app.db"]);
        assert!(find(&database).is_empty());
        fs::write(&database, SQLITE_HEADER).unwrap();
        assert_eq!(find(&database), JOURNALS);
        download(&["./app.db-wal", "app.db"]);
        assert_eq!(find(&database), ["-wal"]);
        download(&["app.db"]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
