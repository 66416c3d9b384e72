//! A node's volume `backups` on its disk, which shows how backups are really stored.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use bramble_cluster::{BackupFormat, BackupName};

use crate::{
    lab::{Lab, all_output},
    project::Project,
};

/// A verification gives way to a backup, and for two minutes to the lock of a killed node.
const BUSY_MESSAGES: [&str; 2] = ["is using the repository", "has taken over the repository"];

pub(crate) struct TargetDirectory {
    pub(crate) path: PathBuf,
}

impl TargetDirectory {
    pub(crate) fn on(lab: &Lab, node: u8) -> Self {
        Self { path: lab.directory().join(format!("{node}/data/volumes/backups/data")) }
    }

    /// Checks the format of a listed volume backup.
    #[track_caller]
    pub(crate) fn assert_format(&self, file: &str, format: BackupFormat) {
        let is_archive = self.path.join(file).is_file();
        assert_eq!(is_archive, format == BackupFormat::Archive, "{file}: expected {format}");
        let config = self.repository_of(file).join("config");
        assert!(is_archive || config.is_file(), "{} is missing", config.display());
    }

    /// The packs in the repository of a volume backup.
    pub(crate) fn packs(&self, file: &str) -> BTreeSet<PathBuf> {
        let directories = entries(&self.repository_of(file).join("data"));
        directories.iter().flat_map(|directory| entries(directory)).collect()
    }

    pub(crate) fn repository_of(&self, file: &str) -> PathBuf {
        let name = BackupName::parse(file).expect("the name of a volume backup");
        self.path.join(format!("{}-{}.restic", name.stem, name.volume.unwrap()))
    }
}

/// Reads all of a volume's backups, which must be intact, and deletes the data that none needs.
pub(crate) fn verify_and_prune(project: &Project, volume: &str) {
    let line = format!("bramble volume verify-backups {volume}");
    project.lab.wait(&line, || {
        let output = project.shell(&line);
        let printed = all_output(&output);
        let is_busy = BUSY_MESSAGES.iter().any(|message| printed.contains(message));
        assert!(output.status.success() || is_busy, "{line}: {printed}");
        !is_busy
    });
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect()
}
