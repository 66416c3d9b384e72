//! `cargo release`: builds all release artifacts into a directory.

mod contents;
pub(crate) mod imager;
mod notices;
mod package;
pub(crate) mod sign;
mod sums;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use jiff::Timestamp;

use crate::{
    ImageOptions,
    firmware::{self, APPLIANCE_PROGRAM, FULL_PROGRAM},
    image, index, keys,
    kind::{Kernel, Kind},
    output, packages, tools,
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
    /// Directory with the public keys that images trust; sign later with `cargo sign-release`
    #[arg(long, value_name = "DIR", conflicts_with = "keys")]
    public_keys: Option<PathBuf>,
    /// Base URL for downloads (default: the output directory)
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// URL of the update index that nodes check (default: none)
    #[arg(long, value_name = "URL", value_parser = index::parse_channel)]
    channel: Option<String>,
    /// Cargo profile for the firmware: `published`, or `release` to skip link-time optimization
    #[arg(long, default_value = "published")]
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
        let cargo_version = env!("CARGO_PKG_VERSION");
        anyhow::ensure!(
            self.version == cargo_version,
            "the version in Cargo.toml is {cargo_version}, not {}: update Cargo.toml or --version",
            self.version
        );
        let context = || format!("cannot create {}", self.out.display());
        fs::create_dir_all(&self.out).with_context(context)?;
        let out = self.out.canonicalize().with_context(context)?;
        let created_at = firmware::source_time()?;
        let boards = match self.boards.as_slice() {
            [] => Kind::value_variants(),
            boards => boards,
        };
        let mut names = self.copy_public_keys(&out)?;
        let key = self.keys.as_ref().map(|directory| directory.join(keys::SIGNING));
        if let Some(key) = &key {
            // Fail before the long build.
            keys::read_trusted_secret(key, &out)?;
        }
        self.require_tools(boards)?;
        let notices = notices::collect()?;
        names.extend(self.binaries(&out, &notices, created_at)?);
        for board in boards {
            names.extend(self.card(&out, *board)?);
        }
        let mirror = format!("bramble-{}-debian-packages.tar", self.version);
        packages::archive::write(&out.join(&mirror), boards)?;
        names.push(mirror);
        let mut add = |name: String, text: &str| -> Result<()> {
            output::write(&out.join(&name), text)?;
            names.push(name);
            Ok(())
        };
        let contents = contents::describe(&self.version, created_at, boards)?;
        add(format!("bramble-{}.cdx.json", self.version), &contents)?;
        add(index::NOTES.to_owned(), &index::changelog(&self.version)?)?;
        add("THIRD-PARTY-NOTICES.txt".to_owned(), &notices)?;
        if boards.contains(&Kind::Rpi) {
            let stem = stem(&self.version, Kind::Rpi);
            let (image, xz) = (out.join(format!("{stem}.img.zst")), format!("{stem}.img.xz"));
            output::xz(&out.join(&xz), &image, &self.profile)?;
            names.push(xz);
            let lists = imager::write(&image, self.url.as_deref(), &self.version, created_at)?;
            names.extend(lists.map(str::to_owned));
        }
        match key {
            Some(key) => sign::sign(&out, names, &key),
            None => sums::write(&out, names, None),
        }
    }

    fn require_tools(&self, boards: &[Kind]) -> Result<()> {
        let mut programs = vec!["dpkg-deb"];
        for arch in &self.archs {
            programs.extend(firmware::programs(arch, &self.profile));
        }
        for board in boards {
            programs.extend(firmware::programs(board.arch(), &self.profile));
            programs.extend(image::programs(*board));
        }
        tools::require(&programs)
    }

    /// The directory with the public keys that images trust.
    fn trusted(&self) -> Option<&Path> {
        self.keys.as_deref().or(self.public_keys.as_deref())
    }

    /// Publishes the public keys, so that users can verify signatures.
    fn copy_public_keys(&self, out: &Path) -> Result<Vec<String>> {
        let Some(directory) = self.trusted() else { return Ok(Vec::new()) };
        keys::read_public(directory)?;
        // Copying a file onto itself would empty it.
        if directory.canonicalize()? != out {
            keys::PUBLIC
                .iter()
                .try_for_each(|name| copy(&directory.join(name), &out.join(name)))?;
        }
        Ok(keys::PUBLIC.map(str::to_owned).into())
    }

    /// Builds the plain binaries and the Debian packages.
    fn binaries(&self, out: &Path, notices: &str, created_at: Timestamp) -> Result<Vec<String>> {
        // Generate the manual first, because its generator has the same file name as a binary.
        let manual = tempfile::tempdir().context("cannot create a directory")?;
        firmware::write_manual(manual.path(), &self.archs, &self.profile)?;
        let binaries = firmware::build_all(FULL_PROGRAM, &self.archs, &self.profile)?;
        let mut names = Vec::new();
        for (arch, binary) in self.archs.iter().zip(binaries) {
            let debian = if arch == "x86_64" { "amd64" } else { "arm64" };
            let plain = format!("bramble-{}-linux-{debian}", self.version);
            copy(&binary, &out.join(&plain))?;
            let package = format!("bramble_{}_{debian}.deb", self.version);
            package::Package {
                binary: &binary,
                manual: manual.path(),
                notices,
                version: &self.version,
                architecture: debian,
                created_at,
            }
            .write(&out.join(&package))?;
            names.extend(copy_symbols(&binary, out, &plain)?);
            names.extend([plain, package]);
        }
        Ok(names)
    }

    /// Builds an SD card image and, if it can be updated, the slot image for its OS update.
    fn card(&self, out: &Path, board: Kind) -> Result<Vec<String>> {
        let stem = stem(&self.version, board);
        let card = format!("{stem}.img.zst");
        let slot = self.trusted().map(|_| format!("{stem}.slot"));
        let init = firmware::build(APPLIANCE_PROGRAM, board.arch(), &self.profile)?;
        let symbols = copy_symbols(&init, out, &stem)?;
        image::build(&ImageOptions {
            board,
            kernel: Kernel::Debian,
            out: Some(out.join(&card)),
            raw: false,
            slot: slot.as_ref().map(|name| out.join(name)),
            firmware: Some(init),
            profile: self.profile.clone(),
            version: self.version.clone(),
            trust: keys::PUBLIC
                .iter()
                .filter_map(|name| Some(self.trusted()?.join(name)))
                .collect(),
            channel: self.channel.clone(),
            sign: None,
        })?;
        Ok([Some(card), slot, symbols].into_iter().flatten().collect())
    }
}

/// The name of a board's files, without the extension.
pub(crate) fn stem(version: &str, board: Kind) -> String {
    format!("bramble-{version}-{board}")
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
