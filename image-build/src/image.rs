//! Builds an SD card image.

mod dtc;
mod kernel_module;
mod overlays;
mod settings_partition;
mod slot;
mod vendor_kernel;

use std::{collections::BTreeSet, io::Write, path::Path};

use anyhow::Result;
use bramble_host::slot::Slot;
use flate2::{Compression, GzBuilder};

use self::{
    overlays::{BoardTree, Overlays},
    slot::BootFiles,
};
use crate::{
    ImageOptions,
    card::Card,
    data,
    deb::Tree,
    fat::Volume,
    firmware, hardware, initramfs, keys,
    kind::{Kernel, Kind},
    modules::Modules,
    output, packages,
    packages::{Lock, Locked, raspberrypi},
    tools,
};

/// The largest uncompressed initramfs that fits a slot.
const SLOT_INITRAMFS_BYTES: usize = 96 << 20;
/// The largest initramfs that keeps slot B within the compression window of slot A.
const WINDOW_INITRAMFS_BYTES: usize = 40 << 20;
/// The volume labels and serial numbers of the slots.
const LABEL_A: (&str, u32) = ("BRAMBLE-A", 0xb4a4_b1e1);
const LABEL_B: (&str, u32) = ("BRAMBLE-B", 0xb4a4_b1e2);
/// An update may go to either slot, so its image names neither.
const LABEL_UPDATE: (&str, u32) = ("BRAMBLE-OS", 0xb4a4_b1e3);

/// A row of the image's size summary.
struct SummaryRow {
    label: String,
    bytes: usize,
}

/// Builds the requested images and prints a summary.
pub(crate) fn build(options: &ImageOptions) -> Result<()> {
    let kind = options.board;
    options.files().try_for_each(output::probe)?;
    let key = options.sign.as_deref().map(keys::read_secret).transpose()?;
    require_tools(options)?;
    let Unpacked { locked, tree, vendor } = Unpacked::new(options)?;
    let locked = Vec::from_iter(&locked);
    let licences = initramfs_packages(&locked);

    let binary = match &options.firmware {
        Some(path) => path.clone(),
        None => firmware::build(firmware::APPLIANCE_PROGRAM, kind.arch(), &options.profile)?,
    };
    let binary = output::read(&binary)?;
    let modules = Modules::new(&tree)?;
    let directory = crate::root().join("hardware");
    let mut boards = hardware::boards(&directory, kind.boards())?;
    let mut features = hardware::features(&directory)?;
    if let Some(vendor) = &vendor {
        let absent = vendor.adapt_modules(&modules, &mut boards, &mut features)?;
        println!("left out, because this kernel lacks them: {}", absent.join(" "));
    }
    let data = data::empty()?;
    let inputs = initramfs::Inputs {
        kind,
        packages: &tree,
        modules: &modules,
        boards: boards.values().collect(),
        features: features.values().filter(|feature| feature.is_for(&kind.to_string())).collect(),
        binary: &binary,
        version: &options.version,
        data: &gzip(&data)?,
        trust: &read_trusted_keys(options)?,
        channel: options.channel.as_deref(),
        licences: &licences,
    };
    let (archive, summary) = initramfs::build(&inputs)?;
    let initramfs_bytes = archive.len();
    let boot = match &vendor {
        Some(vendor) => vendor.boot_files(&tree, &modules.release)?,
        None => boot_files(kind, &inputs, &summary.compatible)?,
    };
    let command_line = boot.command_line.clone();
    let slot = slot::Slot {
        kind,
        packages: &tree,
        modules: &modules,
        boot,
        initramfs: compress_if_needed(options, archive)?,
        version: &options.version,
        licences: &locked,
    };
    let slot = slot.volume(LABEL_A.0, LABEL_A.1)?;

    let mut lines = initramfs_lines(&options.version, binary.len(), &summary, initramfs_bytes);
    lines.extend(
        slot.files().map(|(path, bytes)| SummaryRow { label: format!("slot: {path}"), bytes }),
    );
    println!("{kind}: Linux {}, {} boards", modules.release, boards.len());
    print_summary(&lines);

    let settings = settings_partition::volume(kind, &tree)?;
    write(options, key.as_ref(), &Parts { settings, slot, command_line, data })
}

/// The packages of an image, and their files.
struct Unpacked {
    locked: Vec<Locked>,
    tree: Tree,
    /// The profile of Raspberry Pi's kernel, if the image has that.
    vendor: Option<vendor_kernel::Profile>,
}

