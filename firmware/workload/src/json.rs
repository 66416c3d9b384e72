//! Serde support for Docker's JSON conventions.

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

/// Docker fields that Bramble stores and returns, but never interprets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Passthrough(Map<String, Value>);

/// Reads `null` as the default, as Go does.
pub fn nullable<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Reads a value of another type as the default, for fields that older releases stored unchecked.
pub fn lenient<'de, D: Deserializer<'de>, T: Default + DeserializeOwned>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(Value::deserialize(deserializer)?).unwrap_or_default())
}

/// A set of strings, written as an object of empty objects.
pub mod set {
    use std::collections::{BTreeMap, BTreeSet};

    use serde::{Deserializer, Serializer, de::IgnoredAny};

    /// Writes a set.
    pub fn serialize<S: Serializer>(set: &BTreeSet<String>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(set.iter().map(|key| (key, super::Passthrough::default())))
    }

    /// Reads a set.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeSet<String>, D::Error> {
        let map: BTreeMap<String, IgnoredAny> = super::nullable(from)?;
        Ok(map.into_keys().collect())
    }
}
