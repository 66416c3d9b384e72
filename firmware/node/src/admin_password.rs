//! The sources of the first admin password, in order of precedence: `bramble.toml`, Raspberry Pi
//! Imager and a visitor. The cluster stores the password, and then it leaves the SD card.

mod claim_window;
mod imager;

use std::{
    error::Error,
    fs,
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::chain;
use bramble_config::{AdminPassword, with_admin_password};
use bramble_control::{Control, admin::set_password};
use bramble_host::{SystemPaths, disk, fat32::Volume, update};
use bramble_peering::Peering;
use bramble_planner::problems::Source;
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

/// Where a node finds a password.
#[derive(Debug)]
pub struct Sources {
    /// `[owner] password`.
    pub password: Option<AdminPassword>,
    /// The configuration file. On an appliance it is a copy in memory.
    pub file: Option<PathBuf>,
    /// The directory with Imager's script; `None` on a Linux host.
    pub card: Option<PathBuf>,
    /// An appliance's boot disk, whose first partition has the originals of both files.
    pub disk: Option<PathBuf>,
    /// A directory that a reboot empties.
    pub run_dir: PathBuf,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Whether the node was a member when the daemon started.
    pub was_member: bool,
}

/// Sets this node's password once there is a cluster. Without one, it lets a visitor choose.
pub async fn run(
    control: Arc<Control>,
    peering: Peering,
    sources: Sources,
    warnings: HealthWarnings,
) -> ! {
    let script = imager::Script::read(&sources);
    let hash = script.as_ref().and_then(|script| script.usable_hash(&warnings));
    let set = async {
        match (&sources.password, hash) {
            (Some(password), _) => store(&control, password, &sources, &warnings).await,
            (None, Some(hash)) => imager::import(&control, &hash).await,
            (None, None) => claim_window::run(&control, &peering, &sources).await,
        }
    };
    let erase = async {
        if let Some(script) = script {
            script.erase_when_replaced(&control, &warnings).await;
        }
    };
    tokio::join!(set, erase);
    std::future::pending().await
}

/// Stores the password from `bramble.toml`, then replaces it there with its hash.
async fn store(
    control: &Control,
    password: &AdminPassword,
    sources: &Sources,
    warnings: &HealthWarnings,
) {
    let (file, disk) = (sources.file.clone(), sources.disk.clone());
    let hash = loop {
        match set_password(control, password.text()).await {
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
                Source::AdminPassword,
                format!(
                    "the admin password is still in plain text in {FILE}, readable by anyone \
                     with the SD card: remove it manually ({})",
                    chain(&*error)
                ),
            ),
        }
    }
}

/// Replaces the file atomically. It holds other secrets, so the temporary file is private.
fn write_to_file(path: &Path, hash: &str) -> Result<()> {
    let content = with_admin_password(&fs::read(path)?, hash).ok_or(NOT_FOUND)?;
    let mut file = bramble_durable::PendingFile::create_with_mode(path, 0o600)?;
    file.write_all(&content)?;
    file.file().set_permissions(fs::metadata(path)?.permissions())?;
    Ok(file.commit()?)
}

/// Overwrites the file in place, bypassing the read-only mount. Nothing else on the partition
/// changes, and it has no other writer.
fn write_to_disk(device: &Path, hash: &str) -> Result<()> {
    let (mut medium, start, length) = first_partition(device)?;
    replace_on(&mut medium, start, length, hash)
}

/// The opened disk, with the partition's offset and length in bytes.
fn first_partition(device: &Path) -> Result<(update::Disk, u64, u64)> {
    let name = device.file_name().and_then(|name| name.to_str()).ok_or("the device has no name")?;
    let card = disk::Disk::named(&SystemPaths::default(), name);
    let extent = card.extent(1).ok_or("the first partition was not found")?;
    Ok((update::Disk::open(device)?, extent.start * SECTOR, extent.length * SECTOR))
}

fn replace_on(medium: &mut dyn update::Medium, start: u64, length: u64, hash: &str) -> Result<()> {
    let mut volume = Volume::open(medium, start, length)?;
    let entry = volume.find(FILE)?;
    let mut content = with_admin_password(&volume.read(&entry)?, hash).ok_or(NOT_FOUND)?;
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
            let output = command.output().expect("dosfstools and mtools are installed");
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