impl Unpacked {
    fn new(options: &ImageOptions) -> Result<Self> {
        let lock = Lock::read()?;
        let mut debian = packages(options.board, &lock)?;
        if options.kernel == Kernel::Debian {
            let mut tree = packages::unpack(&debian)?;
            if options.board == Kind::Rpi {
                kernel_module::add_to(&mut tree, &lock)?;
            }
            return Ok(Self { locked: debian.into_iter().cloned().collect(), tree, vendor: None });
        }
        anyhow::ensure!(options.board == Kind::Rpi, "--kernel raspberrypi needs --board rpi");
        let mut locked = raspberrypi::read_lock()?.package;
        debian.retain(|package| !package.name.starts_with("linux-"));
        let mut tree = packages::unpack(&debian)?;
        for package in &locked {
            tree.unpack(&raspberrypi::fetch(package)?)?;
        }
        vendor_kernel::normalize(&mut tree)?;
        locked.extend(debian.into_iter().cloned());
        Ok(Self { locked, tree, vendor: Some(vendor_kernel::Profile::read()?) })
    }
}

/// The contents of a card's partitions.
struct Parts {
    settings: Volume,
    slot: Volume,
    command_line: String,
    data: Vec<u8>,
}

/// Writes the requested slot image and card image.
fn write(options: &ImageOptions, key: Option<&minisign::SecretKey>, parts: &Parts) -> Result<()> {
    if let Some(path) = &options.slot {
        output::plain(path, &parts.slot.renamed(LABEL_UPDATE.0, LABEL_UPDATE.1).bytes()?, key)?;
    }
    let Some(path) = &options.out else { return Ok(()) };
    let card = Card {
        boot: parts.settings.bytes()?,
        // Place the files close to their copies in slot B, within zstd's window, which halves
        // the compressed size.
        slot_a: labelled_for_slot(parts, Slot::A).bytes_at_end()?,
        slot_b: labelled_for_slot(parts, Slot::B).bytes()?,
        data: parts.data.clone(),
    };
    match options.raw {
        true => output::raw(path, &card),
        false => output::card(path, &card, key, &options.profile),
    }
}

/// The external programs that pack a built firmware into an image.
pub(crate) fn programs(kind: Kind) -> Vec<&'static str> {
    if kind == Kind::Rpi { vec!["mke2fs", "dtc", tools::ARM64_COMPILER] } else { vec!["mke2fs"] }
}

fn require_tools(options: &ImageOptions) -> Result<()> {
    let mut programs = programs(options.board);
    if options.firmware.is_none() {
        programs.extend(firmware::programs(options.board.arch(), &options.profile));
    }
    tools::require(&programs)
}

/// A copy of the slot that names itself, which older bootloaders do not report.
fn labelled_for_slot(parts: &Parts, slot: Slot) -> Volume {
    let (label, id) = match slot {
        Slot::A => LABEL_A,
        Slot::B => LABEL_B,
    };
    let mut volume = parts.slot.renamed(label, id);
    volume.file("cmdline.txt", slot.label(&parts.command_line));
    volume
}

/// Compresses an emulated board's initramfs only if necessary, because that slows its boot.
fn compress_if_needed(options: &ImageOptions, archive: Vec<u8>) -> Result<Vec<u8>> {
    let limit = if options.raw { SLOT_INITRAMFS_BYTES } else { WINDOW_INITRAMFS_BYTES };
    if options.board == Kind::Rpi || archive.len() <= limit {
        return Ok(archive);
    }
    let mut compressed = zstd::bulk::compress(&archive, 1)?;
    // The kernel reads an appended archive only at this alignment.
    compressed.resize(compressed.len().next_multiple_of(4), 0);
    Ok(compressed)
}

/// The table's lines for the parts of the initramfs.
fn initramfs_lines(
    version: &str,
    binary_bytes: usize,
    summary: &initramfs::Summary,
    total_bytes: usize,
) -> Vec<SummaryRow> {
    vec![
        SummaryRow { label: format!("firmware {version}"), bytes: binary_bytes },
        SummaryRow {
            label: format!("{} kernel modules", summary.modules),
            bytes: summary.module_bytes,
        },
        SummaryRow { label: "radio firmware".to_owned(), bytes: summary.firmware_bytes },
        SummaryRow { label: "Debian programs".to_owned(), bytes: summary.program_bytes },
        SummaryRow { label: "initramfs (total)".to_owned(), bytes: total_bytes },
    ]
}

