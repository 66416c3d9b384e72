//! The administrator's overlays and kernel arguments, and their files in a slot.
//!
//! The running release writes these files into the slot of the next one, so they are a stored
//! format: a section at the end of `config.txt`, `custom-cmdline.txt`, `overlays/custom-*.dtbo`,
//! and `custom.json`, which records the settings.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::Path,
};

use bramble_durable::if_exists;
use serde::{Deserialize, Serialize};

use super::{
    card::Card,
    slot_files::{self, Root},
};
use crate::slot::Slot;

const RECORD: &str = "custom.json";
const COMMAND_LINE: &str = "custom-cmdline.txt";
/// Starts the section of `config.txt`.
const MARKER: &str = "\n# Settings from bramble.toml\n";
/// The directory of overlays, in a slot and on the settings partition.
const OVERLAYS: &str = "overlays";
/// Keeps the administrator's overlay files apart from the release's.
const CUSTOM: &str = "custom-";
/// Ends the name of an overlay's variant for the Pi 5.
const PI_5: &str = "-pi5";
const OVERLAY_BYTES_MAX: u64 = 256 << 10;
const DEVICE_TREE_MAGIC: [u8; 4] = [0xd0, 0x0d, 0xfe, 0xed];

/// Settings that the boot firmware applies before the kernel starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BootSettings {
    /// The values of `dtoverlay=` lines.
    overlays: Vec<String>,
    kernel_arguments: Vec<String>,
    /// The administrator's overlay files, by name.
    #[serde(skip)]
    files: BTreeMap<String, Vec<u8>>,
}

