//! The owner's password on a board's card: the cluster takes it, and its hash takes its place.

use std::{
    convert::Infallible,
    fs,
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use bramble_config::{OwnerPassword, with_owner_password};
use bramble_control::{Control, admin::set_password};
use bramble_host::{Places, disk, fat32::Volume, update};
use bramble_node::HealthWarnings;
use tokio::time::sleep;
use tracing::{debug, info};

/// The card's settings.
const FILE: &str = "bramble.toml";
/// Bytes of a sector, in which the kernel counts.
const SECTOR: u64 = 512;
/// Between two attempts to tell the cluster.
const TELL_AGAIN: Duration = Duration::from_secs(5);

/// Where the settings are that the daemon reads.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// Their file. An appliance's is a copy that lives until the board is switched off.
    pub(crate) file: Option<PathBuf>,
    /// The disk whose first partition has them, on an appliance. It is mounted read-only.
    pub(crate) disk: Option<PathBuf>,
}

/// Makes the password the owner's, as soon as there is a cluster, and hides it where it stands.
pub(crate) async fn keep_password(
    control: Arc<Control>,
    password: OwnerPassword,
    settings: Settings,
    problems: HealthWarnings,
) -> Result<Infallible> {
    let hash = loop {
        match set_password(&control, password.text()).await {
            Ok(hash) => break hash,
            Err(error) => debug!(%error, "the admin password is not yet stored in the cluster"),
        }
        sleep(TELL_AGAIN).await;
    };
    if hash != password.text() {
        let written = bramble_threads::spawn_blocking(move || hide(&settings, &hash)).await;
        match written.context("failed to write the configuration")? {
            Ok(()) => info!("replaced the admin password in {FILE} with its hash"),
            Err(error) => problems.add(
                "owner",
                format!(
                    "the admin password is still in plain text in {FILE}, readable by anyone \
                     with the SD card: remove it manually ({error:#})"
                ),
            ),
        }
    }
    std::future::pending().await
}

fn hide(settings: &Settings, hash: &str) -> Result<()> {
    if let Some(disk) = &settings.disk {
        write_to_card(disk, hash)?;
    }
    settings.file.as_ref().map_or(Ok(()), |file| write_to_file(file, hash))
}

/// Puts a new file in the old one's place. It holds other secrets, so nobody may read it meanwhile.
fn write_to_file(path: &Path, hash: &str) -> Result<()> {
    let content = with_owner_password(&fs::read(path)?, hash)
        .context("cannot locate the password in the file")?;
    let mut file = bramble_durable::PendingFile::create_with_mode(path, 0o600)?;
    file.write_all(&content)?;
    file.file().set_permissions(fs::metadata(path)?.permissions())?;
    Ok(file.commit()?)
}

/// Overwrites the file in place, past the file system that is mounted: nothing else on the partition
/// changes, and nobody else writes there.
fn write_to_card(device: &Path, hash: &str) -> Result<()> {
    let name =
        device.file_name().and_then(|name| name.to_str()).context("the device has no name")?;
    let card = disk::Disk::named(&Places::default(), name);
    let extent = card.extent(1).context("the first partition was not found")?;
    let mut medium = update::Disk::open(device)?;
    replace_on(&mut medium, extent.start * SECTOR, extent.length * SECTOR, hash)
}

fn replace_on(medium: &mut dyn update::Medium, start: u64, length: u64, hash: &str) -> Result<()> {
    let mut volume = Volume::open(medium, start, length)?;
    let entry = volume.find(FILE)?;
    let mut content = with_owner_password(&volume.read(&entry)?, hash)
        .context("cannot locate the password in the file")?;
    // The file may end in padding that it needs no more.
    while content.ends_with(b"\n\n") {
        content.pop();
    }
    Ok(volume.replace(&entry, &content)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_files_password_gives_way_and_nobody_else_may_read_it() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        fs::write(&path, "[owner]\npassword = \"open sesame\"\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        write_to_file(&path, "hash").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "[owner]\npassword = \"hash\"\n");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(write_to_file(&folder.path().join("none"), "hash").is_err());
    }

    #[test]
    fn a_utf16_file_keeps_its_encoding() {
        let utf16 = |password: &str| -> Vec<u8> {
            let text = format!("\u{feff}[owner]\r\npassword = {password}\r\n");
            text.encode_utf16().flat_map(u16::to_le_bytes).collect()
        };
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        fs::write(&path, utf16("“open sesame”")).unwrap();
        write_to_file(&path, "a-longer-hash").unwrap();
        assert_eq!(fs::read(&path).unwrap(), utf16("\"a-longer-hash\""));
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn a_cards_password_gives_way_in_place() {
        use std::process::Command;
        let run = |command: &mut Command| {
            let output = command.output().expect("dosfstools and mtools are there");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            output.stdout
        };
        let folder = tempfile::tempdir().unwrap();
        let (card, toml) = (folder.path().join("card"), folder.path().join(FILE));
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
