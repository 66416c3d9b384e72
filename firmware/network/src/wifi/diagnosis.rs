//! Explains a missing connection from the scan results and the last failed attempt.

use super::key;
use crate::uplink::Wifi;

/// How an attempt to connect failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    WrongPassword,
    /// The attempt was rejected with this IEEE 802.11 status code.
    Rejected(u16),
}

impl Failure {
    /// The failure that an event of the supplicant reports.
    pub(super) fn from_event(event: &str) -> Option<Self> {
        let (name, details) = event.split_once(' ')?;
        let number = |key: &str| -> Option<u16> {
            details.split(' ').find_map(|word| word.strip_prefix(key))?.parse().ok()
        };
        match name {
            "CTRL-EVENT-SSID-TEMP-DISABLED" if details.ends_with(" reason=WRONG_KEY") => {
                Some(Self::WrongPassword)
            }
            // SAE's confirm message proves knowledge of the password.
            "CTRL-EVENT-AUTH-REJECT" if details.contains("auth_type=3 auth_transaction=2 ") => {
                Some(Self::WrongPassword)
            }
            "CTRL-EVENT-AUTH-REJECT" | "CTRL-EVENT-ASSOC-REJECT" => {
                number("status_code=").map(Self::Rejected)
            }
            _ => None,
        }
    }
}

/// Why the adapter is not connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Diagnosis {
    #[error(
        "network not found: check `ssid`, `country` and `hidden`, and that the access point is in \
         range"
    )]
    NotFound,
    #[error("authentication failed: check the password")]
    WrongPassword,
    #[error("the network requires a password, but none is set")]
    PasswordRequired,
    #[error("the network is open, but a password is set")]
    Open,
    #[error("the network requires WPA3, which this adapter lacks: enable WPA2 on the access point")]
    Wpa3Unsupported,
    #[error(
        "the network requires WPA3, which cannot use a hashed key such as Raspberry Pi Imager's: \
         set the password itself in bramble.toml"
    )]
    Wpa3NeedsPassphrase,
    #[error("the network's security is unsupported: expected WPA2-Personal or WPA3-Personal")]
    Unsupported,
    #[error("the access point rejected the connection (IEEE 802.11 status {0})")]
    Rejected(u16),
    #[error("the access point does not complete the connection: check the password and the signal")]
    Incomplete,
}

/// `offers` are the flags of the network's access points, such as `[WPA2-PSK+SAE-CCMP][ESS]`.
pub(super) fn diagnose(
    wifi: &Wifi,
    offers: &[String],
    supports_sae: bool,
    failure: Option<Failure>,
) -> Diagnosis {
    let obstacles = offers.iter().map(|flags| obstacle(wifi, flags, supports_sae));
    // `None` if any access point is usable.
    match (obstacles.collect::<Option<Vec<_>>>(), failure) {
        (Some(obstacles), _) => obstacles.first().copied().unwrap_or(Diagnosis::NotFound),
        (None, Some(Failure::WrongPassword)) => Diagnosis::WrongPassword,
        (None, Some(Failure::Rejected(status))) => Diagnosis::Rejected(status),
        (None, None) => Diagnosis::Incomplete,
    }
}

/// Why the settings cannot work with an access point.
fn obstacle(wifi: &Wifi, flags: &str, supports_sae: bool) -> Option<Diagnosis> {
    let rsn = flags.split('[').find_map(|flag| flag.strip_prefix("WPA2-")).unwrap_or_default();
    let (has_psk, has_sae) = (rsn.contains("PSK"), rsn.contains("SAE"));
    let is_open = !flags.contains("[WPA") && !flags.contains("[WEP]");
    match wifi.passphrase.as_deref() {
        None if is_open => None,
        Some(_) if is_open => Some(Diagnosis::Open),
        _ if !has_psk && !has_sae => Some(Diagnosis::Unsupported),
        None => Some(Diagnosis::PasswordRequired),
        Some(_) if has_psk => None,
        Some(_) if !supports_sae => Some(Diagnosis::Wpa3Unsupported),
        Some(passphrase) => key::is_hashed(passphrase).then_some(Diagnosis::Wpa3NeedsPassphrase),
    }
}

#[cfg(test)]
mod tests {
    use super::{Diagnosis, Failure, Wifi, diagnose};

    #[test]
    fn failures_are_read_from_events() {
        let disabled = "CTRL-EVENT-SSID-TEMP-DISABLED id=0 ssid=\"a reason=WRONG_KEY\" duration=10";
        let reject = "CTRL-EVENT-AUTH-REJECT 02:00:00:00:01:00 auth_type=3 auth_transaction=";
        for (event, expected) in [
            (format!("{disabled} reason=WRONG_KEY"), Some(Failure::WrongPassword)),
            (format!("{disabled} reason=CONN_FAILED"), None),
            (format!("{reject}2 status_code=15"), Some(Failure::WrongPassword)),
            (format!("{reject}1 status_code=77"), Some(Failure::Rejected(77))),
            ("CTRL-EVENT-ASSOC-REJECT status_code=16".to_owned(), Some(Failure::Rejected(16))),
            ("CTRL-EVENT-SCAN-RESULTS ".to_owned(), None),
        ] {
            assert_eq!(Failure::from_event(&event), expected, "{event}");
        }
    }

    #[test]
    fn each_mismatch_of_settings_adapter_and_network_is_named() {
        let (wpa2, wpa3) = ("[WPA2-PSK-CCMP][ESS]", "[WPA2-SAE-CCMP][SAE-H2E][ESS]");
        let hashed = "a".repeat(64);
        let (plain, hashed) = (Some("password"), Some(hashed.as_str()));
        let cases: [(Option<&str>, &[&str], bool, Diagnosis); 12] = [
            (plain, &[], true, Diagnosis::NotFound),
            (plain, &[wpa2], false, Diagnosis::WrongPassword),
            (plain, &[wpa3], true, Diagnosis::WrongPassword),
            (plain, &[wpa3], false, Diagnosis::Wpa3Unsupported),
            (plain, &[wpa3, wpa2], false, Diagnosis::WrongPassword),
            (hashed, &[wpa3], true, Diagnosis::Wpa3NeedsPassphrase),
            (hashed, &["[WPA2-PSK+SAE-CCMP][ESS]"], false, Diagnosis::WrongPassword),
            (plain, &["[ESS]"], true, Diagnosis::Open),
            (None, &[wpa2], true, Diagnosis::PasswordRequired),
            (None, &["[WEP][ESS]"], true, Diagnosis::Unsupported),
            (plain, &["[WPA-PSK-TKIP][ESS]"], true, Diagnosis::Unsupported),
            (plain, &["[WPA2-EAP-CCMP][ESS]"], true, Diagnosis::Unsupported),
        ];
        for (passphrase, offers, supports_sae, expected) in cases {
            let (ssid, passphrase) = ("home".to_owned(), passphrase.map(str::to_owned));
            let wifi = Wifi { ssid, passphrase, country: None, hidden: false };
            let offers: Vec<_> = offers.iter().map(|flags| (*flags).to_owned()).collect();
            let failure = Some(Failure::WrongPassword);
            assert_eq!(diagnose(&wifi, &offers, supports_sae, failure), expected, "{offers:?}");
        }
    }
}
