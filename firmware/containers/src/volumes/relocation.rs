//! Storing a volume that arrives from another node. It appears complete or not at all, and the file
//! `arrived` marks it until a container first mounts it.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use super::{VolumeError, VolumeMetadata, fail, unfinished_name};

/// Marks a migrated volume that has not been used yet.
pub(crate) const ARRIVED: &str = "arrived";

/// Creates the staging directory of an incoming volume. Its files go into `data`.
pub(crate) fn begin_arrival(volumes: &Path, name: &str) -> Result<PathBuf, VolumeError> {
    let unfinished = volumes.join(unfinished_name(name));
    let files = unfinished.join("data");
    fs::create_dir_all(&files).map_err(fail(name, &files))?;
    Ok(unfinished)
}

/// Whether a volume is a migrated copy that was never used.
pub(crate) fn is_unused_copy(volumes: &Path, name: &str) -> bool {
    volumes.join(name).join(ARRIVED).exists()
}

/// Flushes an incoming volume and renames it into place, replacing an obsolete copy.
pub(crate) fn finish_arrival(
    volumes: &Path,
    name: &str,
    unfinished: &Path,
    about: &VolumeMetadata,
    replaces: bool,
) -> Result<(), VolumeError> {
    let home = volumes.join(name);
    let finish = || {
        about.write(unfinished)?;
        fs::write(unfinished.join(ARRIVED), "")?;
        rustix::fs::syncfs(File::open(unfinished)?)?;
        if replaces {
            let old = volumes.join(unfinished_name(name));
            fs::rename(&home, &old)?;
            fs::remove_dir_all(old)?;
        }
        fs::rename(unfinished, &home)?;
        bramble_durable::sync_directory(volumes)
    };
    finish().map_err(fail(name, &home))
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
            let unfinished = begin_arrival(volumes, "db").unwrap();
            fs::write(unfinished.join("data/row"), text).unwrap();
            unfinished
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
