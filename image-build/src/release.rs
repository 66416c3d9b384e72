//! `cargo release`: builds all release artifacts into a directory.

mod contents;
mod imager;
mod package;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use jiff::Timestamp;

use crate::{
    Order,
    firmware::{self, CARD, WHOLE},
    image, keys,
    kind::Kind,
    output,
    packages::sha256,
    update::UpdateFile,
};

/// The architectures that are released, as Rust calls them.
const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];

/// Build all release artifacts: SD card images, binaries, Debian packages and metadata
#[derive(Debug, Args)]
pub(crate) struct Release {
    /// Output directory
    #[arg(long, value_name = "DIR", default_value = "dist")]
    out: PathBuf,
    /// Key directory from `cargo update-keys`; the current key signs, and images trust both keys
    #[arg(long, value_name = "DIR")]
    keys: Option<PathBuf>,
    /// Base URL for downloads (default: the output directory)
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Cargo profile for the firmware
    #[arg(long, default_value = "release")]
    profile: String,
    /// Release version; must match Cargo.toml
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    version: String,
    /// Architecture to build binaries and packages for (repeatable)
    #[arg(long = "arch", default_values = ARCHITECTURES, value_parser = ARCHITECTURES)]
    archs: Vec<String>,
    /// Board to build an image for (repeatable; default: all)
    #[arg(long = "board")]
    boards: Vec<Kind>,
}

impl Release {
    /// Builds all artifacts. Other files in the directory are kept.
    pub(crate) fn run(&self) -> Result<()> {
        let own = env!("CARGO_PKG_VERSION");
        anyhow::ensure!(
            self.version == own,
            "the version in Cargo.toml is {own}, not {}: update Cargo.toml or --version",
            self.version
        );
        let cannot = || format!("cannot create {}", self.out.display());
        fs::create_dir_all(&self.out).with_context(cannot)?;
        let out = self.out.canonicalize().with_context(cannot)?;
        let made_at = firmware::source_time()?;
        let boards = match self.boards.as_slice() {
            [] => Kind::value_variants(),
            boards => boards,
        };
        let mut names = self.binaries(&out, made_at)?;
        for board in boards {
            names.extend(self.card(&out, *board)?);
        }
        let mut add = |name: String, text: &str| -> Result<()> {
            output::write(&out.join(&name), text)?;
            names.push(name);
            Ok(())
        };
        let contents = contents::describe(&self.version, made_at, boards)?;
        add(format!("bramble-{}.cdx.json", self.version), &contents)?;
        if boards.contains(&Kind::Rpi) {
            let url = self.url.clone().unwrap_or_else(|| format!("file://{}", out.display()));
            let image = out.join(self.card_name(Kind::Rpi));
            add(imager::ICON_NAME.to_owned(), imager::ICON)?;
            add("os_list.json".to_owned(), &imager::offer(&image, &url, &self.version, made_at)?)?;
        }
        self.sum(&out, names)
    }

    /// Builds the plain binaries and the Debian packages.
    fn binaries(&self, out: &Path, made_at: Timestamp) -> Result<Vec<String>> {
        // Generate the manual first, because its generator has the same file name as a binary.
        let manual = tempfile::tempdir().context("cannot create a directory")?;
        firmware::write_manual(manual.path())?;
        let binaries = firmware::build_all(WHOLE, &self.archs, &self.profile)?;
        let mut names = Vec::new();
        for (arch, binary) in self.archs.iter().zip(binaries) {
            let debian = if arch == "x86_64" { "amd64" } else { "arm64" };
            let plain = format!("bramble-{}-linux-{debian}", self.version);
            copy(&binary, &out.join(&plain))?;
            let package = format!("bramble_{}_{debian}.deb", self.version);
            package::Package {
                binary: &binary,
                manual: manual.path(),
                version: &self.version,
                architecture: debian,
                made_at,
            }
            .write(&out.join(&package))?;
            names.extend(copy_symbols(&binary, out, &plain)?);
            names.extend([plain, package]);
        }
        Ok(names)
    }

    /// Builds an SD card image and the matching OS update.
    fn card(&self, out: &Path, board: Kind) -> Result<Vec<String>> {
        let folder = tempfile::tempdir().context("cannot create a directory")?;
        let slot = folder.path().join("slot.img");
        let mut names = vec![self.card_name(board)];
        let key = |name: &str| self.keys.as_ref().map(|keys| keys.join(name));
        let init = firmware::build(CARD, board.arch(), &self.profile)?;
        names.extend(copy_symbols(&init, out, &format!("bramble-{}-{board}", self.version))?);
        image::build(&Order {
            board,
            out: Some(out.join(&names[0])),
            raw: false,
            slot: Some(slot.clone()),
            firmware: Some(init),
            profile: self.profile.clone(),
            version: self.version.clone(),
            trust: ["current.pub", "recovery.pub"].into_iter().filter_map(key).collect(),
            sign: key("current.key"),
        })?;
        if let Some(key) = key("current.key") {
            let name = format!("bramble-{}-{board}.bup", self.version);
            UpdateFile::of_slot(slot, board, &self.version, key, out.join(&name))?.run()?;
            names.push(name);
        }
        Ok(names)
    }

    fn card_name(&self, board: Kind) -> String {
        format!("bramble-{}-{board}.img.zst", self.version)
    }

    /// Writes `SHA256SUMS`, as `sha256sum -c` reads it, signed if there is a key.
    fn sum(&self, out: &Path, mut names: Vec<String>) -> Result<()> {
        names.sort();
        let line = |name: &String| -> Result<String> {
            let bytes = output::read(&out.join(name))?;
            Ok(format!("{}  {name}\n", sha256(&bytes)))
        };
        let sums = names.iter().map(line).collect::<Result<String>>()?;
        let key = self.keys.as_ref().map(|keys| keys::read_secret(&keys.join("current.key")));
        let path = out.join("SHA256SUMS");
        output::write(&path, &sums)?;
        output::sign(&path, sums.as_bytes(), key.transpose()?.as_ref())?;
        print!("{}:\n{sums}", path.display());
        Ok(())
    }
}

/// Publishes the symbols of a binary as `STEM.symbols`, and returns that name.
fn copy_symbols(binary: &Path, out: &Path, stem: &str) -> Result<Option<String>> {
    let Some(symbols) = firmware::symbols(binary) else { return Ok(None) };
    let name = format!("{stem}.symbols");
    copy(&symbols, &out.join(&name))?;
    Ok(Some(name))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).map(drop).with_context(|| format!("cannot write {}", to.display()))
}
