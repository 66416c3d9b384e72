//! Settings from Raspberry Pi Imager. Its script on the SD card is parsed and never executed.

use toml::{Table, Value};

use crate::{BoardConfig, Config, WifiConfig};

/// The program that the script would call.
const PROGRAM: &str = "/usr/lib/raspberrypi-sys-mods/imager_custom ";

impl Config {
    /// Fills in an unset hostname and Wi-Fi network from Imager's `firstrun.sh`. Returns warnings
    /// for unusable settings.
    pub fn apply_imager_settings(&mut self, script: &str) -> Vec<String> {
        let mut problems = Vec::new();
        for call in script.lines().filter_map(|line| line.trim().strip_prefix(PROGRAM)) {
            let arguments = split_arguments(call);
            let (setting, is_valid) = match arguments.iter().map(String::as_str).collect::<Vec<_>>()
                [..]
            {
                ["set_hostname", name] if self.board.hostname.is_none() => {
                    let board: Option<BoardConfig> = table(&[("hostname", name)]).try_into().ok();
                    self.board.hostname = board.and_then(|board| board.hostname);
                    ("host name", self.board.hostname.is_some())
                }
                ["set_timezone", zone] => {
                    self.time.initial_zone = Some(zone.to_owned());
                    continue;
                }
                ["set_wlan", ref flags @ .., ssid, password, country] if self.wifi.is_none() => {
                    let values =
                        table(&[("ssid", ssid), ("password", password), ("country", country)]);
                    let wifi = values.try_into().ok().filter(|_| !ssid.is_empty());
                    self.wifi =
                        wifi.map(|wifi| WifiConfig { hidden: flags.contains(&"-h"), ..wifi });
                    ("wireless network", self.wifi.is_some())
                }
                _ => continue,
            };
            if !is_valid && !problems.contains(&problem(setting)) {
                problems.push(problem(setting));
            }
        }
        // Imager writes some networks in other forms, such as a wpa_supplicant.conf.
        let is_network =
            |line: &str| line.contains("set_wlan ") || line.trim().starts_with("ssid=");
        let warning = problem("wireless network");
        if self.wifi.is_none() && script.lines().any(is_network) && !problems.contains(&warning) {
            problems.push(warning);
        }
        problems
    }
}

fn problem(setting: &str) -> String {
    format!("Raspberry Pi Imager's {setting} cannot be used: set it in bramble.toml")
}

fn table(settings: &[(&str, &str)]) -> Table {
    let values = settings.iter().filter(|(_, value)| !value.is_empty());
    values.map(|(key, value)| ((*key).to_owned(), Value::from(*value))).collect()
}

/// Splits a line with shell quoting rules. Empty if the line has an invalid byte or an unquoted
/// expansion.
fn split_arguments(line: &str) -> Vec<String> {
    let split = |line: &str| bramble_units::split_shell_words(line).unwrap_or_default();
    let arguments = split(line);
    // The added spaces change the word count only outside quotes.
    let has_expansion = split(&line.replace(['$', '`'], " $ $ ")).len() != arguments.len();
    if has_expansion || line.contains(char::REPLACEMENT_CHARACTER) { Vec::new() } else { arguments }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(wlan: &str) -> String {
        format!(
            "#!/bin/bash\nif [ -f {PROGRAM}]; then\n   {PROGRAM}set_hostname pi-4\n   {PROGRAM}set_wlan {wlan}\nfi\n"
        )
    }

    #[test]
    fn the_hostname_and_wifi_network_come_from_imager() {
        let key = "ab".repeat(32);
        for ssid in [r#"'Ann'"'"'s home'"#, r"'Ann'\''s home'"] {
            let mut config = Config::default();
            assert!(
                config
                    .apply_imager_settings(&script(&format!(" -h {ssid} '{key}' 'DE'")))
                    .is_empty()
            );
            assert_eq!(config.board.hostname.as_deref(), Some("pi-4"));
            let (ssid, country) = ("Ann's home".to_owned(), Some("DE".to_owned()));
            assert_eq!(
                config.wifi,
                Some(WifiConfig { ssid, password: Some(key.clone()), country, hidden: true })
            );
        }
    }

    #[test]
    fn bramble_toml_takes_precedence_and_warnings_omit_passwords() {
        let (mut config, _) = Config::read_lenient("[board]\nhostname = \"attic\"\n");
        let problems = config.apply_imager_settings(&script("'home' 'short' ''"));
        assert_eq!(
            problems,
            ["Raspberry Pi Imager's wireless network cannot be used: set it in bramble.toml"]
        );
        assert_eq!((config.board.hostname.as_deref(), &config.wifi), (Some("attic"), &None));
        assert!(config.apply_imager_settings(&script("'open' '' ''")).is_empty());
        assert_eq!(config.wifi.map(|wifi| wifi.password), Some(None));
    }

    #[test]
    fn only_unquoted_expansions_are_rejected() {
        assert_eq!(split_arguments("'#1' 'pa$$`word'"), ["#1", "pa$$`word"]);
        for line in ["$SSID", "a `b`", "'a'$", "'open"] {
            assert!(split_arguments(line).is_empty(), "{line}");
        }
    }

    #[test]
    fn a_network_in_an_unsupported_form_is_reported() {
        let supplicant = "network={\n\tssid=636166e9\n}\n".to_owned();
        let calls = ["'home'", r"$'caf\xe9' '' 'DE'", "'caf\u{fffd}' '' 'DE'"].map(script);
        for script in calls.iter().chain([&supplicant]) {
            let mut config = Config::default();
            assert_eq!(config.apply_imager_settings(script), [problem("wireless network")]);
            assert_eq!(config.wifi, None);
            let (mut config, _) = Config::read_lenient("[wifi]\nssid = 'own'\n");
            assert!(config.apply_imager_settings(script).is_empty());
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_scripts_never_give_an_invalid_ssid(wlan in r#"[-h '"\\aé]{0,40}"#) {
            let mut config = Config::default();
            config.apply_imager_settings(&script(&wlan));
            proptest::prop_assert!(config.wifi.is_none_or(|wifi| (1..=32).contains(&wifi.ssid.len())));
        }
    }
}
