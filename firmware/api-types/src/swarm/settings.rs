//! The settings of Docker's own machinery in a swarm's specification. Bramble's machinery is another and
//! chooses by itself. But for the certificates' lifetime they are kept to be shown as they were set.

use std::{collections::BTreeMap, time::Duration};

use bramble_cluster::ClusterSpec;
use serde_json::{Value, json};

use crate::json::{InvalidField, nanoseconds};

/// Where the lifetime of certificates stands.
const LIFETIME: &str = "CAConfig.NodeCertExpiry";
/// How long certificates hold if nobody says.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Docker's own limit: boards need time to get the next one.
const LIFETIME_MIN: Duration = Duration::from_secs(3_600);

/// Why nobody can bring one.
const OWN_AUTHORITY: &str =
    "a custom CA is not supported: use `docker swarm ca --rotate` to generate a new one";

/// What Docker keeps elsewhere, and Bramble has no place for.
const UNSUPPORTED: [(&str, &str); 3] = [
    (
        "CAConfig.ExternalCAs",
        "external CAs are not supported: the cluster signs its own node certificates",
    ),
    ("CAConfig.SigningCACert", OWN_AUTHORITY),
    ("CAConfig.SigningCAKey", OWN_AUTHORITY),
];

/// What is so unless somebody says otherwise.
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

/// As Docker shows them.
pub(super) fn shown(spec: &ClusterSpec) -> BTreeMap<String, Value> {
    let mut shown = defaults();
    let kept = spec.docker_settings.iter().filter_map(|(path, text)| {
        let (section, name) = path.split_once('.')?;
        Some((section, name, serde_json::from_str(text).ok()?))
    });
    for (section, name, value) in kept {
        shown[section][name] = value;
    }
    if let Some(lifetime) = spec.certificate_lifetime {
        shown["CAConfig"]["NodeCertExpiry"] = nanoseconds(lifetime).into();
    }
    match shown {
        Value::Object(shown) => shown.into_iter().collect(),
        _ => BTreeMap::new(),
    }
}

/// Takes over what is asked; what is not named stays as it is.
pub(super) fn take_over(
    asked: &BTreeMap<String, Value>,
    spec: &mut ClusterSpec,
) -> Result<(), InvalidField> {
    let defaults = defaults();
    for section in ["Raft", "Dispatcher", "CAConfig", "TaskDefaults"] {
        let asked = asked.get(section).and_then(Value::as_object);
        for (name, value) in asked.into_iter().flatten() {
            let path = format!("{section}.{name}");
            let is_default = says_nothing(value) || defaults[section].get(name) == Some(value);
            let unsupported = UNSUPPORTED.iter().find(|(unsupported, _)| *unsupported == path);
            if path == LIFETIME {
                spec.certificate_lifetime = if is_default { None } else { Some(lifetime(value)?) };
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

fn says_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        Value::Bool(is_so) => !is_so,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(value: Value) -> BTreeMap<String, Value> {
        serde_json::from_value(value).expect("an object")
    }

    #[test]
    fn what_was_set_is_shown_again_and_what_was_not_stays() {
        let mut spec = ClusterSpec::default();
        let first = json!({
            "Raft": {"SnapshotInterval": 5_000, "HeartbeatTick": 1},
            "Dispatcher": {"HeartbeatPeriod": 10_000_000_000_u64},
            "CAConfig": {"NodeCertExpiry": 7_200_000_000_000_u64, "ExternalCAs": null},
        });
        take_over(&asked(first), &mut spec).expect("all of it is known");
        assert_eq!(spec.certificate_lifetime, Some(Duration::from_secs(7_200)));
        take_over(&asked(json!({"Dispatcher": {"HeartbeatPeriod": 0}})), &mut spec).expect("known");
        let shown = shown(&spec);
        assert_eq!(shown["Raft"]["SnapshotInterval"], 5_000);
        assert_eq!(shown["CAConfig"]["NodeCertExpiry"], 7_200_000_000_000_u64);
        assert_eq!(shown["Dispatcher"], defaults()["Dispatcher"]);
        assert_eq!(spec.docker_settings.len(), 1);
    }

    #[test]
    fn what_cannot_be_is_named() {
        let mut spec = ClusterSpec::default();
        let external = json!({"CAConfig": {"ExternalCAs": [{"Protocol": "cfssl", "URL": "u"}]}});
        let error = take_over(&asked(external), &mut spec).expect_err("there is none");
        assert!(error.to_string().contains("CAConfig.ExternalCAs"), "{error}");
        let brief = json!({"CAConfig": {"NodeCertExpiry": 1_000_000_000}});
        let error = take_over(&asked(brief), &mut spec).expect_err("a second is too short");
        assert!(error.to_string().contains("at least one hour"), "{error}");
        assert_eq!(spec, ClusterSpec::default());
    }
}
