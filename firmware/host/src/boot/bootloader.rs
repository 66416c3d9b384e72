//! Health warnings about a Raspberry Pi's bootloader.

use std::fs;

use crate::{SystemPaths, mailbox::is_raspberry_pi, profile, slot::Slot};

const BUILT_AT: &str = "device-tree/chosen/bootloader/build-timestamp";
/// For each SoC, the first EEPROM that boots and reports A/B slots: its date and Unix time.
const OLDEST_EEPROMS: [(&str, &str, u32); 2] =
    [("bcm2711", "2022-10-18", 1_666_051_200), ("bcm2712", "2024-05-13", 1_715_558_400)];

/// Reports an outdated EEPROM and an unknown slot.
pub(super) fn problems(paths: &SystemPaths) -> Vec<String> {
    let mut problems = Vec::from_iter(outdated_eeprom(paths));
    if is_raspberry_pi(&paths.sources) && Slot::running(paths).is_none() {
        problems.push(
            "OS updates are unavailable because the boot slot is unknown: add bramble.slot=a to \
             cmdline.txt on BRAMBLE-A, and bramble.slot=b on BRAMBLE-B"
                .to_owned(),
        );
    }
    problems
}

fn outdated_eeprom(paths: &SystemPaths) -> Option<String> {
    let soc = profile::of_this_board(&paths.sources)?.soc.as_deref()?;
    let (_, date, oldest) = OLDEST_EEPROMS.into_iter().find(|(name, ..)| *name == soc)?;
    let built_at = fs::read(paths.sources.proc.join(BUILT_AT)).ok()?.try_into().ok()?;
    (u32::from_be_bytes(built_at) < oldest).then(|| {
        format!(
            "the boot EEPROM is older than {date}, so OS updates may fail: update it with \
             Raspberry Pi Imager's bootloader image"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    const JANUARY_2024: u32 = 1_704_470_260;

    fn problems_of(model: &str, built_at: u32, command_line: &str) -> Vec<String> {
        let root = tempfile::tempdir().unwrap();
        let proc = root.path().to_owned();
        fs::create_dir_all(proc.join(BUILT_AT).parent().unwrap()).unwrap();
        fs::write(proc.join(BUILT_AT), built_at.to_be_bytes()).unwrap();
        fs::write(proc.join("device-tree/compatible"), model).unwrap();
        fs::write(proc.join("cmdline"), command_line).unwrap();
        problems(&SystemPaths {
            sources: Sources { proc, ..Sources::default() },
            ..SystemPaths::default()
        })
    }

    #[test]
    fn an_eeprom_is_compared_with_the_minimum_of_its_soc() {
        let old = problems_of("raspberrypi,5-model-b", JANUARY_2024, "bramble.slot=a");
        assert!(matches!(&old[..], [one] if one.contains("older than 2024-05-13")), "{old:?}");
        for (model, built_at) in [
            // The release of 2024-05-13.
            ("raspberrypi,5-model-b", 0x6642_2e75),
            ("raspberrypi,4-model-b", JANUARY_2024),
            ("raspberrypi,3-model-b", 0),
        ] {
            assert_eq!(problems_of(model, built_at, "bramble.slot=a"), [""; 0], "{model}");
        }
    }

    #[test]
    fn an_unknown_slot_is_reported_on_a_raspberry_pi() {
        let unknown = problems_of("raspberrypi,3-model-b", 0, "quiet");
        assert!(matches!(&unknown[..], [one] if one.contains("slot is unknown")), "{unknown:?}");
        assert_eq!(problems_of("linux,dummy-virt", 0, "quiet"), [""; 0]);
    }
}
