//! Storing a volume that arrives from another node. It appears complete or not at all, and the file
//! `arrived` marks it until a container first mounts it.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use super::{VolumeError, VolumeMetadata, fail, temporary_name};
use crate::deletion::{Reason, delete_tree};

/// Marks a migrated volume that has not been used yet.
pub(crate) const ARRIVED: &str = "arrived";

/// Creates the staging directory of an incoming volume. Its files go into `data`.
pub(crate) fn begin_arrival(volumes: &Path, name: &str) -> Result<PathBuf, VolumeError> {
    let staging = volumes.join(temporary_name(name));
    let files = staging.join("data");
    fs::create_dir_all(&files).map_err(fail(name, &files))?;
    Ok(staging)
}

/// Whether a volume is a migrated copy that was never used.
pub(crate) fn is_unused_copy(volumes: &Path, name: &str) -> bool {
    volumes.join(name).join(ARRIVED).exists()
}

/// Flushes an incoming volume and renames it into place, replacing an obsolete copy.
pub(crate) fn finish_arrival(
    volumes: &Path,
    name: &str,
    staging: &Path,
    metadata: &VolumeMetadata,
    replaces: bool,
) -> Result<(), VolumeError> {
    let volume_dir = volumes.join(name);
    let finish = || {
        metadata.write(staging)?;
        fs::write(staging.join(ARRIVED), "")?;
        rustix::fs::syncfs(File::open(staging)?)?;
        if replaces {
            let old = volumes.join(temporary_name(name));
            fs::rename(&volume_dir, &old)?;
            delete_tree(&old, Reason::Moved)?;
        }
        fs::rename(staging, &volume_dir)?;
        bramble_durable::sync_directory(volumes)
    };
    finish().map_err(fail(name, &volume_dir))
}

#[cfg(test)]
mod tests {
    use super::{
        super::{REPLACEMENT, data, names},
        *,
    };

    #[test]
    fn a_migrated_volume_is_stored_atomically() {
        let base = tempfile::tempdir().unwrap();
        let volumes = base.path();
        let arrive = |text: &str| {
            let staging = begin_arrival(volumes, "db").unwrap();
            fs::write(staging.join("data/row"), text).unwrap();
            staging
        };
        arrive("half");
        assert_eq!(names(volumes), Vec::<String>::new());
        super::super::clean(volumes);
        assert_eq!(fs::read_dir(volumes).unwrap().count(), 0);
        for text in ["first", "second"] {
            finish_arrival(
                volumes,
                "db",
                &arrive(text),
                &VolumeMetadata::default(),
                text == "second",
            )
            .unwrap();
            assert_eq!(fs::read_to_string(data(volumes, "db").join("row")).unwrap(), text);
        }
        assert!(is_unused_copy(volumes, "db") && !volumes.join("db").join(REPLACEMENT).exists());
    }
}
