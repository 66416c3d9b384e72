//! The admin password in `bramble.toml`: it is stored in the cluster, then replaced with its hash.

use std::{
    convert::Infallible,
    error::Error,
    fs,
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::chain;
use bramble_config::{OwnerPassword, with_owner_password};
use bramble_control::{Control, admin::set_password};
use bramble_host::{Places, disk, fat32::Volume, update};
use tokio::time::sleep;
use tracing::{debug, info};

use crate::HealthWarnings;

const FILE: &str = "bramble.toml";
/// The unit of the kernel's partition offsets.
const SECTOR: u64 = 512;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const NOT_FOUND: &str = "cannot locate the password in the file";

/// Errors here only become the text of a health warning.
type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Stores the password once there is a cluster, then replaces it in the configuration `file`. On an
/// appliance that is a copy in memory, and the original is on the first partition of `disk`.
pub async fn run(
    control: Arc<Control>,
    password: OwnerPassword,
    file: Option<PathBuf>,
    disk: Option<PathBuf>,
    warnings: HealthWarnings,
) -> Infallible {
    let hash = loop {
        match set_password(&control, password.text()).await {
            Ok(hash) => break hash,
            Err(error) => debug!(%error, "the admin password is not yet stored in the cluster"),
        }
        sleep(RETRY_INTERVAL).await;
    };
    if hash != password.text() {
        let replace = move || {
            disk.map_or(Ok(()), |disk| write_to_disk(&disk, &hash))?;
            file.map_or(Ok(()), |file| write_to_file(&file, &hash))
        };
        match bramble_threads::blocking(replace).await {
            Ok(()) => info!("replaced the admin password in {FILE} with its hash"),
            Err(error) => warnings.add(
                "owner",
                format!(
                    "the admin password is still in plain text in {FILE}, readable by anyone \
                     with the SD card: remove it manually ({})",
                    chain(&*error)
                ),
            ),
        }
    }
    std::future::pending().await
}

/// Replaces the file atomically. It holds other secrets, so the temporary file is private.
fn write_to_file(path: &Path, hash: &str) -> Result<()> {
    let content = with_owner_password(&fs::read(path)?, hash).ok_or(NOT_FOUND)?;
    let mut file = bramble_durable::PendingFile::create_with_mode(path, 0o600)?;
    file.write_all(&content)?;
    file.file().set_permissions(fs::metadata(path)?.permissions())?;
    Ok(file.commit()?)
}

/// Overwrites the file in place, bypassing the read-only mount. Nothing else on the partition
/// changes, and it has no other writer.
fn write_to_disk(device: &Path, hash: &str) -> Result<()> {
    let name = device.file_name().and_then(|name| name.to_str()).ok_or("the device has no name")?;
    let card = disk::Disk::named(&Places::default(), name);
    let extent = card.extent(1).ok_or("the first partition was not found")?;
    let mut medium = update::Disk::open(device)?;
    replace_on(&mut medium, extent.start * SECTOR, extent.length * SECTOR, hash)
}

fn replace_on(medium: &mut dyn update::Medium, start: u64, length: u64, hash: &str) -> Result<()> {
    let mut volume = Volume::open(medium, start, length)?;
    let entry = volume.find(FILE)?;
    let mut content = with_owner_password(&volume.read(&entry)?, hash).ok_or(NOT_FOUND)?;
    // The padding that reserved space for the hash is no longer needed.
    while content.ends_with(b"\n\n") {
        content.pop();
    }
    Ok(volume.replace(&entry, &content)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_in_a_file_is_replaced_and_the_file_stays_private() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        fs::write(&path, "[owner]\npassword = \"open sesame\"\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        write_to_file(&path, "hash").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "[owner]\npassword = \"hash\"\n");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(write_to_file(&directory.path().join("none"), "hash").is_err());
    }

    #[test]
    fn a_utf16_file_keeps_its_encoding() {
        let utf16 = |password: &str| -> Vec<u8> {
            let text = format!("\u{feff}[owner]\r\npassword = {password}\r\n");
            text.encode_utf16().flat_map(u16::to_le_bytes).collect()
        };
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        fs::write(&path, utf16("“open sesame”")).unwrap();
        write_to_file(&path, "a-longer-hash").unwrap();
        assert_eq!(fs::read(&path).unwrap(), utf16("\"a-longer-hash\""));
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn the_password_on_an_sd_card_is_replaced_in_place() {
        use std::process::Command;
        let run = |command: &mut Command| {
            let output = command.output().expect("dosfstools and mtools are there");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            output.stdout
        };
        let directory = tempfile::tempdir().unwrap();
        let (card, toml) = (directory.path().join("card"), directory.path().join(FILE));
        fs::write(&toml, "[board]\n[owner]\npassword = \"open sesame\"\n\n\n").unwrap();
        fs::File::create(&card).unwrap().set_len(34 << 20).unwrap();
        run(Command::new("mkfs.fat").args(["-F", "32"]).arg(&card));
        run(Command::new("mcopy").arg("-i").args([&card, &toml]).arg(format!("::{FILE}")));
        let hash = "h".repeat(100);
        let mut medium = update::Disk::open(&card).unwrap();
        replace_on(&mut medium, 0, 34 << 20, &hash).unwrap();
        let text = run(Command::new("mtype").arg("-i").arg(&card).arg(format!("::{FILE}")));
        let expected = format!("[board]\n[owner]\npassword = \"{hash}\"\n");
        assert_eq!(String::from_utf8_lossy(&text), expected);
        run(Command::new("fsck.fat").arg("-n").arg(&card));
    }
}
