//! Swarm's Raft, dispatcher and CA settings. Only the certificate lifetime and the heartbeat
//! period have an effect; the others are stored so that responses show them.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::ClusterSpec;
use serde_json::{Value, json};

use crate::json::{InvalidField, nanoseconds};

/// The path of the certificate lifetime.
const LIFETIME: &str = "CAConfig.NodeCertExpiry";
/// The default certificate lifetime.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Docker's minimum, which leaves nodes time to renew.
const LIFETIME_MIN: Duration = Duration::from_secs(3_600);

/// The path of the heartbeat period.
const HEARTBEAT: &str = "Dispatcher.HeartbeatPeriod";
const HEARTBEAT_MAX: Duration = Duration::from_secs(3_600);

/// The error for a custom CA.
const CUSTOM_CA: &str =
    "a custom CA is not supported: use `docker swarm ca --rotate` to generate a new one";

/// The rejected settings, each with its error.
const UNSUPPORTED: [(&str, &str); 3] = [
    (
        "CAConfig.ExternalCAs",
        "external CAs are not supported: the cluster signs its own node certificates",
    ),
    ("CAConfig.SigningCACert", CUSTOM_CA),
    ("CAConfig.SigningCAKey", CUSTOM_CA),
];

/// The default settings.
fn defaults() -> Value {
    json!({
        "Raft": {
            "SnapshotInterval": 10_000, "KeepOldSnapshots": 0, "LogEntriesForSlowFollowers": 500,
            "ElectionTick": 4, "HeartbeatTick": 1,
        },
        "Dispatcher": {"HeartbeatPeriod": 200_000_000},
        "CAConfig": {"NodeCertExpiry": nanoseconds(LIFETIME_DEFAULT)},
        "TaskDefaults": {},
        "EncryptionConfig": {"AutoLockManagers": false},
    })
}

/// The settings in Docker's format.
pub(super) fn to_json(spec: &ClusterSpec) -> BTreeMap<String, Value> {
    let mut settings = defaults();
    // Older versions stored a heartbeat period without effect. Clients send back what they are
    // shown, so showing it would activate it with the next unrelated update.
    let stored = spec.docker_settings.iter().filter(|(path, _)| *path != HEARTBEAT);
    let stored = stored.filter_map(|(path, text)| {
        let (section, name) = path.split_once('.')?;
        Some((section, name, serde_json::from_str(text).ok()?))
    });
    for (section, name, value) in stored {
        settings[section][name] = value;
    }
    if let Some(lifetime) = spec.certificate_lifetime {
        settings["CAConfig"]["NodeCertExpiry"] = nanoseconds(lifetime).into();
    }
    if let Some(period) = spec.heartbeat_period {
        settings["Dispatcher"]["HeartbeatPeriod"] = nanoseconds(period).into();
    }
    match settings {
        Value::Object(settings) => settings.into_iter().collect(),
        _ => BTreeMap::new(),
    }
}

/// Applies the requested settings, and keeps the others.
pub(super) fn apply(
    requested: &BTreeMap<String, Value>,
    spec: &mut ClusterSpec,
) -> Result<(), InvalidField> {
    let defaults = defaults();
    // Docker's client omits a period of zero from the section.
    if requested.get("Dispatcher") == Some(&json!({})) {
        spec.heartbeat_period = None;
    }
    for section in ["Raft", "Dispatcher", "CAConfig", "TaskDefaults"] {
        let requested = requested.get(section).and_then(Value::as_object);
        for (name, value) in requested.into_iter().flatten() {
            let path = format!("{section}.{name}");
            let is_default = is_zero_value(value) || defaults[section].get(name) == Some(value);
            let unsupported = UNSUPPORTED.iter().find(|(unsupported, _)| *unsupported == path);
            if path == LIFETIME {
                spec.certificate_lifetime = if is_default { None } else { Some(lifetime(value)?) };
            } else if path == HEARTBEAT {
                spec.heartbeat_period = if is_default { None } else { Some(heartbeat(value)?) };
            } else if is_default {
                spec.docker_settings.remove(&path);
            } else if let Some((_, reason)) = unsupported {
                return Err(InvalidField::new(&path, reason));
            } else {
                spec.docker_settings.insert(path, value.to_string());
            }
        }
    }
    Ok(())
}

