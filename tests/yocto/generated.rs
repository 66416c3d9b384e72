//! The files of the Yocto layer that are derived from `hardware/` and the workspace.
//!
//! `hardware/` describes Debian's kernel, and the layer uses Raspberry Pi's. An overlay or firmware
//! file without a known counterpart is an error, so that the layer omits nothing unnoticed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bramble_host::status_file;
use bramble_tests::yocto::crates_of;
use serde::{Deserialize, de::DeserializeOwned};

const HEADER: &str = "# Generated from hardware/ by `cargo yocto-crates write`. Do not edit.\n";
/// Raspberry Pi's kernel has its own mailbox driver.
const MAILBOX_MODULE: &str = "bramble_firmware";
/// The source file with the kernel command line of the Pi image.
const COMMAND_LINE: &str = "image-build/src/kind.rs";

/// The keys of a feature or a board profile that the layer uses.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Profile {
    boot: Vec<String>,
    modules: Vec<String>,
    firmware: Vec<String>,
    only: Vec<String>,
}

/// Each generated file's path in the layer, and its text.
pub(crate) fn files(checkout: &Path) -> Result<Vec<(&'static str, String)>> {
    let config = vendor_config(&read(&checkout.join("hardware/config.txt"))?)?;
    Ok(vec![
        ("conf/bramble-hardware.inc", variables(checkout, &config)?),
        ("recipes-bramble/bramble-card/files/config.txt", config),
        ("recipes-bramble/bramble-card/files/status.txt", status_file::NEVER_BOOTED.to_owned()),
        ("recipes-bramble/bramble/bramble-crates.inc", crates(checkout)?),
    ])
}

/// The recipe's crate list.
pub(crate) fn crates(checkout: &Path) -> Result<String> {
    crates_of(&read(&checkout.join("Cargo.lock"))?)
        .map_err(|error| anyhow!("invalid Cargo.lock: {error}"))
}

/// Translates `config.txt` for Raspberry Pi's kernel and overlays.
pub(crate) fn vendor_config(config: &str) -> Result<String> {
    let mut text = HEADER.to_owned();
    for line in config.lines() {
        text += match line.split_once('=') {
            // These only adapt the boot firmware and the device tree to a mainline kernel.
            Some(("upstream_kernel" | "os_check", _) | ("dtoverlay", "pi5-board")) => continue,
            Some(("dtoverlay", "ramoops-pi3")) => "dtoverlay=ramoops",
            Some(("dtoverlay", "ramoops-pi4" | "ramoops-pi5")) => "dtoverlay=ramoops-pi4",
            Some(("dtoverlay", "i2c1")) => "dtparam=i2c_arm=on",
            Some(("dtoverlay", "cma-16m")) => "dtoverlay=cma,cma-size=16777216",
            Some(("dtoverlay", name)) => {
                bail!("unknown overlay {name}: add its counterpart to {}", file!())
            }
            _ => line,
        };
        text.push('\n');
    }
    Ok(text)
}

/// The Yocto package that has a file below `/lib/firmware`.
pub(crate) fn firmware_package(file: &str) -> Result<String> {
    let between = |start: &str, end: &str| Some(file.strip_prefix(start)?.split_once(end)?.0);
    if let Some(chip) = between("brcm/brcmfmac", "-sdio.") {
        Ok(format!("linux-firmware-rpidistro-bcm{chip}"))
    } else if let Some(chip) = between("brcm/", ".hcd") {
        Ok(format!("bluez-firmware-rpidistro-{}-hcd", chip.to_lowercase()))
    } else if file.starts_with("rtl_bt/rtl8761") {
        Ok("linux-firmware-rtl8761".to_owned())
    } else if file.starts_with("regulatory.db") {
        Ok("wireless-regdb-static".to_owned())
    } else {
        bail!("unknown firmware {file}: add its Yocto package to {}", file!())
    }
}

fn variables(checkout: &Path, config: &str) -> Result<String> {
    let hardware = checkout.join("hardware");
    let features: BTreeMap<String, Profile> = parse(&hardware.join("features.toml"))?;
    let (shared, mut pi): (Vec<Profile>, Vec<Profile>) =
        features.into_values().partition(|feature| feature.only.is_empty());
    pi.retain(|feature| feature.only.iter().any(|image| image == "rpi"));
    for entry in fs::read_dir(&hardware)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with("raspberry-pi-") && name.ends_with(".toml") {
            pi.push(parse(&hardware.join(name))?);
        }
    }
    pi.push(parse(&hardware.join("kernel/vendor.toml"))?);
    let firmware = shared.iter().chain(&pi).flat_map(|profile| &profile.firmware);
    let firmware: Vec<String> =
        firmware.map(|file| firmware_package(file)).collect::<Result<_>>()?;
    let overlays =
        config.lines().filter_map(|line| line.strip_prefix("dtoverlay=")?.split(',').next());
    let quirks = usb_quirks(&read(&checkout.join(COMMAND_LINE))?)?;
    Ok([
        HEADER.to_owned(),
        format!("BRAMBLE_STATUS_BYTES = \"{}\"\n", status_file::FILE.min_bytes),
        list("BRAMBLE_BOOT_MODULES", boot_modules(&shared)),
        list("BRAMBLE_MODULE_PACKAGES", module_packages(&shared)),
        list("BRAMBLE_RPI_MODULE_PACKAGES", module_packages(&pi)),
        list("BRAMBLE_RPI_BOOT_MODULES", boot_modules(&pi)),
        list("BRAMBLE_RPI_FIRMWARE", firmware),
        list("BRAMBLE_RPI_OVERLAYS", overlays.map(|name| format!("overlays/{name}.dtbo"))),
        format!("BRAMBLE_RPI_USB_QUIRKS = \"{quirks}\"\n"),
    ]
    .join("\n"))
}

fn module_packages(profiles: &[Profile]) -> impl Iterator<Item = String> {
    let others = profiles.iter().flat_map(|profile| profile.modules.iter().cloned());
    let names = boot_modules(profiles).chain(others);
    names.map(|name| format!("kernel-module-{}", name.to_lowercase().replace('_', "-")))
}

fn boot_modules(profiles: &[Profile]) -> impl Iterator<Item = String> {
    let names = profiles.iter().flat_map(|profile| &profile.boot);
    names.filter(|name| *name != MAILBOX_MODULE).cloned()
}

/// The `VENDOR:PRODUCT:FLAGS` entries in the image builder's source, which is not a library.
fn usb_quirks(source: &str) -> Result<String> {
    let is_id = |id: &str| id.len() == 4 && u16::from_str_radix(id, 16).is_ok();
    let is_quirk = |word: &&str| word.split(':').count() == 3 && word.split(':').take(2).all(is_id);
    let quirks: Vec<&str> = source.split(['=', ',', '"', ' ']).filter(is_quirk).collect();
    ensure!(!quirks.is_empty(), "{COMMAND_LINE} has no usb-storage.quirks: update {}", file!());
    Ok(quirks.join(","))
}

/// A BitBake assignment of a sorted list without duplicates.
fn list(name: &str, words: impl IntoIterator<Item = String>) -> String {
    let words = Vec::from_iter(BTreeSet::from_iter(words));
    format!("{name} = \" \\\n    {} \\\n\"\n", words.join(" \\\n    "))
}

fn parse<T: DeserializeOwned>(path: &Path) -> Result<T> {
    toml::from_str(&read(path)?).with_context(|| format!("failed to parse {}", path.display()))
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}
