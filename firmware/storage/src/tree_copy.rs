//! Copies a volume's files on one node, through the archive that migrations use.

use std::{
    io::{self, BufReader, BufWriter, Write},
    panic::resume_unwind,
    path::Path,
    thread,
};

use bramble_containers::{directory_size, footprint};
use bramble_images::{Files, FilesError, UnpackOptions};

const DATA: &str = "data";

/// Copies `from/data` into the empty `to/data`, with owners, links and extended attributes. Blocks.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    copy_entry(&from.join(DATA), ".", to)
}

/// Copies the entry `name` of the directory `source`, or all of it for `.`, into `to/data`. Blocks.
pub(crate) fn copy_entry(source: &Path, name: &str, to: &Path) -> io::Result<()> {
    let (root, mut hidden) = (source.canonicalize()?.join(name), 0);
    for path in crate::tree::checkpoints(&root)? {
        hidden += directory_size(&root.join(path));
    }
    copy_files(Files::of_volume(source).map_err(io::Error::other)?, hidden, (source, name), to)
}

/// Copies a directory into `to/data`, including the checkpoints in it. Blocks.
pub(crate) fn copy_with_checkpoints(source: &Path, to: &Path) -> io::Result<()> {
    let files = Files::of_volume(source).map_err(io::Error::other)?;
    copy_files(files.with_checkpoints(), 0, (source, "."), to)
}

/// `hidden` is the size of what `files` leaves out.
fn copy_files(
    files: Files,
    hidden: u64,
    (source, name): (&Path, &str),
    to: &Path,
) -> io::Result<()> {
    let size = |directory: &Path| {
        let (path, entry) = (directory.join(name), directory.join(name).symlink_metadata()?);
        io::Result::Ok(if entry.is_dir() { directory_size(&path) } else { entry.len() })
    };
    let (bytes, space) = (size(source)?.saturating_sub(hidden), rustix::fs::statvfs(to)?);
    let (reader, writer) = io::pipe()?;
    let pack = || {
        let mut writer = BufWriter::new(writer);
        files.pack(&format!("/{name}"), &mut writer)?;
        writer.flush().map_err(FilesError::Write)
    };
    let unpack = || {
        let (mut reader, options) = (
            BufReader::new(reader),
            UnpackOptions { is_full_volume: true, ..UnpackOptions::default() },
        );
        Files::of_volume(to)?.unpack(DATA, &mut reader, options)?;
        io::copy(&mut reader, &mut io::sink()).map(drop).map_err(FilesError::Write)
    };
    // Checked first, because Raft's log shares the disk that an export would fill.
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    // Holes take no space.
    let needed =
        if bytes > free { bytes.min(footprint(&source.join(name), || true)) } else { bytes };
    if needed > free {
        let (needed, free) = (needed.div_ceil(1 << 20), free >> 20);
        let text = format!(
            "the files do not fit: they need {needed} MiB, and there is space for {free} MiB"
        );
        return Err(io::Error::new(io::ErrorKind::StorageFull, text));
    }
    thread::scope(|scope| {
        let packer = thread::Builder::new().spawn_scoped(scope, pack)?;
        let unpacked = unpack();
        // When one side fails, the other sees a closed pipe.
        match packer.join().unwrap_or_else(|panic| resume_unwind(panic)) {
            packed @ Err(FilesError::Write(_)) => unpacked.and(packed),
            packed => packed.and(unpacked),
        }
        .map_err(io::Error::other)
    })?;
    if size(&to.join(DATA))? != bytes {
        return Err(io::Error::other("the copy differs in size from the original"));
    }
    Ok(())
}

#[cfg(test)]
#[cfg(feature = "system-tests")]
mod tests {
    use std::{fs, process::Command};

    use super::*;
    use crate::deletion::{Reason, delete};

    fn tree(command: &str, directory: &Path) -> String {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fleet/fidelity/tree.py");
        let output =
            Command::new("python3").args([script, command]).arg(directory).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
    fn owners_modes_links_and_attributes_are_kept() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (old, new) = (from.path().join(DATA), to.path().join(DATA));
        fs::create_dir(&old).and_then(|()| fs::create_dir(&new)).unwrap();
        tree("create", &old);
        copy(from.path(), to.path()).unwrap();
        assert_eq!(tree("describe", &new), tree("describe", &old));

        // A failure of either side ends the other.
        delete(&new, Reason::Scratch).unwrap();
        copy(from.path(), to.path()).unwrap_err();
        copy(to.path(), from.path()).unwrap_err();
    }
}
