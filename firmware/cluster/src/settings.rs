//! Cluster-wide settings: the time zone, MQTT, OS updates and notifications.
//!
//! Only requests are validated. Stored keys that a release does not know are kept.

mod app_sources;

use std::{fmt, time::Duration};

use bramble_units::{DurationSyntax, parse_duration};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};

pub use self::app_sources::AppSource;
use crate::{ClusterState, Labels, Rejection, Timestamp};

/// The IANA name of the time zone.
pub const TIME_ZONE: &str = "time.zone";
/// The URL of an external broker.
pub const MQTT_URL: &str = "mqtt.url";
/// `builtin` for the built-in broker.
pub const MQTT_BROKER: &str = "mqtt.broker";
/// The broker's user.
pub const MQTT_USERNAME: &str = "mqtt.username";
/// The broker's password, which clients cannot read.
pub const MQTT_PASSWORD: &str = "mqtt.password";
/// `true` to accept commands from the broker.
pub const MQTT_COMMANDS: &str = "mqtt.commands";
/// `false` to turn the daily check for OS updates off.
pub const UPDATES_CHECK: &str = "updates.check";
/// The URL of the update index, in place of the image's.
pub const UPDATES_URL: &str = "updates.url";
/// How long a problem must last to be announced.
pub const NOTIFY_DELAY: &str = "notify.delay";
/// How long an announced problem must be absent to be resolved.
pub const NOTIFY_RESOLVE_DELAY: &str = "notify.resolve-delay";
/// The time between dead-man pings.
pub const NOTIFY_PING_INTERVAL: &str = "notify.ping-interval";
/// The address of the dashboard in notifications.
pub const NOTIFY_DASHBOARD_URL: &str = "notify.dashboard-url";
/// The stores of the application catalogue.
pub const APP_SOURCES: &str = "apps.sources";
/// `true` to check every day whether the applications have updates.
pub const APP_UPDATES_CHECK: &str = "apps.check-updates";
/// The keys that users can set.
pub const KEYS: [&str; 14] = [
    TIME_ZONE,
    MQTT_URL,
    MQTT_BROKER,
    MQTT_USERNAME,
    MQTT_PASSWORD,
    MQTT_COMMANDS,
    UPDATES_CHECK,
    UPDATES_URL,
    NOTIFY_DELAY,
    NOTIFY_RESOLVE_DELAY,
    NOTIFY_PING_INTERVAL,
    NOTIFY_DASHBOARD_URL,
    APP_SOURCES,
    APP_UPDATES_CHECK,
];
/// The engine label of a node whose `bramble.toml` overrides the MQTT settings.
pub const MQTT_OVERRIDE_LABEL: &str = "board.mqtt-override";
/// The maximum size of a value.
pub const VALUE_BYTES: usize = 1024;

/// See [`Settings::zone_history`].
const ZONE_HISTORY: &str = "time.history";
const FORMER_ZONES: usize = 16;

/// The explicitly set values, by key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Settings(pub(crate) Labels);

impl Settings {
    /// A value; `None` for the default.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// The name of the time zone.
    pub fn time_zone(&self) -> &str {
        self.get(TIME_ZONE).unwrap_or("UTC")
    }

    /// A time in the cluster's zone, for messages: `2027-01-01 03:00:00 CET`.
    pub fn local_time(&self, time: Timestamp) -> String {
        let zone = TimeZoneDatabase::bundled().get(self.time_zone()).unwrap_or(TimeZone::UTC);
        let milliseconds = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let time = jiff::Timestamp::from_millisecond(milliseconds).unwrap_or(jiff::Timestamp::MAX);
        time.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
    }

    /// The time zone, then its predecessors with the millisecond at which each was replaced, newest
    /// first: `Asia/Tokyo UTC@1792886400000`. Empty if the zone was never set.
    pub fn zone_history(&self) -> &str {
        self.get(ZONE_HISTORY).unwrap_or_default()
    }

    /// Whether the leader checks for OS updates automatically.
    pub fn checks_updates(&self) -> bool {
        self.get(UPDATES_CHECK) != Some("false")
    }

    /// Whether the leader checks for updates of applications automatically.
    pub fn checks_app_updates(&self) -> bool {
        self.get(APP_UPDATES_CHECK) == Some("true")
    }

    /// The value or default of a setting that is a duration.
    pub fn duration(&self, key: &str) -> Duration {
        let value = self.get(key).and_then(parse_delay);
        value.or_else(|| parse_delay(default_value(key))).unwrap_or_default()
    }

