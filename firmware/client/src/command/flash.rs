//! `bramble flash`

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;

use super::{
    human::decimal_size,
    output::{ListFormat, Table, print},
    prompt::is_confirmed,
    transfer::start_bar,
};
use crate::card::{
    checksum,
    disk::{Disk, Disks},
    image::Image,
    signature,
    writing::{Step, write},
};

/// Write a disk image to an SD card and verify it
///
/// Without a device, the command lists the removable disks. It rejects a disk that is mounted or
/// otherwise in use, and prompts before writing. If FILE.sha256 exists, the image is verified
/// against it first; with --trust, FILE.minisig must be a valid signature. Use `bramble card` to
/// write a node's settings to the SD card or the image.
#[derive(Debug, Args)]
pub struct Flash {
    /// Disk image (.img or .img.zst)
    file: Option<PathBuf>,
    /// SD card device, such as /dev/sdX or /dev/mmcblkN. All data on it is erased
    #[arg(requires = "file")]
    device: Option<PathBuf>,
    /// Require a signature by this minisign public key (repeatable; one must match)
    #[arg(long, value_name = "PUB", requires = "file")]
    trust: Vec<PathBuf>,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Output format: `table`, `json` or a template such as '{{.Device}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

impl Flash {
    pub(super) fn run(self) -> Result<()> {
        let disks = Disks::scan()?;
        let (Some(file), Some(device)) = (&self.file, &self.device) else {
            if let Some(file) = &self.file {
                // Report an invalid image before the user chooses a device.
                Image::open(file)?;
                check_signature(file, &self.trust, self.quiet)?;
            }
            return list(&disks.candidates(), self.format.clone());
        };
        let image = Image::open(file)?;
        let is_signed = check_signature(file, &self.trust, self.quiet)?;
        let disk = disks.writable(device)?;
        if !self.yes && !is_confirmed(&question(device, &disk), "--yes")? {
            bail!("nothing was written");
        }
        let bar = bar(self.quiet, "checking", image.file_length());
        let is_verified = checksum::verify(file, |count| bar.inc(count))?;
        bar.finish_and_clear();
        let bar = self::bar(self.quiet, "writing", image.file_length());
        let written = write(image, device, &disk, |step| match step {
            Step::Written(at) => bar.set_position(at),
            Step::ReadBack(at, length) => {
                bar.set_message("verifying");
                bar.set_length(length);
                bar.set_position(at);
            }
        });
        bar.finish_and_clear();
        let written = written?;
        match self.format.as_deref() {
            Some("json") => {
                let outcome = json!({
                    "device": device, "model": disk.model, "bytes": written,
                    "is_checksum_verified": is_verified, "is_signature_verified": is_signed,
                });
                print(&format!("{outcome}\n"))
            }
            _ => print(&format!(
                "Flashed {}: {} written and verified{}{}\n",
                device.display(),
                decimal_size(written),
                if is_verified { "; checksum OK" } else { "" },
                if is_signed { "; signature OK" } else { "" },
            )),
        }
    }
}

/// Verifies the signature and prints the matching key. Without trusted keys, returns `false` and
/// explains how to verify an existing signature.
pub(super) fn check_signature(file: &Path, trusted: &[PathBuf], is_quiet: bool) -> Result<bool> {
    if trusted.is_empty() {
        let signature_path = signature::path_for(file);
        if signature_path.exists() {
            eprintln!(
                "bramble: {} was not verified: pass the publisher's public key with --trust PUB",
                signature_path.display()
            );
        }
        return Ok(false);
    }
    let error_context = || format!("cannot read {}", file.display());
    let bar = bar(is_quiet, "signature", file.metadata().with_context(error_context)?.len());
    let key = signature::verify(file, trusted, |count| bar.inc(count));
    bar.finish_and_clear();
    eprintln!("bramble: {} is signed by {}", file.display(), key?.display());
    Ok(true)
}

/// The confirmation prompt before overwriting a disk.
fn question(device: &Path, disk: &Disk) -> String {
    let model = if disk.model.is_empty() { "unknown model" } else { &disk.model };
    let (device, size) = (device.display(), decimal_size(disk.size));
    format!("{device}: {model}, {size}. All data on it will be erased. Continue?")
}

fn list(disks: &[Disk], format: Option<String>) -> Result<()> {
    let mut table = Table::new(&[
        ("DEVICE", "Device"),
        ("MODEL", "Model"),
        ("SIZE", "Size"),
        ("STATE", "State"),
    ]);
    for disk in disks {
        let state = match (disk.uses.is_empty(), disk.is_read_only) {
            (false, _) => disk.uses.iter().cloned().collect::<Vec<_>>().join("; "),
            (true, true) => "write-protected".to_owned(),
            (true, false) => "ready".to_owned(),
        };
        table.row([
            ("Device", format!("/dev/{}", disk.name)),
            ("Model", disk.model.clone()),
            ("Size", decimal_size(disk.size)),
            ("Bytes", disk.size.to_string()),
            ("State", state),
        ]);
    }
    if disks.is_empty() && format.is_none() {
        return print("No removable disk found: insert the SD card.\n");
    }
    table.print(&ListFormat { format, ..ListFormat::default() })
}

/// A progress bar that counts bytes.
pub(super) fn bar(is_quiet: bool, message: &'static str, length: u64) -> ProgressBar {
    let template = "{msg:12} {bar:40} {percent}%  {bytes}/{total_bytes}  {eta} left";
    start_bar(Some(length), template, is_quiet).with_message(message)
}