/// The boot settings of a slot could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// Reading failed.
    #[error("failed to read the overlays and kernel arguments of slot {0}")]
    Read(Slot, #[source] io::Error),
    /// Writing failed.
    #[error("failed to write the overlays and kernel arguments to slot {0}")]
    Write(Slot, #[source] io::Error),
}

impl BootSettings {
    /// Settings without overlays. The arguments must be free of control characters.
    pub fn with_kernel_arguments(arguments: &[String]) -> Self {
        let words = arguments.iter().flat_map(|argument| argument.split_whitespace());
        Self { kernel_arguments: words.map(str::to_owned).collect(), ..Self::default() }
    }

    /// Adds the overlay `NAME[,PARAMETERS]`. A file in `overlays/` of the settings partition takes
    /// precedence over the `shipped` overlays. Returns a health warning if there is no valid one.
    pub fn add_overlay(
        &mut self,
        overlay: &str,
        settings_partition: &Path,
        shipped: &[String],
        is_pi_5: bool,
    ) -> Result<(), String> {
        let (name, parameters) = overlay.split_at(overlay.find(',').unwrap_or(overlay.len()));
        let name = name.strip_suffix(".dtbo").unwrap_or(name);
        let file = format!("{OVERLAYS}/{name}.dtbo");
        let invalid = |cause: String| format!("[board] overlays: ignoring `{name}`: {cause}");
        let own = read_overlay(&settings_partition.join(&file))
            .map_err(|error| invalid(format!("{file}: {error}")))?;
        let resolved = if let Some(content) = own {
            self.files.insert(format!("{CUSTOM}{name}.dtbo"), content);
            format!("{CUSTOM}{name}")
        } else {
            let variant = is_pi_5.then(|| format!("{name}{PI_5}"));
            let mut candidates = variant.into_iter().chain([name.to_owned()]);
            candidates.find(|it| shipped.contains(it)).ok_or_else(|| {
                let list = if shipped.is_empty() { "none".to_owned() } else { shipped.join(", ") };
                invalid(format!("copy it to {file} beside bramble.toml; built-in overlays: {list}"))
            })?
        };
        self.overlays.push(format!("{resolved}{parameters}"));
        Ok(())
    }

    /// The names of the overlays that the release in `slot` ships.
    pub fn shipped_overlays(card: &mut Card, slot: Slot) -> Result<Vec<String>, SettingsError> {
        let files = slot_files::inspect(card, slot, |root| slot_files::list(root, OVERLAYS));
        let files = files.map_err(|error| SettingsError::Read(slot, error))?;
        let names = files.iter().filter_map(|file| file.strip_suffix(".dtbo"));
        Ok(names.filter(|name| !name.starts_with(CUSTOM)).map(str::to_owned).collect())
    }

    /// Reads the settings that `slot` boots with.
    pub fn of_slot(card: &mut Card, slot: Slot) -> Result<Self, SettingsError> {
        let settings = slot_files::inspect(card, slot, |root| {
            let Some(record) = slot_files::read(root, RECORD)? else { return Ok(Self::default()) };
            let mut settings: Self = serde_json::from_slice(&record)?;
            for name in custom_files(root)? {
                let content = slot_files::read(root, &format!("{OVERLAYS}/{name}"))?;
                settings.files.insert(name, content.unwrap_or_default());
            }
            Ok(settings)
        });
        settings.map_err(|error| SettingsError::Read(slot, error))
    }

    /// Replaces the settings of `slot`, which must be neither running nor the default.
    pub(super) fn write(&self, card: &mut Card, slot: Slot) -> Result<(), SettingsError> {
        slot_files::change(card, slot, |root| self.write_files(root))
            .map_err(|error| SettingsError::Write(slot, error))
    }

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Identifies these settings on this release.
    pub(super) fn checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(env!("CARGO_PKG_VERSION").as_bytes());
        hasher.update(self.section().as_bytes());
        hasher.update(self.kernel_arguments.join(" ").as_bytes());
        self.files.values().for_each(|content| hasher.update(content));
        hasher.finalize()
    }

    fn section(&self) -> String {
        let overlays = self.overlays.iter().map(|overlay| format!("dtoverlay={overlay}\n"));
        let command_line =
            (!self.kernel_arguments.is_empty()).then(|| format!("cmdline={COMMAND_LINE}\n"));
        format!("{MARKER}[all]\n{}", overlays.chain(command_line).collect::<String>())
    }

    fn write_files(&self, root: &Root<'_, '_, '_>) -> io::Result<()> {
        for name in custom_files(root)? {
            slot_files::remove(root, &format!("{OVERLAYS}/{name}"))?;
        }
        slot_files::remove(root, COMMAND_LINE)?;
        slot_files::remove(root, RECORD)?;
        let config = text(root, "config.txt")?;
        let shipped = config.split(MARKER).next().unwrap_or_default();
        if self.is_empty() {
            return slot_files::write(root, "config.txt", shipped.as_bytes());
        }
        slot_files::write(root, "config.txt", format!("{shipped}{}", self.section()).as_bytes())?;
        if !self.kernel_arguments.is_empty() {
            let (base, added) = (text(root, "cmdline.txt")?, self.kernel_arguments.join(" "));
            slot_files::write(root, COMMAND_LINE, format!("{} {added}\n", base.trim()).as_bytes())?;
        }
        for (name, content) in &self.files {
            root.create_dir(OVERLAYS)?;
            slot_files::write(root, &format!("{OVERLAYS}/{name}"), content)?;
        }
        slot_files::write(root, RECORD, &serde_json::to_vec(self)?)
    }
}

fn custom_files(root: &Root<'_, '_, '_>) -> io::Result<Vec<String>> {
    let mut names = slot_files::list(root, OVERLAYS)?;
    names.retain(|name| name.starts_with(CUSTOM));
    Ok(names)
}

fn text(root: &Root<'_, '_, '_>, path: &str) -> io::Result<String> {
    let content = slot_files::read(root, path)?;
    let content = content.ok_or_else(|| io::Error::other(format!("{path} is missing")))?;
    String::from_utf8(content).map_err(io::Error::other)
}

/// Reads a compiled overlay; `None` if the file does not exist.
fn read_overlay(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut content = Vec::new();
    let Some(file) = if_exists(File::open(path))? else { return Ok(None) };
    file.take(OVERLAY_BYTES_MAX + 1).read_to_end(&mut content)?;
    if content.len() as u64 > OVERLAY_BYTES_MAX {
        return Err(io::Error::other(format!("larger than {} KiB", OVERLAY_BYTES_MAX >> 10)));
    }
    if !content.starts_with(&DEVICE_TREE_MAGIC) {
        return Err(io::Error::other("not a compiled overlay; compile it with `dtc -@`"));
    }
    Ok(Some(content))
}
