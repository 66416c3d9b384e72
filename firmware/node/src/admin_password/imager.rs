//! The password from Raspberry Pi Imager. It stays on the SD card until the cluster has a hash of
//! its own: before the first sign-in, a new cluster may still dissolve into another.

use std::{fs, path::PathBuf, time::Duration};

use bramble_cluster::chain;
use bramble_config::imager_password;
use bramble_control::{Control, admin, password::crypt};
use bramble_host::{SystemPaths, boot::read_imager_script, fat32::Volume};
use bramble_planner::problems::Source;
use tokio::time::sleep;
use tracing::{debug, info};

use super::{RETRY_INTERVAL, Result, Sources, first_partition};
use crate::HealthWarnings;

const FILE: &str = "firstrun.sh";
/// Short, because the sign-in page waits for the import.
const IMPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A script that holds a hash, or what an interrupted erasure left of one.
pub(super) struct Script {
    hash: Option<String>,
    path: PathBuf,
    disk: Option<PathBuf>,
}

impl Script {
    pub(super) fn read(sources: &Sources) -> Option<Self> {
        let paths = SystemPaths { card: sources.card.clone()?, ..SystemPaths::default() };
        let script = read_imager_script(&paths).into_bytes();
        imager_password::erased(&script)?;
        let hash = imager_password::hash(&script);
        Some(Self { hash, path: paths.card.join(FILE), disk: sources.disk.clone() })
    }

    /// The hash, or a health warning that says why it cannot be used.
    pub(super) fn usable_hash(&self, warnings: &HealthWarnings) -> Option<String> {
        let Err(error) = crypt::check(self.hash.as_ref()?) else { return self.hash.clone() };
        let warning = format!(
            "Raspberry Pi Imager's password cannot be used: {error}; choose one on the dashboard, \
             or set [owner] password in bramble.toml"
        );
        warnings.add(Source::ImagerPassword, warning);
        None
    }

    pub(super) async fn erase_when_replaced(self, control: &Control, warnings: &HealthWarnings) {
        while !admin::status(control).await.is_ok_and(|it| it.has_password && !it.is_imported) {
            sleep(RETRY_INTERVAL).await;
        }
        warnings.set(Source::ImagerPassword, Vec::new());
        match bramble_threads::blocking(move || self.erase()).await {
            Ok(()) => info!("erased Raspberry Pi Imager's password from {FILE}"),
            Err(error) => warnings.add(
                Source::ImagerPassword,
                format!(
                    "the hash of Raspberry Pi Imager's password is still in {FILE} on the SD \
                     card: reboot the node to try again, or remove it manually ({})",
                    chain(&*error)
                ),
            ),
        }
    }

    /// On an SD card, the file keeps its length and its sectors, so no metadata is written.
    fn erase(&self) -> Result<()> {
        if let Some(device) = &self.disk {
            let (mut medium, start, length) = first_partition(device)?;
            let mut volume = Volume::open(&mut medium, start, length)?;
            let entry = volume.find(FILE)?;
            if let Some(content) = imager_password::erased(&volume.read(&entry)?) {
                volume.replace(&entry, &content)?;
            }
        } else if let Some(content) = imager_password::erased(&fs::read(&self.path)?) {
            bramble_durable::write_with_mode(&self.path, &content, 0o600)?;
        }
        Ok(())
    }
}

/// Returns once the cluster has this password or another.
pub(super) async fn import(control: &Control, hash: &str) {
    while let Err(error) = admin::import_password(control, hash).await {
        debug!(%error, "Raspberry Pi Imager's password is not yet stored in the cluster");
        sleep(IMPORT_INTERVAL).await;
    }
}
