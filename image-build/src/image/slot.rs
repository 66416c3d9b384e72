//! An A/B slot: the files that the boot firmware loads and an update replaces.

use anyhow::Result;

use super::gzip;
use crate::{deb::Tree, fat::Volume, kind::Kind, modules::Modules, packages::Locked};

/// The slot size is fixed, because updates must fit existing cards.
const MEBIBYTES: usize = 128;
/// The boot firmware for models before the Pi 5, which has its own in EEPROM.
const BOOT_FIRMWARE: &[&str] = &["start.elf", "fixup.dat", "start4.elf", "fixup4.dat"];
/// Higher zstd levels take several times as long to save a few percent.
const INITRAMFS_LEVEL: i32 = 9;
const BOOT_DIRECTORY: &str = "usr/lib/raspi-firmware/";

/// The parts of a slot that depend on its kernel.
#[derive(Debug)]
pub(super) struct BootFiles {
    pub(super) config: &'static str,
    pub(super) command_line: String,
    /// Device trees, without `.dtb`.
    pub(super) trees: Vec<String>,
    /// Device tree overlays by path.
    pub(super) overlays: Vec<(String, Vec<u8>)>,
}

/// The contents of a slot.
#[derive(Debug)]
pub(super) struct Slot<'a> {
    pub(super) kind: Kind,
    pub(super) packages: &'a Tree,
    pub(super) modules: &'a Modules<'a>,
    pub(super) boot: BootFiles,
    pub(super) initramfs: Vec<u8>,
    pub(super) version: &'a str,
    pub(super) licences: &'a [&'a Locked],
}

impl Slot<'_> {
    /// The slot's file system.
    pub(super) fn volume(self, label: &str, id: u32) -> Result<Volume> {
        let mut volume = Volume::new(label, id, MEBIBYTES);
        volume.file("config.txt", self.boot.config);
        volume.file("cmdline.txt", self.boot.command_line.as_str());
        volume.file("version.txt", self.version_text());
        volume.file("kernel8.img", self.kernel()?);
        for tree in &self.boot.trees {
            volume.file(&format!("{tree}.dtb"), self.modules.device_tree(tree)?);
        }
        if self.kind == Kind::Rpi {
            for name in BOOT_FIRMWARE {
                volume.file(name, self.packages.expect(&format!("{BOOT_DIRECTORY}{name}"))?);
            }
        }
        for (path, overlay) in self.boot.overlays {
            volume.file(&path, overlay);
        }
        for locked in self.licences {
            // The three kernel packages share one licence. The initramfs has those of its packages.
            if locked.name.starts_with("linux-binary") || locked.name == "raspi-firmware" {
                let path = format!("usr/share/doc/{}/copyright", locked.name);
                let name = locked.name.split("-7").next().unwrap_or(&locked.name);
                volume.file(&format!("licences/{name}.txt"), self.packages.expect(&path)?);
            }
        }
        // Uncompressed, a Pi's slot would exceed `IMAGE_WINDOW_LOG` and the image would double in size.
        // The smaller slots of emulated boards fit, and emulated CPUs decompress slowly.
        let initramfs = match self.kind {
            Kind::Rpi => zstd::bulk::compress(&self.initramfs, INITRAMFS_LEVEL)?,
            Kind::QemuArm64 | Kind::QemuX86 => self.initramfs,
        };
        volume.file("bramble.cpio", initramfs);
        Ok(volume)
    }

    /// Compresses an ARM kernel, which the boot firmware and QEMU accept. An x86 kernel already is.
    fn kernel(&self) -> Result<Vec<u8>> {
        let kernel = self.modules.kernel_file("vmlinuz")?;
        match self.kind {
            Kind::Rpi | Kind::QemuArm64 => gzip(kernel),
            Kind::QemuX86 => Ok(kernel.to_vec()),
        }
    }

    fn version_text(&self) -> String {
        let mut text = format!("Bramble {} for {}\n", self.version, self.kind);
        for locked in self.licences {
            text.push_str(&format!("{} {}\n", locked.name, locked.version));
        }
        text
    }
}
