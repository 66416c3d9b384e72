//! `bramble volume backup`

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use bramble_api_types::volume::FinishedBackup;
use bramble_cluster::BackupName;
use clap::Args;
use hyper::header;

use super::{OnNode, lookup::VolumeRef};
use crate::{
    api::Client,
    command::{
        human::decimal_size,
        transfer::{check_output, save},
    },
};

/// Back up a volume.
#[derive(Debug, Args)]
pub struct Backup {
    /// Volume name or ID. Its containers are paused while files are read; for an incremental
    /// backup, only the files that change during it
    volume: String,
    /// Output file, compressed if it ends in .gz or .zst, or `-` for standard output (default:
    /// VOLUME.tar.gz, or VOLUME.dump.gz for a dump)
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Archive the files even if the label bramble.backup.command is set; implied by a .tar name
    #[arg(long)]
    files: bool,
    /// Run the scheduled backup now, to the target in the label bramble.backup.to
    #[arg(long, conflicts_with_all = ["to", "files"])]
    now: bool,
    /// Accept that the volume's backups have shrunk sharply, so that older ones expire again
    #[arg(long, requires = "now", conflicts_with_all = ["to", "files"])]
    accept_shrink: bool,
    #[command(flatten)]
    on: OnNode,
}

impl Backup {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        self.to.as_deref().map_or(Ok(()), check_output)?;
        let volume_ref = VolumeRef::find(client, &self.volume, self.on.node.as_deref()).await?;
        let VolumeRef { volume, hostname, .. } = &volume_ref;
        if self.now {
            let query = volume_ref.query().with_flag("accept-shrink", self.accept_shrink);
            let finished: FinishedBackup =
                client.post(&volume_ref.path("/backups"), &query, &()).await?;
            eprintln!("backed up volume {volume} on {hostname} to {}", destination(&finished));
            return Ok(());
        }
        let compression = self.to.as_deref().map_or("gzip", compression);
        let wants_files = self.files || self.to.as_deref().is_some_and(is_archive);
        let query =
            volume_ref.query().with("compression", compression).with_flag("files", wants_files);
        let response = client.open(&volume_ref.path("/archive"), &query).await?;
        let content = response.headers().get(header::CONTENT_TYPE);
        let kind = if content.is_some_and(|it| it == "application/x-tar") { "tar" } else { "dump" };
        let file =
            self.to.unwrap_or_else(|| format!("{}.{kind}.gz", BackupName::stem_of(volume)).into());
        ensure!(
            kind == "dump" || !is_dump(&file),
            "volume {volume} is saved as files, because no running service dumps it: use a file \
             name that ends in .tar.zst"
        );
        save(response, &file).await?;
        if file != Path::new("-") {
            eprintln!("backed up volume {volume} on {hostname} to {}", file.display());
        }
        if (kind, compression) == ("dump", "none") {
            eprintln!(
                "warning: a restore cannot detect truncation of an uncompressed dump; prefer a \
                 file name that ends in .dump.zst"
            );
        }
        Ok(())
    }
}

fn destination(FinishedBackup { file, bytes, is_snapshot }: &FinishedBackup) -> String {
    let size = decimal_size(*bytes);
    if !is_snapshot {
        return format!("{file} ({size})");
    }
    let (target, name) = file.split_at(file.rfind(['/', ':']).map_or(0, |index| index + 1));
    format!("its repository in {target} as {name} ({size} of data; only what changed was stored)")
}

/// The compression that a file name implies.
pub(super) fn compression(file: &Path) -> &'static str {
    let extension = file.extension().and_then(|it| it.to_str()).unwrap_or_default();
    match extension.to_ascii_lowercase().as_str() {
        "gz" | "tgz" => "gzip",
        "zst" | "tzst" => "zstd",
        _ => "none",
    }
}

/// Whether a file name implies a tar archive.
fn is_archive(file: &Path) -> bool {
    let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let name = name.trim_end_matches(".gz").trim_end_matches(".zst");
    [".tar", ".tgz", ".tzst"].iter().any(|extension| name.ends_with(extension))
}

/// Whether a file name implies a dump.
pub(super) fn is_dump(file: &Path) -> bool {
    let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.trim_end_matches(".gz").trim_end_matches(".zst").ends_with(".dump")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_implies_its_compression_and_kind() {
        for (name, expected) in [
            ("a.dump.tar", ("none", false)),
            ("a.TGZ", ("gzip", false)),
            ("a.tar.zst", ("zstd", false)),
            ("a/db-20261222T0300Z.dump.gz", ("gzip", true)),
            ("-", ("none", false)),
        ] {
            assert_eq!((compression(name.as_ref()), is_dump(name.as_ref())), expected, "{name}");
        }
    }
}