    /// These settings with some values replaced. An empty value restores the default.
    ///
    /// # Errors
    /// If a key is unknown or the result is invalid. The error quotes no input.
    pub fn changed(&self, changes: &Labels, now: Timestamp) -> Result<Self, Rejection> {
        let mut next = self.clone();
        for (key, value) in changes {
            if !KEYS.contains(&key.as_str()) {
                return Err(Rejection::invalid(
                    "setting",
                    format!("expected one of {}", KEYS.join(", ")),
                ));
            }
            match value.as_str() {
                "" => next.0.remove(key),
                value => next.0.insert(key.clone(), normalize(key, value)?),
            };
        }
        next.check_broker()?;
        if next.get(TIME_ZONE) != self.get(TIME_ZONE) {
            let replaced = format!("{}@{}", self.time_zone(), now.as_millis());
            let mut history = vec![next.time_zone(), &replaced];
            history.extend(self.zone_history().split(' ').take(FORMER_ZONES).skip(1));
            let history = history.join(" ");
            next.0.insert(ZONE_HISTORY.to_owned(), history);
        }
        Ok(next)
    }

    fn check_broker(&self) -> Result<(), Rejection> {
        let is_set = |key| self.get(key).is_some();
        let is_word = |key| self.get(key).is_some_and(|value| !value.contains(':'));
        let reason = match is_set(MQTT_BROKER) {
            true if is_set(MQTT_URL) => "mqtt.broker conflicts with mqtt.url: reset one of the two",
            true if !is_word(MQTT_USERNAME) || !is_word(MQTT_PASSWORD) => {
                "the built-in broker requires a username and a password, without colons"
            }
            _ if is_set(MQTT_PASSWORD) && !is_set(MQTT_USERNAME) => {
                "a password requires a username"
            }
            _ => return Ok(()),
        };
        Err(Rejection::invalid("MQTT settings", reason))
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

impl ClusterState {
    /// The cluster's settings. A worker finds them in its network map instead.
    pub fn settings(&self) -> &Settings {
        static DEFAULTS: Settings = Settings(Labels::new());
        self.cluster().map_or(&DEFAULTS, |cluster| &cluster.spec.settings)
    }
}

/// The default of a setting; empty if it has no fixed one.
pub fn default_value(key: &str) -> &'static str {
    match key {
        TIME_ZONE => "UTC",
        MQTT_COMMANDS | APP_UPDATES_CHECK => "false",
        UPDATES_CHECK => "true",
        APP_SOURCES => "casaos bigbear",
        NOTIFY_DELAY => "2m",
        NOTIFY_RESOLVE_DELAY | NOTIFY_PING_INTERVAL => "5m",
        _ => "",
    }
}

/// Splits `mqtt[s]://host[:port]` into the host, the port and whether to use TLS.
pub fn parse_broker_url(url: &str) -> Option<(String, u16, bool)> {
    let (rest, default, is_tls) = match url.split_once("://")? {
        ("mqtt", rest) => (rest, 1883, false),
        ("mqtts", rest) => (rest, 8883, true),
        _ => return None,
    };
    let (host, port) = parse_authority(rest.strip_suffix('/').unwrap_or(rest))?;
    Some((host.to_owned(), port.unwrap_or(default), is_tls))
}

/// Whether a URL names a file over HTTP or HTTPS, without credentials or a query.
pub fn is_index_url(url: &str) -> bool {
    let Some(("http" | "https", rest)) = url.split_once("://") else { return false };
    rest.split_once('/').is_some_and(|(authority, _)| parse_authority(authority).is_some())
        && !url.ends_with('/')
        && url.chars().all(|it| it.is_ascii_graphic() && !"?#\"<>`".contains(it))
}

fn parse_delay(text: &str) -> Option<Duration> {
    let range = Duration::from_secs(1)..=Duration::from_secs(86_400);
    parse_duration(text, DurationSyntax::Go).filter(|delay| range.contains(delay))
}

fn parse_authority(text: &str) -> Option<(&str, Option<u16>)> {
    // Colons inside brackets belong to an IPv6 address.
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port.parse().ok()?)),
        _ => (text, None),
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || ".-:_".contains(letter);
    (!host.is_empty() && port != Some(0) && host.chars().all(is_valid)).then_some((host, port))
}