/// The names of the packages that have files in the initramfs.
fn initramfs_packages(locked: &[&Locked]) -> Vec<String> {
    locked
        .iter()
        .map(|locked| locked.name.clone())
        .filter(|name| !name.starts_with("linux-base") && !name.starts_with("linux-binary"))
        .collect()
}

/// The boot files for Debian's kernel.
fn boot_files(
    kind: Kind,
    inputs: &initramfs::Inputs<'_>,
    drivers: &BTreeSet<String>,
) -> Result<BootFiles> {
    Ok(BootFiles {
        config: kind.settings(),
        command_line: kind.command_line().to_owned(),
        trees: inputs.boards.iter().flat_map(|board| board.dtb.clone()).collect(),
        overlays: checked_overlays(kind, inputs, drivers)?,
    })
}

/// The device tree overlays by their path in a slot, checked against the image's trees and drivers.
fn checked_overlays(
    kind: Kind,
    inputs: &initramfs::Inputs<'_>,
    drivers: &BTreeSet<String>,
) -> Result<Vec<(String, Vec<u8>)>> {
    if kind != Kind::Rpi {
        return Ok(Vec::new());
    }
    let mut trees = Vec::new();
    for board in &inputs.boards {
        for name in &board.dtb {
            let blob = inputs.modules.device_tree(name)?;
            trees.push(BoardTree { name, soc: &board.soc, blob });
        }
    }
    let overlays = Overlays::load(&crate::root().join("hardware/overlays"), inputs.packages)?;
    overlays.check(&trees, kind.settings(), drivers)?;
    Ok(overlays.files())
}

/// The packages whose files an image has.
pub(crate) fn packages(kind: Kind, lock: &Lock) -> Result<Vec<&Locked>> {
    let features = hardware::features(&crate::root().join("hardware"))?;
    let features = features.values().filter(|feature| feature.is_for(&kind.to_string()));
    let mut names = base_packages(kind).to_vec();
    for name in features.flat_map(|feature| &feature.packages) {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    names.iter().map(|name| lock.find(name, kind.debian_arch())).collect()
}

fn base_packages(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Rpi => &[
            "linux-base",
            "linux-binary",
            "linux-modules",
            "e2fsck-static",
            "raspi-firmware",
            "firmware-brcm80211",
            "wireless-regdb",
        ],
        Kind::QemuArm64 | Kind::QemuX86 => {
            &["linux-base", "linux-binary", "linux-modules", "e2fsck-static"]
        }
    }
}

fn read_trusted_keys(options: &ImageOptions) -> Result<Vec<(String, Vec<u8>)>> {
    let read = |path: &std::path::PathBuf| {
        let key = output::read(path)?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        Ok((format!("{name}.pub"), key))
    };
    options.trust.iter().map(read).collect()
}

/// Compresses reproducibly, without a timestamp or file name.
pub(crate) fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzBuilder::new().mtime(0).write(Vec::new(), Compression::best());
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}

fn print_summary(lines: &[SummaryRow]) {
    let width = lines.iter().map(|line| line.label.len()).max().unwrap_or_default();
    for line in lines {
        println!("  {:width$}  {:>10}", line.label, size(line.bytes as u64));
    }
}

/// Formats a size for display.
pub(crate) fn size(bytes: u64) -> String {
    const STEP: u64 = 1000;
    if bytes < STEP {
        return format!("{bytes} B");
    }
    if bytes < STEP * STEP {
        return format!("{}.{} kB", bytes / STEP, bytes % STEP / 100);
    }
    format!("{}.{} MB", bytes / (STEP * STEP), bytes % (STEP * STEP) / (STEP * STEP / 10))
}

/// The last component of a path, for display.
pub(crate) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_short() {
        assert_eq!(size(999), "999 B");
        assert_eq!(size(12_345), "12.3 kB");
        assert_eq!(size(45_678_901), "45.6 MB");
    }

    #[test]
    fn compression_is_reproducible() {
        let first = gzip(b"the same").unwrap();
        assert_eq!(first, gzip(b"the same").unwrap());
        assert_eq!(first[4..8], [0; 4], "no timestamp");
    }
}
