//! `bramble volume verify-backups`

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use bramble_api_types::volume::{BackupFile, BackupList, VerifiedBackups};
use bramble_cluster::{BackupName, path_volume_name};
use clap::Args;

use super::{lookup::is_id, stored::location};
use crate::{
    api::{Client, Query},
    command::{
        human::decimal_size,
        output::{print, warn},
    },
};

/// Read back and prune a volume's repositories.
#[derive(Debug, Args)]
pub struct VerifyBackups {
    /// Volume name or ID
    volume: String,
    /// Only search this location, written as in the label bramble.backup.to
    #[arg(long, value_name = "LOCATION")]
    from: Option<String>,
    /// Stop reporting the damage that is found; no backup is deleted
    #[arg(long)]
    accept: bool,
}

impl VerifyBackups {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let volume = &self.volume;
        let query = Query::new().with_optional("location", self.from.as_deref());
        let list: BackupList = client.get("/bramble/backups/files", &query).await?;
        warn(&list.warnings);
        let mut is_complete = list.warnings.is_empty();
        let mut is_intact = true;
        let mut repositories = BTreeSet::new();
        for file in &list.backups {
            let Some(name) = BackupName::parse(&file.file) else { continue };
            let is_own = name.is_named(volume)
                || is_id(&file.volume_id, volume)
                || (volume.starts_with('/') && name.is_named(&path_volume_name(volume)));
            let place = location(file);
            if !is_own || !repositories.insert((place.clone(), name.stem, name.volume)) {
                continue;
            }
            match verify(client, file, self.accept).await {
                Ok(verified) => {
                    is_intact &= verified.damaged_backups.is_empty() || verified.is_accepted;
                    print(&describe(&place, &verified))?;
                }
                Err(error) => {
                    is_complete = false;
                    warn(&[format!("{place}: {error:#}")]);
                }
            }
        }
        ensure!(
            is_intact,
            "backups of volume {volume} are damaged: the next backup repairs what the volume still \
             has, and --accept stops reporting the rest"
        );
        ensure!(is_complete, "some backups of volume {volume} may not have been verified");
        ensure!(
            !repositories.is_empty(),
            "no backup of volume {volume} was found: name a location with --from"
        );
        Ok(())
    }
}

async fn verify(client: &Client, file: &BackupFile, accepts: bool) -> Result<VerifiedBackups> {
    let query = Query::new()
        .with("node", file.node.as_str())
        .with("location", file.location.as_str())
        .with("backup", file.file.as_str())
        .with_flag("accept", accepts);
    client.post("/bramble/backups/verify", &query, &()).await
}

fn describe(place: &str, verified: &VerifiedBackups) -> String {
    if verified.backups == 0 {
        return format!("{place} has only archives, which are checked when they are restored\n");
    }
    let mut lines = vec![format!(
        "{place}: {} of {} backups intact ({} read, {} freed)",
        verified.backups.saturating_sub(verified.damaged_backups.len()),
        verified.backups,
        decimal_size(verified.read_bytes),
        decimal_size(verified.freed_bytes),
    )];
    lines.extend(verified.damaged_backups.iter().map(|name| format!("  damaged backup: {name}")));
    lines.extend(verified.damaged_files.iter().map(|path| format!("  damaged file: {path}")));
    let unnamed = verified.damaged_file_count.saturating_sub(verified.damaged_files.len());
    if unnamed > 0 {
        lines.push(format!("  and {unnamed} more"));
    }
    if verified.is_accepted {
        lines.push("  this damage has been accepted".to_owned());
    }
    lines.join("\n") + "\n"
}
