//! The `filters` of a list request.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::escape;
use bramble_cluster::{Labels, Timestamp};
use bramble_units::{DurationSyntax, parse_duration};
use serde::{Deserialize, Serialize};

use crate::ControlError;

/// The filters of a list: an object must match one value of each key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Filters(BTreeMap<String, BTreeSet<String>>);

/// Docker writes `{"name": {"web": true}}`, and before API 1.22 `{"name": ["web"]}`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    Set(BTreeMap<String, bool>),
    List(Vec<String>),
}

impl Filters {
    /// Parses the `filters` parameter. Keys other than the `known` ones are an error.
    pub fn parse(text: Option<&str>, known: &[&str]) -> Result<Self, ControlError> {
        let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(Self::default()) };
        let parsed: BTreeMap<String, Values> = serde_json::from_str(text).map_err(|error| {
            ControlError::BadRequest(format!("invalid filters `{text}`: {error}"))
        })?;
        let mut filters = BTreeMap::new();
        for (key, values) in parsed {
            if !known.contains(&key.as_str()) {
                let known = known.join(", ");
                let message = format!("invalid filter `{key}`: expected one of {known}");
                return Err(ControlError::BadRequest(message));
            }
            let values: BTreeSet<String> = match values {
                Values::Set(set) => set
                    .into_iter()
                    .filter_map(|(value, is_enabled)| is_enabled.then_some(value))
                    .collect(),
                Values::List(list) => list.into_iter().collect(),
            };
            if !values.is_empty() {
                filters.insert(key, values);
            }
        }
        Ok(Self(filters))
    }

    /// Selects the objects that have a label, given as `name` or `name=value`.
    pub fn with_label(label: String) -> Self {
        Self(BTreeMap::from([("label".to_owned(), BTreeSet::from([label]))]))
    }

    /// The same filters, except those with these keys.
    #[must_use]
    pub fn without(&self, keys: &[&str]) -> Self {
        let mut filters = self.clone();
        filters.0.retain(|key, _| !keys.contains(&key.as_str()));
        filters
    }

    /// The `filters` query parameter.
    pub fn to_query(&self) -> String {
        format!("filters={}", escape(&serde_json::json!(self).to_string()))
    }

    /// The earliest time that an `until` filter names.
    pub fn until(&self, now: Timestamp) -> Result<Option<Timestamp>, ControlError> {
        let times = self.values("until").map(|value| parse_time("until", value, now));
        Ok(times.collect::<Result<Vec<_>, _>>()?.into_iter().min())
    }

    /// The values of a key; none if the key is absent.
    pub fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.0.get(key).into_iter().flatten().map(String::as_str)
    }

    /// Whether the key is absent, or one of its values matches.
    pub fn accepts(&self, key: &str, mut predicate: impl FnMut(&str) -> bool) -> bool {
        self.0.get(key).is_none_or(|values| values.iter().any(|value| predicate(value)))
    }

    /// Whether every `name` or `name=value` of a key is among the labels.
    pub fn matches_labels(&self, key: &str, labels: &Labels) -> bool {
        self.values(key).all(|selector| has_label(labels, selector))
    }

    /// Whether the labels match every `label` filter and no `label!` filter.
    pub fn selects_labels(&self, labels: &Labels) -> bool {
        self.matches_labels("label", labels)
            && !self.values("label!").any(|it| has_label(labels, it))
    }

    /// Refuses values other than `allowed`.
    pub fn check_values(&self, key: &str, allowed: &[&str]) -> Result<(), ControlError> {
        match self.values(key).find(|value| !allowed.contains(value)) {
            None => Ok(()),
            Some(value) => {
                let allowed = allowed.join(", ");
                let message = format!("invalid filter `{key}={value}`: expected one of {allowed}");
                Err(ControlError::BadRequest(message))
            }
        }
    }
}

/// Whether a label matches `name` or `name=value`.
fn has_label(labels: &Labels, selector: &str) -> bool {
    match selector.split_once('=') {
        Some((name, value)) => labels.get(name).is_some_and(|found| found == value),
        None => labels.contains_key(selector),
    }
}

/// Parses a time filter: a timestamp, or an age (`24h`, `1h30m`).
pub fn parse_time(name: &str, text: &str, now: Timestamp) -> Result<Timestamp, ControlError> {
    if let Some(instant) = nanoseconds(text) {
        return Ok(Timestamp::from_millis(instant / 1_000_000));
    }
    let ago = parse_duration(text, DurationSyntax::Lenient);
    let ago = ago.and_then(|ago| u64::try_from(ago.as_millis()).ok());
    ago.map(|ago| Timestamp::from_millis(now.as_millis().saturating_sub(ago))).ok_or_else(|| {
        let message =
            format!("invalid {name} `{text}`: expected a timestamp or a duration, such as 24h");
        ControlError::BadRequest(message)
    })
}

/// Nanoseconds since 1970, from `1767225600.5` or RFC 3339.
pub fn nanoseconds(text: &str) -> Option<u64> {
    if let Ok(instant) = text.parse::<jiff::Timestamp>() {
        return u64::try_from(instant.as_nanosecond()).ok();
    }
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: u64 = seconds.parse().ok()?;
    let digits: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let fraction: u64 = digits.parse().ok()?;
    seconds.checked_mul(1_000_000_000)?.checked_add(fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_filter_formats_are_parsed() {
        let set = Filters::parse(Some(r#"{"name":{"web":true,"old":false}}"#), &["name"]);
        let list = Filters::parse(Some(r#"{"name":["web"]}"#), &["name"]);
        assert_eq!(set, list);
        let filters = set.expect("valid input");
        assert!(filters.accepts("name", |value| value == "web"));
        assert!(!filters.accepts("name", |value| value == "old"));
        assert!(filters.accepts("id", |_| false), "an absent key matches everything");
    }

    #[test]
    fn unknown_keys_and_invalid_json_are_reported() {
        let error = Filters::parse(Some(r#"{"nmae":["web"]}"#), &["name", "id"]);
        assert_eq!(
            error.expect_err("the key is unknown").to_string(),
            "invalid filter `nmae`: expected one of name, id"
        );
        assert!(Filters::parse(Some("{"), &[]).is_err());
        assert!(Filters::parse(Some("[1]"), &[]).is_err());
        assert_eq!(Filters::parse(Some(""), &[]), Ok(Filters::default()));
    }

    #[test]
    fn all_label_filters_must_match() {
        let labels = Labels::from([("a".to_owned(), "1".to_owned())]);
        let matches = |text: &str| {
            Filters::parse(Some(text), &["label"])
                .expect("valid input")
                .matches_labels("label", &labels)
        };
        assert!(matches(r#"{"label":["a"]}"#));
        assert!(matches(r#"{"label":["a=1"]}"#));
        assert!(!matches(r#"{"label":["a=2"]}"#));
        assert!(!matches(r#"{"label":["a","b"]}"#));
    }
}
