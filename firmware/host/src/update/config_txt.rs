//! The options of `config.txt` that the administrator may set.
//!
//! They come from `bramble.toml`, or from a manual edit of a slot. Only the latter is in effect
//! during the first boot, which a Pi 5 needs to boot from USB on a 3 A supply.

use std::ops::RangeInclusive;

/// None of these selects boot files, programs one-time memory or overclocks: a short trial boot
/// would not reveal the harm. A release sets none of them, so each occurrence is the administrator's.
const ALLOWED: [(&str, RangeInclusive<u8>); 10] = [
    ("disable_overscan", 0..=1),
    ("disable_poe_fan", 0..=1),
    ("force_eeprom_read", 0..=1),
    ("hdmi_enable_4kp60", 0..=1),
    ("hdmi_force_hotplug", 0..=1),
    ("hdmi_group", 0..=2),
    ("hdmi_mode", 1..=107),
    ("temp_limit", 60..=85),
    ("temp_soft_limit", 60..=70),
    ("usb_max_current_enable", 0..=1),
];
/// Resets the conditional filters.
const ALL: &str = "[all]";
/// The most lines that are searched for manual edits.
const LINES_MAX: usize = 512;

/// Validates `KEY=VALUE`, and returns it in its canonical form.
pub(super) fn option(line: &str) -> Result<String, String> {
    let (key, value) = line.split_once('=').unwrap_or((line, ""));
    let Some((key, range)) = ALLOWED.iter().find(|(name, _)| *name == key.trim()) else {
        return Err(format!("the allowed keys are {}", ALLOWED.map(|(name, _)| name).join(", ")));
    };
    let value = value.split('#').next().unwrap_or_default().trim().parse::<u8>().ok();
    match value.filter(|value| range.contains(value)) {
        Some(value) => Ok(format!("{key}={value}")),
        None => Err(format!("expected a value from {} to {}", range.start(), range.end())),
    }
}

/// The allowed options in `config`, each preceded by the filters that it is under. `generated` are
/// those from `bramble.toml`, which follow the line `marker`.
pub(super) fn manual_edits(config: &str, marker: &str, generated: &[String]) -> Vec<String> {
    let (mut edits, mut filters, mut expected) = (Vec::new(), vec![ALL], Vec::new());
    for line in config.lines().take(LINES_MAX).map(str::trim) {
        if line == marker {
            expected = Vec::from_iter(generated);
        } else if line == ALL {
            filters.truncate(1);
        } else if line.starts_with('[') {
            filters.push(line);
        } else if let Some(index) = expected.iter().position(|it| *it == line) {
            expected.remove(index);
        } else if let Ok(option) = option(line) {
            edits.push(format!("{}\n{option}\n", filters.join("\n")));
        }
    }
    edits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_sets_no_allowed_option() {
        let shipped = include_str!("../../../../hardware/config.txt");
        for (key, _) in ALLOWED {
            assert!(!shipped.contains(key), "{key}");
        }
    }

    #[test]
    fn only_allowed_keys_and_values_are_accepted() {
        assert_eq!(option(" temp_limit = 70 # cool").unwrap(), "temp_limit=70");
        for line in ["kernel=other.img", "program_usb_boot_mode=1", "#hdmi_group=1", ""] {
            assert!(option(line).unwrap_err().contains("usb_max_current_enable"), "{line}");
        }
        for line in ["temp_limit=99", "temp_limit", "temp_limit=70\nkernel=other.img"] {
            assert_eq!(option(line).unwrap_err(), "expected a value from 60 to 85", "{line}");
        }
    }

    #[test]
    fn manual_edits_keep_their_filters_and_exclude_generated_lines() {
        let config = "[pi5]\r\ntemp_limit=70\r\narm_freq=3000\r\n# ours\r\n[all]\r\n\
                      temp_limit=70\r\nhdmi_group=1";
        let edits = manual_edits(config, "# ours", &["temp_limit=70".to_owned()]);
        assert_eq!(edits, ["[all]\n[pi5]\ntemp_limit=70\n", "[all]\nhdmi_group=1\n"]);
        assert_eq!(manual_edits(&edits.concat(), "# ours", &[]), edits);
    }
}
