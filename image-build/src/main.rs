//! Builds the static firmware binary and SD card images.
//!
//! - `cargo flashable` builds everything that an owner needs to flash and update Raspberry Pis.
//! - `cargo firmware` builds the binary for this host and prints its path.
//! - `cargo image --board rpi --out bramble.img.zst` builds an SD card image.
//! - `cargo image lock` updates the list of Debian packages in images.
//! - `cargo update-keys` generates signing keys, and `cargo update-file` creates an OS update.
//! - `cargo update-index` lists OS updates in the index that nodes check.
//! - `cargo release` builds all release artifacts, and `cargo sign-release` signs them separately.
//!
//! Images are reproducible and need neither root nor loop devices. First, [`packages`] are fetched
//! and unpacked ([`deb`]), and [`modules`] are selected by the [`hardware`] profiles. They go with
//! the firmware into an [`initramfs`] ([`cpio`]), which goes into a slot ([`fat`]), which is
//! written twice to a [`card`].

#![forbid(unsafe_code)]

mod busybox;
mod card;
mod cpio;
mod data;
mod deb;
mod elf;
mod fat;
mod firmware;
mod flashable;
mod hardware;
mod image;
mod index;
mod initramfs;
mod keys;
mod kind;
mod modules;
mod output;
mod packages;
mod programs;
mod progress;
mod release;
mod tools;
mod update;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};

use crate::kind::{Kernel, Kind};

