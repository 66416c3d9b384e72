//! The administrator's overlays, kernel arguments and `config.txt` options, and their files in a slot.
//!
//! The running release writes these files into the slot of the next one, so they are a stored
//! format: a section at the end of `config.txt`, `custom-cmdline.txt`, `overlays/custom-*.dtbo`,
//! and `custom.json`, which records the settings. `cmdline.txt` gets the name of its slot.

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
    config_txt,
    slot_files::{self, Root},
};
use crate::slot::Slot;

const RECORD: &str = "custom.json";
const COMMAND_LINE: &str = "custom-cmdline.txt";
/// Starts the section of `config.txt`.
const MARKER: &str = "\n# Settings from bramble.toml\n";
/// Starts the manual edits that were carried over, before that section.
const EDITS_MARKER: &str = "\n# Manual edits\n";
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
    /// `KEY=VALUE` lines from `bramble.toml`.
    options: Vec<String>,
    /// Options that were written directly into `config.txt`, each with its filters.
    #[serde(skip)]
    edits: Vec<String>,
    /// The administrator's overlay files, by name.
    #[serde(skip)]
    files: BTreeMap<String, Vec<u8>>,
}

/// The boot settings of a slot could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// Reading failed.
    #[error("failed to read the boot settings of slot {0}")]
    Read(Slot, #[source] io::Error),
    /// Writing failed.
    #[error("failed to write the boot settings to slot {0}")]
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

    /// Adds the `config.txt` option `KEY=VALUE`. Returns a health warning if it is not allowed.
    pub fn add_option(&mut self, line: &str) -> Result<(), String> {
        let invalid = |cause| format!("[board] config_txt: ignoring `{line}`: {cause}");
        self.options.push(config_txt::option(line).map_err(invalid)?);
        Ok(())
    }

    /// Adopts the manual edits of `applied`, which `bramble.toml` does not control.
    pub fn keep_edits_of(&mut self, applied: &Self) {
        self.edits.clone_from(&applied.edits);
    }

    /// The options that were added manually to `previous`, and that these settings lack.
    pub fn lost_edits<'a>(&self, previous: &'a Self) -> Vec<&'a str> {
        let lost = previous.edits.iter().filter(|edit| !self.edits.contains(edit));
        lost.filter_map(|edit| edit.lines().next_back()).collect()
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
            let mut settings = match slot_files::read(root, RECORD)? {
                Some(record) => serde_json::from_slice(&record)?,
                None => Self::default(),
            };
            let config = text(root, "config.txt")?;
            settings.edits = config_txt::manual_edits(&config, MARKER.trim(), &settings.options);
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
        slot_files::change(card, slot, |root| self.write_files(root, slot))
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
        let options = self.options.iter().map(|option| format!("{option}\n"));
        format!("{MARKER}[all]\n{}", String::from_iter(options.chain(overlays).chain(command_line)))
    }

    /// `config` with these settings in place of any earlier ones.
    fn config_txt(&self, config: &str) -> String {
        let end = [EDITS_MARKER, MARKER].into_iter().filter_map(|it| config.find(it)).min();
        let shipped = config[..end.unwrap_or(config.len())].split_inclusive('\n');
        let mut config: String = shipped.filter(|line| config_txt::option(line).is_err()).collect();
        if !self.edits.is_empty() {
            config.push_str(EDITS_MARKER);
            config.push_str(&self.edits.concat());
        }
        if !self.is_empty() {
            config.push_str(&self.section());
        }
        config
    }

    fn write_files(&self, root: &Root<'_, '_, '_>, slot: Slot) -> io::Result<()> {
        for name in custom_files(root)? {
            slot_files::remove(root, &format!("{OVERLAYS}/{name}"))?;
        }
        slot_files::remove(root, COMMAND_LINE)?;
        slot_files::remove(root, RECORD)?;
        let (config, base) = (text(root, "config.txt")?, text(root, "cmdline.txt")?);
        slot_files::write(root, "config.txt", self.config_txt(&config).as_bytes())?;
        slot_files::write(root, "cmdline.txt", slot.label(&base).as_bytes())?;
        if self.is_empty() {
            return Ok(());
        }
        if !self.kernel_arguments.is_empty() {
            let line = slot.label(&format!("{base} {}", self.kernel_arguments.join(" ")));
            slot_files::write(root, COMMAND_LINE, line.as_bytes())?;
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
    // An editor may have changed the encoding and the line endings.
    Ok(String::from_utf8_lossy(&content).replace("\r\n", "\n"))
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
