//! `bramble cluster backup` and `bramble cluster restore`

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bramble_api_types::{
    cluster_backup::{RECOVERY_KEY_HEADER, Restored},
    json::rfc3339,
};
use bramble_cluster::counted;
use bramble_recovery::{Contents, ReadError, RecoveryKey, decode_state, read_backup};
use clap::Args;

use super::recovery_key::{KeySource, holds_key};
use crate::{
    api::{Client, Query, collect, no_body},
    command::{
        output::{print, warn},
        transfer::{body, check_output, open, progress, save, save_verified},
    },
};

/// Back up the cluster.
#[derive(Debug, Args)]
pub struct Backup {
    /// Output file, or `-` for standard output
    file: PathBuf,
    /// Leave out images whose nodes are all down, instead of failing
    #[arg(long)]
    skip_unavailable: bool,
    #[command(flatten)]
    key: KeySource,
}

/// Restore a cluster backup.
#[derive(Debug, Args)]
pub struct Restore {
    /// Backup file, or `-` for standard input
    file: PathBuf,
    /// Only verify the file and the key; needs no cluster
    #[arg(long)]
    verify: bool,
    #[command(flatten)]
    key: KeySource,
}

impl Backup {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let file = &self.file;
        check_output(file)?;
        ensure!(
            !holds_key(file),
            "{} holds a recovery key: choose another output file",
            file.display()
        );
        let key = self.key.read()?;
        let query = Query::new().with_flag("skip-unavailable", self.skip_unavailable);
        let secret = (RECOVERY_KEY_HEADER, key.expose());
        let response =
            client.post_with_secret("/bramble/cluster/backup", &query, secret, no_body()).await?;
        if file == Path::new("-") {
            save(response, file).await?;
        } else {
            let contents = save_verified(response, file, |new| verify(&key, new)).await?;
            let images = counted(contents.manifest.images.len(), "image");
            eprintln!("Backed up the cluster state and {images} to {}.", file.display());
        }
        eprintln!(
            "Volume data is not included: see `bramble volume backup` and `bramble offsite`."
        );
        Ok(())
    }
}

impl Restore {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        ensure!(
            self.file != Path::new("-") || !self.key.is_standard_input(),
            "the backup and the key cannot both come from standard input"
        );
        let (reader, length) = open(&self.file).await?;
        let key = self.key.read()?;
        if self.verify {
            let Contents { manifest, state } = verify(&key, &self.file)?;
            let backup = decode_state(&state)?;
            let counts = summary(
                backup.content.services.len(),
                backup.content.stacks.len(),
                manifest.images.len(),
            );
            return print(&format!(
                "The backup of {} is intact: {counts}.\n",
                rfc3339(backup.taken_at)
            ));
        }
        let (bar, query, secret) =
            (progress(length, false), Query::new(), (RECOVERY_KEY_HEADER, key.expose()));
        let response = client
            .post_with_secret("/bramble/cluster/restore", &query, secret, body(reader, &bar))
            .await;
        bar.finish_and_clear();
        let restored = serde_json::from_slice(&collect(response?).await?);
        report(&restored.context("invalid response from the node")?)
    }
}

/// Authenticates a whole file, and warns about the images that it lacks.
fn verify(key: &RecoveryKey, file: &Path) -> Result<Contents> {
    let input: Box<dyn Read> = if file == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(file).with_context(|| format!("cannot read {}", file.display()))?)
    };
    let contents = read_backup::<ReadError>(key, input, |_| Ok(()), |_| Ok(()))?;
    let skipped = contents.manifest.skipped.iter();
    warn(&Vec::from_iter(skipped.map(|it| format!("image {} is not in the backup", it.label()))));
    Ok(contents)
}

fn report(restored: &Restored) -> Result<()> {
    warn(&restored.warnings);
    let counts = summary(restored.services, restored.stacks, restored.images);
    print(&format!("Restored the backup of {}: {counts}.\n", restored.taken_at))?;
    if restored.waiting_volumes.is_empty() {
        return Ok(());
    }
    print(&format!(
        "\nServices wait for the data of these volumes, if they mount them:\n  {}\nRestore each with \
         `bramble volume restore`, or start empty with `bramble volume discard`.\n",
        restored.waiting_volumes.join("\n  ")
    ))
}

fn summary(services: usize, stacks: usize, images: usize) -> String {
    [counted(services, "service"), counted(stacks, "stack"), counted(images, "image")].join(", ")
}
