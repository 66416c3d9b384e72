//! Validates `[board] overlays`, `kernel_arguments` and `config_txt`, which become lines of the boot
//! firmware's files. A valid value cannot add a line or leave the overlay directory.

use serde::{Deserialize, Deserializer, de::Error};

const OVERLAYS_MAX: usize = 16;
/// The firmware truncates lines of `config.txt` after 98 characters.
const OVERLAY_BYTES_MAX: usize = 80;
const OPTIONS_MAX: usize = 16;
const OPTION_BYTES_MAX: usize = 80;
const ARGUMENT_BYTES_MAX: usize = 512;
/// Kernel parameters that starting PID 1 or rolling back depends on.
const RESERVED: [&str; 8] =
    ["--", "bramble.slot", "init", "initrd", "noinitrd", "panic", "rdinit", "root"];

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string or a list of strings")]
enum Strings {
    One(String),
    Many(Vec<String>),
}

pub(super) fn overlays<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let overlays = strings(from)?;
    if overlays.len() > OVERLAYS_MAX {
        return Err(D::Error::custom(format!("too many overlays: the limit is {OVERLAYS_MAX}")));
    }
    if !overlays.iter().all(|overlay| is_overlay(overlay)) {
        return Err(D::Error::custom(format!(
            "invalid overlay: expected NAME or NAME,PARAMETER=VALUE of at most \
             {OVERLAY_BYTES_MAX} characters, without spaces or a leading dtoverlay="
        )));
    }
    Ok(overlays)
}

pub(super) fn kernel_arguments<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<String>, D::Error> {
    let arguments = strings(from)?;
    let line = arguments.join(" ");
    let is_allowed = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b'"';
    if line.len() > ARGUMENT_BYTES_MAX || !line.bytes().all(is_allowed) {
        return Err(D::Error::custom(format!(
            "invalid kernel arguments: expected at most {ARGUMENT_BYTES_MAX} printable ASCII \
             characters, without double quotes"
        )));
    }
    let mut names = line.split(' ').filter_map(|word| word.split('=').next());
    match names.find(|name| RESERVED.contains(name)) {
        Some(name) => Err(D::Error::custom(format!("the kernel argument {name} is reserved"))),
        None => Ok(arguments),
    }
}

/// Checks the syntax. The appliance knows which keys it allows.
pub(super) fn config_txt<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let options = strings(from)?;
    let is_option = |line: &String| {
        line.len() <= OPTION_BYTES_MAX
            && line.contains('=')
            && line.bytes().all(|byte| byte.is_ascii_graphic())
    };
    if options.len() > OPTIONS_MAX || !options.iter().all(is_option) {
        return Err(D::Error::custom(format!(
            "invalid config.txt options: expected up to {OPTIONS_MAX} of the form KEY=VALUE, each \
             of at most {OPTION_BYTES_MAX} characters without spaces"
        )));
    }
    Ok(options)
}

fn strings<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let mut strings = match Strings::deserialize(from)? {
        Strings::One(string) => vec![string],
        Strings::Many(strings) => strings,
    };
    strings.retain(|string| !string.is_empty());
    Ok(strings)
}

fn is_overlay(overlay: &str) -> bool {
    let (name, parameters) = overlay.split_once(',').unwrap_or((overlay, ""));
    let name = name.strip_suffix(".dtbo").unwrap_or(name);
    overlay.len() <= OVERLAY_BYTES_MAX
        && !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        && parameters.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use crate::Config;

    #[test]
    fn a_list_or_one_string_is_accepted() {
        let (config, problems) = Config::read_lenient(
            "[board]\noverlays = ['w1-gpio', 'hat.dtbo,addr=0x40']\nkernel_arguments = 'a=1 b'\n",
        );
        assert_eq!(problems, Vec::<String>::new());
        assert_eq!(config.board.overlays, ["w1-gpio", "hat.dtbo,addr=0x40"]);
        assert_eq!(config.board.kernel_arguments, ["a=1 b"]);
    }

    #[test]
    fn an_invalid_value_is_named_and_the_other_settings_are_kept() {
        let long = format!("kernel_arguments = '{}'", "a".repeat(513));
        let many = format!("overlays = [{}]", "'a',".repeat(17));
        for (line, cause) in [
            (r#"overlays = ["a\nkernel=other.img"]"#, "invalid overlay"),
            (r#"overlays = ["a,b\nkernel=other.img"]"#, "invalid overlay"),
            ("overlays = ['../config']", "invalid overlay"),
            ("overlays = ['dtoverlay=w1-gpio']", "without spaces or a leading dtoverlay="),
            ("overlays = 7", "a string or a list of strings"),
            (&many, "too many overlays"),
            (r#"kernel_arguments = ["a\nb"]"#, "invalid kernel arguments"),
            (&long, "at most 512"),
            (r#"config_txt = ["a=1\nkernel=other.img"]"#, "invalid config.txt options"),
            ("config_txt = 'usb_max_current_enable'", "KEY=VALUE"),
            ("kernel_arguments = ['quiet panic=0']", "panic is reserved"),
            ("kernel_arguments = ['bramble.slot=a']", "bramble.slot is reserved"),
        ] {
            let (config, problems) =
                Config::read_lenient(&format!("[board]\n{line}\nhostname = 'pi'"));
            assert!(matches!(&problems[..], [one] if one.contains(cause)), "{line}: {problems:?}");
            assert!(config.board.overlays.is_empty() && config.board.kernel_arguments.is_empty());
            assert_eq!(config.board.hostname.as_deref(), Some("pi"));
        }
    }
}