fn lifetime(value: &Value) -> Result<Duration, InvalidField> {
    let lifetime = value.as_u64().map(Duration::from_nanos);
    lifetime.filter(|lifetime| *lifetime >= LIFETIME_MIN).ok_or_else(|| {
        InvalidField::new(LIFETIME, "certificates must be valid for at least one hour")
    })
}

fn heartbeat(value: &Value) -> Result<Duration, InvalidField> {
    let period = value.as_u64().map(Duration::from_nanos).filter(|it| *it <= HEARTBEAT_MAX);
    period.ok_or_else(|| InvalidField::new(HEARTBEAT, "expected a duration between 0 and one hour"))
}

fn is_zero_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        Value::Bool(flag) => !flag,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested(value: Value) -> BTreeMap<String, Value> {
        serde_json::from_value(value).expect("a JSON object")
    }

    #[test]
    fn requested_settings_are_shown_and_others_are_kept() {
        let mut spec = ClusterSpec::default();
        let first = json!({
            "Raft": {"SnapshotInterval": 5_000, "HeartbeatTick": 1},
            "Dispatcher": {"HeartbeatPeriod": 10_000_000_000_u64},
            "CAConfig": {"NodeCertExpiry": 7_200_000_000_000_u64, "ExternalCAs": null},
        });
        apply(&requested(first), &mut spec).expect("all fields are supported");
        assert_eq!(spec.certificate_lifetime, Some(Duration::from_secs(7_200)));
        apply(&requested(json!({"Dispatcher": {"HeartbeatPeriod": 0}})), &mut spec)
            .expect("a supported setting");
        let settings = to_json(&spec);
        assert_eq!(settings["Raft"]["SnapshotInterval"], 5_000);
        assert_eq!(settings["CAConfig"]["NodeCertExpiry"], 7_200_000_000_000_u64);
        assert_eq!(settings["Dispatcher"], defaults()["Dispatcher"]);
        assert_eq!(spec.docker_settings.len(), 1);
    }

    #[test]
    fn only_a_requested_heartbeat_period_takes_effect() {
        let period = |value: Value| requested(json!({"Dispatcher": {"HeartbeatPeriod": value}}));
        let mut spec = ClusterSpec::default();
        spec.docker_settings.insert(HEARTBEAT.to_owned(), "5000000000".to_owned());
        apply(&to_json(&spec), &mut spec).expect("an unrelated update");
        assert_eq!(spec.heartbeat_period, None);
        apply(&period(json!(5_000_000_000_u64)), &mut spec).expect("a valid period");
        apply(&to_json(&spec), &mut spec).expect("an unrelated update");
        for invalid in [json!(-1), json!("5s"), json!(u64::MAX)] {
            let error = apply(&period(invalid), &mut spec).expect_err("an invalid period");
            assert!(error.to_string().contains(HEARTBEAT), "{error}");
        }
        assert_eq!(spec.heartbeat_period, Some(Duration::from_secs(5)));
        apply(&requested(json!({"Dispatcher": {}})), &mut spec).expect("a period of zero");
        assert_eq!(spec.heartbeat_period, None);
    }

    #[test]
    fn invalid_settings_are_named() {
        let mut spec = ClusterSpec::default();
        let external = json!({"CAConfig": {"ExternalCAs": [{"Protocol": "cfssl", "URL": "u"}]}});
        let error =
            apply(&requested(external), &mut spec).expect_err("external CAs are unsupported");
        assert!(error.to_string().contains("CAConfig.ExternalCAs"), "{error}");
        let too_short = json!({"CAConfig": {"NodeCertExpiry": 1_000_000_000}});
        let error = apply(&requested(too_short), &mut spec).expect_err("a second is too short");
        assert!(error.to_string().contains("at least one hour"), "{error}");
        assert_eq!(spec, ClusterSpec::default());
    }
}
