//! Reads the configuration from the settings partition.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use nix::mount::{MsFlags, mount};

use crate::{SystemPaths, disk::Disk, phase_output::PhaseOutput};

/// The configuration file.
const FILE: &str = "bramble.toml";
/// The size limit. UTF-16 with CRLF quadruples the line endings that pad the file on a new card.
const BYTES_MAX: u64 = 256 * 1024;

/// Mounts the card's first partition, read-only, and reads the configuration.
pub(super) fn read(
    paths: &SystemPaths,
    disk: Option<&Disk>,
    output: &mut PhaseOutput,
) -> Option<Vec<u8>> {
    let partition = disk?.partition(1);
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    // If this fails, the mount reports the error.
    let _ = std::fs::create_dir_all(&paths.card);
    if let Err(error) = mount(Some(&partition), &paths.card, Some("vfat"), flags, None::<&str>) {
        output.warn(format!(
            "cannot read the configuration from the SD card's first partition {}: {error}; flash \
             the card again",
            partition.display()
        ));
        return None;
    }
    match read_file(&paths.card.join(FILE)) {
        Ok(bytes) => Some(bytes),
        Err(problem) => {
            output.warn(problem);
            None
        }
    }
}

/// Raspberry Pi Imager's first-run script; empty if there is none.
pub fn read_imager_script(paths: &SystemPaths) -> String {
    let script = read_file(&paths.card.join("firstrun.sh")).unwrap_or_default();
    String::from_utf8_lossy(&script).into_owned()
}

/// The contents of a file, or a message for the administrator.
fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let name = path.display();
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!("{name} is missing: using the default settings"));
        }
        Err(error) => return Err(format!("cannot read {name}: {error}")),
        Ok(_) => {}
    }
    if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > BYTES_MAX {
        return Err(format!("{name} is longer than {} KiB and was not read", BYTES_MAX / 1024));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_undecoded_up_to_a_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        assert!(read_file(&path).unwrap_err().contains("is missing"));
        std::fs::write(&path, "[board]\n").unwrap();
        assert_eq!(read_file(&path).unwrap(), b"[board]\n");
        std::fs::write(&path, b"[bo\xffard]").unwrap();
        assert_eq!(read_file(&path).unwrap(), b"[bo\xffard]");
        std::fs::write(&path, vec![b' '; 257 * 1024]).unwrap();
        assert!(read_file(&path).unwrap_err().contains("longer than 256 KiB"));
    }
}
