//! Types and conversions that all resources share.

use std::{collections::BTreeMap, fmt, time::Duration};

use bramble_cluster::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A request field with an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {field}: {reason}")]
pub struct InvalidField {
    /// Its path in the request, such as `EndpointSpec.Ports[0].PublishedPort`.
    pub field: String,
    /// The error, and the expected value.
    pub reason: String,
}

impl InvalidField {
    /// Names the field and the reason.
    pub fn new(field: impl Into<String>, reason: impl fmt::Display) -> Self {
        Self { field: field.into(), reason: reason.to_string() }
    }
}

/// The version of an object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Version {
    /// An update must send it back, which prevents lost updates.
    pub index: u64,
}

impl From<bramble_cluster::Version> for Version {
    fn from(version: bramble_cluster::Version) -> Self {
        Self { index: version.0 }
    }
}

/// A network, volume, logging, secret or template driver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct Driver {
    /// Its name. Docker's Python SDK sends the key in lowercase.
    #[serde(alias = "name")]
    pub name: String,
    /// Its options.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
}

/// Formats a time as RFC 3339, without trailing zeros in the fraction.
pub fn rfc3339(at: Timestamp) -> String {
    i64::try_from(at.as_millis())
        .ok()
        .and_then(|milliseconds| jiff::Timestamp::from_millisecond(milliseconds).ok())
        .map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |instant| instant.to_string())
}

/// Converts a duration to nanoseconds, Docker's unit.
pub fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Converts nanoseconds to a duration. Fails for a negative value.
pub fn duration(field: &str, nanoseconds: i64) -> Result<Duration, InvalidField> {
    u64::try_from(nanoseconds)
        .map(Duration::from_nanos)
        .map_err(|_| InvalidField::new(field, "a duration cannot be negative"))
}

/// [`duration`] for an optional field.
pub(crate) fn optional_duration(
    field: &str,
    nanoseconds: Option<i64>,
) -> Result<Option<Duration>, InvalidField> {
    nanoseconds.map(|nanoseconds| duration(field, nanoseconds)).transpose()
}

/// Converts a signed amount. Fails for a negative value.
pub fn amount(field: &str, value: i64) -> Result<u64, InvalidField> {
    u64::try_from(value).map_err(|_| InvalidField::new(field, "must not be negative"))
}

/// Converts an amount to Docker's signed integer, saturating.
pub fn integer(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Whether a value is the default, which the JSON omits.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads `null` as absent, as Go does.
pub fn nullable<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Serializes an empty list as `null`, where Docker does.
pub(crate) fn null_if_empty<S, T>(items: &[T], serializer: S) -> Result<S::Ok, S::Error>
where
    S: Serializer,
    T: Serialize,
{
    (!items.is_empty()).then_some(items).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_use_the_go_format() {
        assert_eq!(rfc3339(Timestamp::from_millis(0)), "1970-01-01T00:00:00Z");
        assert_eq!(rfc3339(Timestamp::from_millis(u64::MAX)), "0001-01-01T00:00:00Z");
    }
}
