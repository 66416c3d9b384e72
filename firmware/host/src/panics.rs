//! Saves kernel panic logs from pstore.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::SystemTime,
};

use nix::mount::MsFlags;

use crate::{SystemPaths, boot::mount_one, phase_output::PhaseOutput};

/// The subdirectory of the data directory.
pub(crate) const DIRECTORY: &str = "panics";
/// Limits for one panic, which leaves a few records of a few kilobytes.
const RECORDS_MAX: usize = 64;
const RECORD_BYTES_MAX: u64 = 128 * 1024;
/// The maximum number of saved files. The oldest are deleted.
const FILES_MAX: usize = 16;

/// Moves the records of the last panic, if the board could keep any, to the data partition.
pub(crate) fn save_records(paths: &SystemPaths, output: &mut PhaseOutput) {
    let store = paths.sources.sys.join("fs/pstore");
    if !store.exists() {
        return;
    }
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    if mount_one("pstore", &store, flags, "").is_err() {
        return;
    }
    match move_records(&store, &paths.data_dir().join(DIRECTORY)) {
        Ok(0) => {}
        Ok(count) => {
            output.set_summary(format!("{count} records"));
            output.warn("the kernel panicked before this boot: see `bramble node logs --panic`");
        }
        Err(error) => output.warn(format!("failed to save the kernel panic log: {error}")),
    }
}

/// Returns the number of records. Saved records are removed from pstore, which is small.
fn move_records(store: &Path, directory: &Path) -> io::Result<usize> {
    let mut records = files(store)?;
    records.retain(|path| name(path).starts_with("dmesg-"));
    records.sort();
    records.truncate(RECORDS_MAX);
    if records.is_empty() {
        return Ok(0);
    }
    bramble_durable::create_dir_all(directory)?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    for record in &records {
        let mut text = Vec::new();
        File::open(record)?.take(RECORD_BYTES_MAX).read_to_end(&mut text)?;
        // Names that begin with ten digits sort by time.
        let path = directory.join(format!("{:010}-{}", now.as_secs(), name(record)));
        bramble_durable::write(&path, &text)?;
        fs::remove_file(record)?;
    }
    let mut all = files(directory)?;
    all.sort();
    for old in all.iter().rev().skip(FILES_MAX) {
        fs::remove_file(old)?;
    }
    Ok(records.len())
}

fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path()));
    paths.filter(|path| path.as_ref().map_or(true, |path| path.is_file())).collect()
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_moved_and_the_oldest_deleted() {
        let root = tempfile::tempdir().unwrap();
        let (store, directory) = (root.path().join("pstore"), root.path().join("data/panics"));
        fs::create_dir_all(&store).unwrap();
        assert_eq!(move_records(&store, &directory).unwrap(), 0);
        assert!(!directory.exists());

        fs::create_dir_all(&directory).unwrap();
        for index in 0..FILES_MAX {
            fs::write(directory.join(format!("{index:010}-dmesg-ramoops-0")), "old").unwrap();
        }
        fs::write(store.join("dmesg-ramoops-0"), "Oops").unwrap();
        fs::write(store.join("dmesg-ramoops-1"), vec![b'x'; 200 * 1024]).unwrap();
        fs::write(store.join("console-ramoops-0"), "not of a panic").unwrap();
        assert_eq!(move_records(&store, &directory).unwrap(), 2);
        assert_eq!(files(&store).unwrap().len(), 1);
        let mut names = files(&directory).unwrap();
        names.sort();
        assert_eq!(names.len(), FILES_MAX);
        assert!(name(&names[0]).starts_with("0000000002"));
        let newest = names.last().unwrap();
        assert_eq!(fs::metadata(newest).unwrap().len(), RECORD_BYTES_MAX);
    }
}
