//! Reads typed values from the model. `shape` has checked their kinds; an absent value is empty.

use std::collections::BTreeMap;

use bramble_units::{DurationSyntax, parse_duration};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::STACK_LABEL;
use crate::shape::text;

pub(super) fn entries(mapping: &Value) -> impl Iterator<Item = (&String, &Value)> {
    mapping.as_object().into_iter().flatten()
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn texts(list: &Value) -> Vec<String> {
    items(list).map(text).collect()
}

pub(super) fn mapping(mapping: &Value) -> BTreeMap<String, String> {
    entries(mapping).map(|(key, value)| (key.clone(), text(value))).collect()
}

/// An object's own labels and the stack label.
pub(super) fn labels(stack: &str, own: &Value) -> BTreeMap<String, String> {
    let mut labels = mapping(own);
    labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
    labels
}

/// Fails for a fraction or a negative number that does not fit the API's type.
pub(super) fn number<T: DeserializeOwned>(parent: &Value, key: &str) -> Result<Option<T>, String> {
    serde_json::from_value(parent[key].clone()).map_err(|error| format!("{key}: {error}"))
}

pub(super) fn nanoseconds(time: &Value) -> Option<i64> {
    let time = parse_duration(time.as_str()?, DurationSyntax::Compose)?;
    Some(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX))
}

/// The model holds sizes as decimal strings. A negative size means no limit.
pub(super) fn bytes(size: &Value) -> i64 {
    text(size).parse().unwrap_or(0).max(0)
}