fn normalize(key: &str, value: &str) -> Result<String, Rejection> {
    let expected = |text: &str| Err(Rejection::invalid(key, format!("expected {text}")));
    match key {
        _ if value.len() > VALUE_BYTES || value.contains(char::is_control) => {
            expected(&format!("one line of at most {VALUE_BYTES} bytes"))
        }
        TIME_ZONE => {
            let zone = TimeZoneDatabase::bundled().get(value).ok();
            let name = zone.and_then(|zone| zone.iana_name().map(str::to_owned));
            name.map_or_else(|| expected("an IANA name, such as Europe/Berlin"), Ok)
        }
        MQTT_URL if parse_broker_url(value).is_none() => {
            expected("mqtt://host[:port] or mqtts://host[:port]")
        }
        MQTT_BROKER if value != "builtin" => expected("builtin"),
        MQTT_COMMANDS | UPDATES_CHECK | APP_UPDATES_CHECK if value.parse::<bool>().is_err() => {
            expected("true or false")
        }
        UPDATES_URL if !is_index_url(value) => {
            expected("the HTTP or HTTPS URL of a file, without credentials or a query")
        }
        NOTIFY_DELAY | NOTIFY_RESOLVE_DELAY | NOTIFY_PING_INTERVAL
            if parse_delay(value).is_none() =>
        {
            expected("a duration from 1s to 24h, such as 90s or 5m")
        }
        NOTIFY_DASHBOARD_URL if !is_index_url(&format!("{value}/index")) => {
            expected("a URL without credentials or a query, such as https://bramble.lan:7443")
        }
        APP_SOURCES if !app_sources::is_valid(value) => expected(app_sources::SYNTAX),
        _ => Ok(value.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SCHEDULE_LABEL, Schedule, TIME_ZONE_LABEL};

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// Hours after 2027-01-01 00:00 UTC.
    fn at(hours: u64) -> Timestamp {
        Timestamp::from_millis(1_798_761_600_000 + hours * 3_600_000)
    }

    /// The hours of three days in which a job runs, while the zone changes at the given hours.
    fn runs(job: &[(&str, &str)], changes: &[(u64, &str)]) -> Vec<u64> {
        let (mut settings, mut runs) = (Settings::default(), Vec::new());
        for hour in 1..72 {
            for (_, zone) in changes.iter().filter(|(when, _)| *when == hour) {
                settings = settings.changed(&labels(&[(TIME_ZONE, zone)]), at(hour)).unwrap();
            }
            let schedule = Schedule::of_job(&labels(job), &settings).unwrap();
            if schedule.next(at(runs.last().copied().unwrap_or(0))).unwrap() <= at(hour) {
                runs.push(hour);
            }
        }
        runs
    }

    #[test]
    fn a_daily_job_runs_once_per_day_across_zone_changes() {
        let daily = [(SCHEDULE_LABEL, "0 3 * * *")];
        assert_eq!(runs(&daily, &[(2, "America/New_York")]), [8, 32, 56]);
        assert_eq!(runs(&daily, &[(4, "America/New_York")]), [3, 32, 56]);
        assert_eq!(runs(&daily, &[(4, "America/New_York"), (5, "America/Chicago")]), [3, 33, 57]);
        assert_eq!(runs(&daily, &[(20, "Asia/Tokyo")]), [3, 20, 42, 66]);
        assert_eq!(runs(&daily, &[(20, "Asia/Tokyo"), (21, "")]), [3, 20, 51]);
    }

    #[test]
    fn hourly_jobs_and_jobs_with_their_own_zone_ignore_a_change() {
        let change = [(4, "America/New_York")];
        assert_eq!(runs(&[(SCHEDULE_LABEL, "@hourly")], &change), Vec::from_iter(1..72));
        assert_eq!(
            runs(&[(SCHEDULE_LABEL, "0 3 * * *"), (TIME_ZONE_LABEL, "UTC")], &change),
            [3, 27, 51]
        );
    }

    #[test]
    fn invalid_settings_are_rejected_without_being_quoted() {
        for pair in [
            ("hidden", "1"),
            (ZONE_HISTORY, "UTC"),
            (TIME_ZONE, "Mars/hidden"),
            (MQTT_URL, "mqtt://me:hidden@nas"),
            (MQTT_BROKER, "builtin"),
            (MQTT_USERNAME, "hidden\nroot"),
            (MQTT_PASSWORD, "hidden"),
            (UPDATES_CHECK, "no"),
            (APP_UPDATES_CHECK, "daily"),
            (APP_SOURCES, "hidden"),
            (APP_SOURCES, "casaos casaos"),
            (APP_SOURCES, "mine=https://me:hidden@nas/index.json"),
            (NOTIFY_DELAY, "25h"),
            (NOTIFY_PING_INTERVAL, "0s"),
            (NOTIFY_DASHBOARD_URL, "javascript:hidden"),
            (UPDATES_URL, "https://me:hidden@nas/index"),
            (UPDATES_URL, "https://nas/index?token=hidden"),
        ] {
            let error = Settings::default().changed(&labels(&[pair]), at(0)).unwrap_err();
            assert!(!error.to_string().contains("hidden"), "{error}");
        }
    }
}
