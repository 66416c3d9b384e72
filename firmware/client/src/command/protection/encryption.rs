//! `bramble protection encrypt` and `bramble protection unlock`

use anyhow::Result;
use bramble_api_types::protection::{EncryptionStatus, KeyChange, KeyRequest};
use bramble_cluster::BackupKey;
use clap::Args;

use crate::{
    api::{Client, Query},
    command::{cluster::recovery_key::KeySource, output::warn},
};

const ENCRYPTION_ROUTE: &str = "/bramble/protection/encryption";
const KEYS_ROUTE: &str = "/bramble/protection/keys";

/// Encrypt new backups.
#[derive(Debug, Args)]
pub struct Encrypt {
    #[command(flatten)]
    key: KeySource,
    /// Stop encrypting; the cluster keeps its keys for reading
    #[arg(long, conflicts_with = "key_file")]
    off: bool,
}

/// Add a key for reading backups.
#[derive(Debug, Args)]
pub struct Unlock {
    #[command(flatten)]
    key: KeySource,
}

impl Encrypt {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        if self.off {
            client.delete(ENCRYPTION_ROUTE, &Query::new()).await?;
            eprintln!(
                "Encryption is off. After a volume's next backup, its earlier snapshots also open \
                 without a key. Keep the key for the earlier stack backups."
            );
            return Ok(());
        }
        report(&send(client, ENCRYPTION_ROUTE, &self.key).await?);
        eprintln!(
            "Existing repositories and unencrypted manifests get the key at their next backup. \
             Existing archives and images, which include stack files, stay as they are.\n\
             Keep this key and earlier ones outside the cluster: a new cluster needs them."
        );
        Ok(())
    }
}

impl Unlock {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let status = send(client, KEYS_ROUTE, &self.key).await?;
        eprintln!("The cluster can now read backups that were encrypted with this key.");
        report(&status);
        Ok(())
    }
}

/// Prints whether backups are encrypted. It uses standard error, which scripts do not parse.
pub(super) fn report(status: &EncryptionStatus) {
    if !status.is_enabled {
        eprintln!("New backups are not encrypted: see `bramble protection encrypt`.");
    } else if status.unencrypted.is_empty() {
        eprintln!("New backups are encrypted with the recovery key.");
    } else {
        let names = Vec::from_iter(status.unencrypted.iter().map(String::as_str)).join(", ");
        eprintln!(
            "New backups are encrypted with the recovery key, except the archives of {names}: set \
             the label bramble.backup.format=repository on their services or volumes."
        );
    }
}

async fn send(client: &Client, route: &str, key: &KeySource) -> Result<EncryptionStatus> {
    let request = KeyRequest { recovery_key: BackupKey(key.read()?.expose()) };
    let change: KeyChange = client.post(route, &Query::new(), &request).await?;
    warn(&change.warnings);
    Ok(change.encryption)
}
