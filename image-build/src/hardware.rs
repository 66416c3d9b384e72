//! The board profiles in `hardware/`, which the firmware also reads.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context, Result};
use serde::Deserialize;

/// One kind of board. The firmware reads more of the file than the builder does.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "all keys are declared, so that typos are rejected")]
pub(crate) struct Board {
    /// The display name.
    pub(crate) name: String,
    /// Device trees, without `.dtb`.
    pub(crate) dtb: Vec<String>,
    /// The kernel modules for on-board devices.
    pub(crate) modules: Vec<String>,
    /// Files below `/lib/firmware`.
    pub(crate) firmware: Vec<String>,
    compatible: Vec<String>,
    /// The system on chip, such as `bcm2711`.
    pub(crate) soc: String,
    console: String,
    #[serde(default)]
    leds: BTreeMap<String, String>,
    #[serde(default)]
    watchdog: Option<toml::Value>,
    #[serde(default)]
    thermal: Option<String>,
    medium: String,
    quirks: Vec<String>,
    verified: BTreeMap<String, String>,
}

/// The modules, firmware and programs of one board-independent feature.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "all keys are declared, so that typos are rejected")]
pub(crate) struct Feature {
    why: String,
    /// Modules that PID 1 loads at boot.
    #[serde(default)]
    pub(crate) boot: Vec<String>,
    /// Modules that are loaded on demand.
    #[serde(default)]
    pub(crate) modules: Vec<String>,
    /// Files below `/lib/firmware`.
    #[serde(default)]
    pub(crate) firmware: Vec<String>,
    /// Paths of Debian programs, which are included with their libraries.
    #[serde(default)]
    pub(crate) programs: Vec<String>,
    /// The locked packages that have its firmware, programs and libraries.
    #[serde(default)]
    pub(crate) packages: Vec<String>,
    /// The images that include it; empty means all.
    #[serde(default)]
    only: Vec<String>,
}

impl Feature {
    /// Whether `image` includes it.
    pub(crate) fn is_for(&self, image: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == image)
    }
}

/// All boards whose file's name begins with `prefix`, by that name.
pub(crate) fn boards(directory: &Path, prefix: &str) -> Result<BTreeMap<String, Board>> {
    let mut boards = BTreeMap::new();
    let listing =
        fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    for entry in listing {
        let path = entry?.path();
        let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if path.extension().is_some_and(|kind| kind == "toml") && stem.starts_with(prefix) {
            boards.insert(stem, parse(&path)?);
        }
    }
    Ok(boards)
}

/// The features by name.
pub(crate) fn features(directory: &Path) -> Result<BTreeMap<String, Feature>> {
    parse(&directory.join("features.toml"))
}

/// Reads the TOML file at `path`.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T> {
    let text =
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    toml::from_str(&text).with_context(|| format!("cannot parse {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory() -> std::path::PathBuf {
        crate::root().join("hardware")
    }

    #[test]
    fn every_board_is_described() {
        let boards = boards(&directory(), "").map(|boards| boards.into_keys().collect::<Vec<_>>());
        // `features.toml` does not parse as a board profile.
        assert!(boards.is_err());
        let pis = super::boards(&directory(), "raspberry-pi-").unwrap();
        assert_eq!(pis.len(), 8);
        for (file, board) in pis {
            assert!(!board.dtb.is_empty() && !board.modules.is_empty(), "{file}");
            assert_eq!(board.verified["hardware"], "none", "{file}: state where it was tested");
        }
    }

    #[test]
    fn a_pi_boots_verbosely_until_every_model_is_verified() {
        let pis = boards(&directory(), "raspberry-pi-").unwrap();
        let is_verified = pis.values().all(|board| board.verified["hardware"] != "none");
        let kind = crate::kind::Kind::Rpi;
        let is_quiet = kind.command_line().contains("quiet") || kind.settings().contains("splash");
        assert!(is_verified || !is_quiet);
    }

    #[test]
    fn a_feature_is_for_the_images_it_names() {
        let features = features(&directory()).unwrap();
        assert!(features["storage"].is_for("rpi") && !features["storage"].is_for("qemu-x86_64"));
        assert!(features["files"].is_for("qemu-arm64"));
        assert!(features["files"].boot.contains(&"vfat".to_owned()));
    }
}
