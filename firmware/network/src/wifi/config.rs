//! Generates `wpa_supplicant.conf`.
//!
//! The SSID and the secrets are written in hexadecimal. The file's quoted form has no escapes, so
//! a quote, `#` or line break in a value would be read as syntax.

use super::key::{self, KeyError};
use crate::uplink::Wifi;

const SSID_MAX: usize = 32;

/// The configuration for one network. It contains secrets.
pub(super) fn render(wifi: &Wifi) -> Result<String, KeyError> {
    if !(1..=SSID_MAX).contains(&wifi.ssid.len()) {
        return Err(KeyError::Ssid);
    }
    // Management frame protection is used where available, which WPA3 requires. `sae_pwe=2`
    // accepts both ways of deriving the SAE password element.
    let mut lines = ["p2p_disabled=1", "pmf=1", "sae_pwe=2"].map(str::to_owned).to_vec();
    if let Some(country) = &wifi.country {
        if country.len() != 2 || !country.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            return Err(KeyError::Country);
        }
        lines.push(format!("country={}", country.to_ascii_uppercase()));
    }
    lines.push("network={".to_owned());
    lines.push(format!("ssid={}", hex(wifi.ssid.as_bytes())));
    lines.push(format!("scan_ssid={}", u8::from(wifi.hidden)));
    if let Some(passphrase) = &wifi.passphrase {
        lines.push("proto=RSN".to_owned());
        lines.push(format!("psk={}", hex(&key::derive(passphrase, &wifi.ssid)?.0)));
        if key::is_hashed(passphrase) {
            lines.push("key_mgmt=WPA-PSK WPA-PSK-SHA256".to_owned());
        } else {
            // The supplicant ignores SAE if the driver lacks it.
            lines.push("key_mgmt=WPA-PSK WPA-PSK-SHA256 SAE".to_owned());
            lines.push(format!("sae_password={}", hex(passphrase.as_bytes())));
        }
    } else {
        lines.push("key_mgmt=NONE".to_owned());
    }
    Ok(lines.join("\n") + "\n}\n")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::{KeyError, Wifi, render};

    const KEY: &str = "f42c6fc52df0ebef9ebb4b90b38a5f902e83fe1b135a70e23aed762e9710a12e";

    fn wifi(ssid: &str, passphrase: Option<&str>) -> Wifi {
        let (ssid, passphrase) = (ssid.to_owned(), passphrase.map(str::to_owned));
        Wifi { ssid, passphrase, country: None, hidden: false }
    }

    #[test]
    fn a_passphrase_serves_wpa2_and_wpa3() {
        let (country, hidden) = (Some("de".to_owned()), true);
        let config = render(&Wifi { country, hidden, ..wifi("IEEE", Some("password")) }).unwrap();
        let expected = format!(
            "p2p_disabled=1\npmf=1\nsae_pwe=2\ncountry=DE\nnetwork={{\nssid=49454545\nscan_ssid=1\n\
             proto=RSN\npsk={KEY}\nkey_mgmt=WPA-PSK WPA-PSK-SHA256 SAE\n\
             sae_password=70617373776f7264\n}}\n"
        );
        assert_eq!(config, expected);
    }

    #[test]
    fn a_hashed_key_serves_wpa2_and_no_password_an_open_network() {
        let hashed = render(&wifi("IEEE", Some(&KEY.to_uppercase()))).unwrap();
        assert!(hashed.ends_with(&format!("psk={KEY}\nkey_mgmt=WPA-PSK WPA-PSK-SHA256\n}}\n")));
        assert!(render(&wifi("IEEE", None)).unwrap().ends_with("scan_ssid=0\nkey_mgmt=NONE\n}\n"));
    }

    #[test]
    fn invalid_settings_are_rejected() {
        assert_eq!(render(&wifi("", None)), Err(KeyError::Ssid));
        assert_eq!(render(&wifi(&"x".repeat(33), None)), Err(KeyError::Ssid));
        assert_eq!(render(&wifi("home", Some("short"))), Err(KeyError::Passphrase));
        let country = Some("D\n".to_owned());
        assert_eq!(render(&Wifi { country, ..wifi("home", None) }), Err(KeyError::Country));
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(32))]
        #[test]
        fn values_never_become_syntax(ssid in "[\"#}=\\\\\n\0é a]{1,16}", password in "[ -~]{8,63}") {
            let config = render(&wifi(&ssid, Some(&password))).unwrap();
            proptest::prop_assert_eq!(config.lines().count(), 11);
            for (key, value) in config.lines().filter_map(|line| line.split_once('=')) {
                if ["ssid", "psk", "sae_password"].contains(&key) {
                    proptest::prop_assert!(value.bytes().all(|byte| byte.is_ascii_hexdigit()));
                }
            }
        }
    }
}
