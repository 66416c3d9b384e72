//! Board profiles: the files in `hardware/`, compiled in.

use std::{fs, sync::LazyLock};

use serde::Deserialize;

use crate::Sources;

/// The source of every profile.
const FILES: &[&str] = &[
    include_str!("../../../hardware/qemu-arm64.toml"),
    include_str!("../../../hardware/qemu-x86_64.toml"),
    include_str!("../../../hardware/raspberry-pi-3a-plus.toml"),
    include_str!("../../../hardware/raspberry-pi-3b-plus.toml"),
    include_str!("../../../hardware/raspberry-pi-3b.toml"),
    include_str!("../../../hardware/raspberry-pi-400.toml"),
    include_str!("../../../hardware/raspberry-pi-4b.toml"),
    include_str!("../../../hardware/raspberry-pi-5.toml"),
    include_str!("../../../hardware/raspberry-pi-cm4.toml"),
    include_str!("../../../hardware/raspberry-pi-zero-2-w.toml"),
];

/// The `compatible` string for QEMU's PC, which has no device tree.
const QEMU_PC: &str = "qemu,q35";

/// The fields of a board profile that the firmware uses. The image builder reads more.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Profile {
    /// The display name.
    pub name: String,
    /// The device tree `compatible` strings that it matches.
    pub compatible: Vec<String>,
    /// The chip, as in `bcm2711`.
    #[serde(default)]
    pub soc: Option<String>,
    /// Its LEDs.
    #[serde(default)]
    pub leds: Leds,
    /// Its watchdog.
    #[serde(default)]
    pub watchdog: Option<WatchdogProfile>,
}

/// A board's hardware watchdog.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct WatchdogProfile {
    /// The kernel module.
    pub driver: String,
}

/// LED names in `/sys/class/leds`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Leds {
    /// The status LED.
    #[serde(default)]
    pub status: Option<String>,
}

/// All profiles. Invalid ones are skipped; a test checks that there are none.
static PROFILES: LazyLock<Vec<Profile>> =
    LazyLock::new(|| FILES.iter().filter_map(|text| toml::from_str(text).ok()).collect());

/// The profile of the board this runs on.
pub fn of_this_board(sources: &Sources) -> Option<&'static Profile> {
    best_match(&PROFILES, &compatible(sources))
}

/// This board's `compatible` strings, most specific first.
pub(crate) fn compatible(sources: &Sources) -> Vec<String> {
    let bytes = fs::read(sources.proc.join("device-tree/compatible")).unwrap_or_default();
    let names = bytes.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let mut names: Vec<String> =
        names.map(|name| String::from_utf8_lossy(name).into_owned()).collect();
    if names.is_empty() && system_vendor(sources) == "QEMU" {
        names.push(QEMU_PC.to_owned());
    }
    names
}

/// The DMI system vendor.
fn system_vendor(sources: &Sources) -> String {
    let name = fs::read_to_string(sources.sys.join("class/dmi/id/sys_vendor"));
    name.unwrap_or_default().trim().to_owned()
}

/// The profile that matches the most specific of `names`.
fn best_match<'a>(profiles: &'a [Profile], names: &[String]) -> Option<&'a Profile> {
    names.iter().find_map(|name| profiles.iter().find(|profile| profile.compatible.contains(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_profiles_parse_and_none_overlap() {
        let mut seen = std::collections::BTreeSet::new();
        for text in FILES {
            let profile: Profile = toml::from_str(text).unwrap();
            for name in &profile.compatible {
                assert!(seen.insert(name.clone()), "{name} is claimed twice");
            }
        }
    }

    #[test]
    fn every_profile_file_is_compiled_in() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../hardware");
        let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let boards = files.filter(|path| {
            path.extension().is_some_and(|extension| extension == "toml")
                && !path.ends_with("features.toml")
        });
        for board in boards {
            let text = fs::read_to_string(&board).unwrap();
            assert!(FILES.contains(&text.as_str()), "{}", board.display());
        }
    }

    #[test]
    fn the_most_specific_compatible_string_wins() {
        let profile = |name: &str, compatible: &str| Profile {
            name: name.to_owned(),
            compatible: vec![compatible.to_owned()],
            soc: None,
            leds: Leds::default(),
            watchdog: None,
        };
        let profiles = [profile("any", "brcm,bcm2711"), profile("Pi 4", "raspberrypi,4-model-b")];
        let proc = tempfile::tempdir().unwrap();
        fs::create_dir_all(proc.path().join("device-tree")).unwrap();
        let names = "raspberrypi,4-model-b\0brcm,bcm2711\0";
        fs::write(proc.path().join("device-tree/compatible"), names).unwrap();
        let sources = Sources { proc: proc.path().to_owned(), ..Sources::default() };
        assert_eq!(best_match(&profiles, &compatible(&sources)).unwrap().name, "Pi 4");
        assert!(best_match(&profiles[..1], &["other".to_owned()]).is_none());
    }
}