/// Build Bramble's firmware and SD card images
#[derive(Debug, Parser)]
// The subcommands are cargo aliases, defined in `.cargo/config.toml`.
#[command(bin_name = "cargo")]
struct CommandLine {
    #[command(subcommand)]
    verb: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Build a Raspberry Pi image with signing keys, an Imager manifest and an OS update
    Flashable(flashable::Flashable),
    /// Build the firmware as one static binary and print its path
    Firmware {
        /// Target architecture (repeatable)
        #[arg(long, default_value = std::env::consts::ARCH)]
        arch: Vec<String>,
        /// Cargo profile: `release`, or `quick` for a faster build and a larger binary
        #[arg(long, default_value = "release")]
        profile: String,
        /// Build the appliance binary, which omits the CLI
        #[arg(long)]
        card: bool,
    },
    /// Build an SD card image
    Image(Box<ImageArguments>),
    /// Generate signing keys for OS updates
    UpdateKeys(keys::UpdateKeys),
    /// Create a signed OS update from a slot image
    UpdateFile(update::UpdateFile),
    /// Create the signed index of OS updates, in their directory
    UpdateIndex(index::UpdateIndex),
    /// Build all release artifacts
    Release(release::Release),
    /// Sign the output of `cargo release --public-keys` and create its OS updates
    SignRelease(release::sign::SignRelease),
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
struct ImageArguments {
    #[command(subcommand)]
    verb: Option<ImageTask>,
    #[command(flatten)]
    order: Option<ImageOptions>,
}

#[derive(Debug, Subcommand)]
enum ImageTask {
    /// Update the lock file of Debian packages used in images
    Lock {
        /// Kernel series, such as 7.2 [default: the locked series]
        #[arg(long, value_name = "SERIES")]
        kernel: Option<String>,
        /// Lock Raspberry Pi's own kernel instead, and verify its archive with this OpenPGP key
        #[arg(long, value_name = "KEYRING", conflicts_with = "kernel")]
        raspberrypi: Option<PathBuf>,
    },
    /// Print the path of a tar archive of iptables for use in arm64 test containers
    Iptables,
    /// Print the path of a tar archive of hostapd and iw for use in arm64 test containers
    Hostapd,
    /// Print the path of a tar archive of SQLite for use in arm64 test containers
    Sqlite,
    /// Print the path of a static BusyBox binary for use in test containers
    Busybox {
        /// Target board
        #[arg(long)]
        board: Kind,
    },
}

/// The options for building an image.
#[derive(Debug, Clone, Args)]
struct ImageOptions {
    /// Target board
    #[arg(long)]
    board: Kind,
    /// Origin of the kernel
    #[arg(long, value_enum, default_value_t)]
    kernel: Kernel,
    /// Output file for the SD card image, compressed with zstd unless --raw is set
    #[arg(long, value_name = "FILE", required_unless_present = "slot")]
    out: Option<PathBuf>,
    /// Write the image as a plain sparse file
    #[arg(long)]
    raw: bool,
    /// Output file for a slot image, the payload of an OS update
    #[arg(long, value_name = "FILE")]
    slot: Option<PathBuf>,
    /// Use this static binary instead of building the firmware
    #[arg(long, value_name = "BINARY")]
    firmware: Option<PathBuf>,
    /// Cargo profile for the firmware; profiles other than `release` and `published` use faster compression
    #[arg(long, default_value = "release")]
    profile: String,
    /// Version recorded in the image
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    version: String,
    /// Minisign public key to trust for OS updates (repeatable)
    #[arg(long, value_name = "PUB")]
    trust: Vec<PathBuf>,
    /// URL of the update index that nodes check (default: none)
    #[arg(long, value_name = "URL", value_parser = index::parse_channel)]
    channel: Option<String>,
    /// Sign the output with this private key, writing FILE.minisig
    #[arg(long, value_name = "KEY", conflicts_with = "raw")]
    sign: Option<PathBuf>,
}

impl ImageOptions {
    /// The output files.
    fn files(&self) -> impl Iterator<Item = &Path> {
        [&self.out, &self.slot].into_iter().flatten().map(PathBuf::as_path)
    }
}

fn main() -> Result<()> {
    match CommandLine::parse().verb {
        Task::Firmware { arch, profile, card } => {
            let program = if card { firmware::APPLIANCE_PROGRAM } else { firmware::FULL_PROGRAM };
            for path in firmware::build_all(program, &arch, &profile)? {
                println!("{}", path.display());
            }
            Ok(())
        }
        Task::Image(arguments) => image(*arguments),
        Task::UpdateKeys(options) => options.run(),
        Task::UpdateFile(options) => options.run(),
        Task::UpdateIndex(options) => options.run(),
        Task::Flashable(options) => options.run(),
        Task::SignRelease(options) => options.run(),
        Task::Release(options) => options.run(),
    }
}

fn image(arguments: ImageArguments) -> Result<()> {
    match arguments.verb {
        Some(ImageTask::Lock { kernel, raspberrypi }) => {
            let changed = match raspberrypi {
                Some(keyring) => packages::raspberrypi::renew(&keyring)?,
                None => packages::renew::renew(kernel.as_deref())?,
            };
            for line in &changed {
                println!("{line}");
            }
            println!("{} packages changed", changed.len());
            Ok(())
        }
        Some(ImageTask::Iptables) => {
            println!("{}", busybox::iptables()?.display());
            Ok(())
        }
        Some(ImageTask::Hostapd) => {
            println!("{}", busybox::hostapd()?.display());
            Ok(())
        }
        Some(ImageTask::Sqlite) => {
            println!("{}", busybox::sqlite()?.display());
            Ok(())
        }
        Some(ImageTask::Busybox { board }) => {
            println!("{}", busybox::path(board)?.display());
            Ok(())
        }
        None => {
            let options = arguments
                .order
                .context("--board is required: see `cargo image --help` for the choices")?;
            if options.trust.is_empty() {
                eprintln!(
                    "warning: without --trust, nodes that run this image can never be updated, \
                     only reflashed: create keys with `cargo update-keys --out keys`, then add \
                     `--trust keys/current.pub --trust keys/recovery.pub`"
                );
            }
            image::build(&options)
        }
    }
}

/// Checks the owner of `/proc/self`, which needs no unsafe code.
fn is_root() -> Result<bool> {
    use std::os::unix::fs::MetadataExt;
    Ok(std::fs::metadata("/proc/self")?.uid() == 0)
}

/// The repository's root directory.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or_else(|| Path::new("."))
}
