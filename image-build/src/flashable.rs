//! `cargo flashable`: from source to a Raspberry Pi image that can be flashed and updated.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use clap::Args;

use crate::{
    ImageOptions, firmware, image, index, keys,
    kind::{Kernel, Kind},
    release::{self, imager},
    update::UpdateFile,
};

/// Build a Raspberry Pi image with signing keys, an Imager manifest and an OS update
#[derive(Debug, Args)]
pub(crate) struct Flashable {
    /// Output directory
    #[arg(long, value_name = "DIR", default_value = "dist")]
    out: PathBuf,
    /// Key directory; missing keys are created, and existing keys are kept
    #[arg(long, value_name = "DIR", default_value = "keys")]
    keys: PathBuf,
    /// Base URL at which Imager finds the image (default: the output directory)
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// URL of the update index that nodes check (default: none)
    #[arg(long, value_name = "URL", value_parser = index::parse_channel)]
    channel: Option<String>,
    /// Origin of the kernel
    #[arg(long, value_enum, default_value_t)]
    kernel: Kernel,
    /// Use this static binary instead of building the firmware
    #[arg(long, value_name = "BINARY")]
    firmware: Option<PathBuf>,
    /// Cargo profile for the firmware; profiles other than `release` and `published` use faster compression
    #[arg(long, default_value = "release")]
    profile: String,
}

impl Flashable {
    /// Builds the files and prints the next steps.
    pub(crate) fn run(self) -> Result<()> {
        let (board, version) = (Kind::Rpi, env!("CARGO_PKG_VERSION"));
        let created_at = firmware::source_time()?;
        fs::create_dir_all(&self.out)
            .with_context(|| format!("cannot create {}", self.out.display()))?;
        keys::create_missing(&self.keys)?;
        let key = self.keys.join(keys::SIGNING);
        keys::read_trusted_secret(&key, &self.keys)?;

        let stem = release::stem(version, board);
        let [card, update] = ["img.zst", "bup"].map(|end| self.out.join(format!("{stem}.{end}")));
        let scratch = tempfile::tempdir().context("cannot create a directory")?;
        let slot = scratch.path().join("slot.img");
        image::build(&ImageOptions {
            board,
            kernel: self.kernel,
            out: Some(card.clone()),
            raw: false,
            slot: Some(slot.clone()),
            firmware: self.firmware,
            profile: self.profile,
            version: version.to_owned(),
            trust: keys::PUBLIC.map(|name| self.keys.join(name)).into(),
            channel: self.channel,
            sign: Some(key.clone()),
        })?;
        UpdateFile::of_slot(slot, board, version, key.clone(), update.clone())?.run()?;
        index::write(std::slice::from_ref(&update), &index::changelog(version)?, &key)?;
        imager::write(&card, self.url.as_deref(), version, created_at)?;

        let manifest = self.out.join(imager::MANIFEST);
        println!("\nTo write cards, open {} in Raspberry Pi Imager.", manifest.display());
        println!("To update running nodes, upload {} in the dashboard.", update.display());
        println!(
            "Back up {}: nodes accept only updates signed with its keys.",
            self.keys.display()
        );
        Ok(())
    }
}
