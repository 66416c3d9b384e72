//! Dashboard sessions: client credentials that were issued to a browser.
//!
//! The credential's name describes the session, as in `browser-Firefox-Android-192_168_1_5-a6fabc98`.
//! The CLI therefore shows it too, and signing in works with a leader of any version. Earlier
//! releases wrote `browser-a6fabc98`.

use std::net::Ipv4Addr;

use bramble_api_types::credential::BrowserSession;

use crate::{ControlError, random::random};

/// How long a browser stays signed in.
pub const VALIDITY_DAYS: u32 = 30;

const PREFIX: &str = "browser-";
const UNKNOWN: &str = "unknown";

/// Markers in `User-Agent` and their names. The first match wins, because browsers also name their
/// ancestors.
const BROWSERS: &[(&str, &str)] = &[
    ("Edg", "Edge"),
    ("OPR/", "Opera"),
    ("SamsungBrowser/", "Samsung_Internet"),
    ("Firefox/", "Firefox"),
    ("FxiOS/", "Firefox"),
    ("Chrome/", "Chrome"),
    ("CriOS/", "Chrome"),
    ("Safari/", "Safari"),
    ("curl/", "curl"),
];
const SYSTEMS: &[(&str, &str)] = &[
    ("Android", "Android"),
    ("iPhone", "iPhone"),
    ("iPad", "iPad"),
    ("CrOS", "ChromeOS"),
    ("Windows", "Windows"),
    ("Macintosh", "macOS"),
    ("Linux", "Linux"),
];

/// A unique credential name for a new session. No text of `user_agent` is copied into it.
pub fn new_name(user_agent: &str, address: Option<Ipv4Addr>) -> Result<String, ControlError> {
    let [browser, system] = [BROWSERS, SYSTEMS].map(|names| {
        let found = names.iter().find(|(marker, _)| user_agent.contains(*marker));
        found.map_or(UNKNOWN, |(_, name)| *name)
    });
    let address = address.map(|address| address.to_string().replace('.', "_"));
    let address = address.as_deref().unwrap_or(UNKNOWN);
    Ok(format!("{PREFIX}{browser}-{system}-{address}-{}", hex::encode(random::<4>()?)))
}

/// The session that a credential name describes; `None` for other credentials.
pub fn describe(name: &str) -> Option<BrowserSession> {
    let parts: Vec<&str> = name.strip_prefix(PREFIX)?.split('-').collect();
    let (suffix, details) = parts.split_last()?;
    if suffix.len() != 8 || !suffix.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let known =
        |part: &str, separator: &str| (part != UNKNOWN).then(|| part.replace('_', separator));
    match *details {
        [] => Some(BrowserSession::default()),
        [browser, system, address] => Some(BrowserSession {
            browser: known(browser, " "),
            system: known(system, " "),
            address: known(address, "."),
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_browsers_are_recognized() {
        for (agent, browser, system) in [
            ("(Android 14; Mobile; rv:128.0) Gecko/128.0 Firefox/128.0", "Firefox", "Android"),
            ("(Windows NT 10.0) Chrome/126.0 Safari/537.36 Edg/126.0", "Edge", "Windows"),
            ("(iPhone; CPU iPhone OS 17_5 like Mac OS X) Safari/604.1", "Safari", "iPhone"),
            ("(Macintosh; Intel Mac OS X) Chrome/126.0 Safari/537.36", "Chrome", "macOS"),
            ("(Linux; Android 10) SamsungBrowser/25.0 Chrome/121.0", "Samsung Internet", "Android"),
        ] {
            let name = new_name(agent, Some(Ipv4Addr::new(192, 168, 1, 5))).unwrap();
            let session = describe(&name).unwrap();
            assert_eq!(session.browser.as_deref(), Some(browser));
            assert_eq!(session.system.as_deref(), Some(system));
            assert_eq!(session.address.as_deref(), Some("192.168.1.5"));
        }
    }

    #[test]
    fn every_combination_is_a_valid_credential_name() {
        for (browser, _) in BROWSERS {
            for (system, _) in SYSTEMS {
                let agent = format!("{system} {browser}");
                let name = new_name(&agent, Some(Ipv4Addr::BROADCAST)).unwrap();
                assert!(bramble_cluster::validate::name("name", &name).is_ok(), "{name}");
            }
        }
    }

    #[test]
    fn unknown_browsers_and_older_sessions_have_no_details() {
        let unknown = new_name("<script>", None).unwrap();
        assert_eq!(describe(&unknown), Some(BrowserSession::default()));
        assert_eq!(describe("browser-a6fabc98"), Some(BrowserSession::default()));
        for name in ["laptop", "browser-tests", "browser-ci-a6fabc98", "browser-"] {
            assert_eq!(describe(name), None, "{name}");
        }
    }
}
