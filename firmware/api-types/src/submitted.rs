//! Finds the options of a request that Bramble does not support.
//!
//! A request is converted to the cluster's types and back. A field that does not come back would
//! have been lost.

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error},
};
use serde_json::{Value, json};

/// A typed request that remembers the client's JSON, including fields that `T` does not have.
#[derive(Debug, Clone)]
pub struct Submitted<T> {
    /// The known fields.
    pub value: T,
    json: Value,
}

impl<T> Submitted<T> {
    /// The paths of the fields that the client set and `converted` lacks.
    pub fn dropped_fields(&self, converted: &impl Serialize) -> Vec<String> {
        dropped_fields(&self.json, &json!(converted))
    }
}

impl<T: Serialize> From<T> for Submitted<T> {
    fn from(value: T) -> Self {
        Self { json: json!(value), value }
    }
}

impl<T> Serialize for Submitted<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Submitted<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        Ok(Self { value: T::deserialize(&json).map_err(D::Error::custom)?, json })
    }
}

/// The paths of everything set in `requested` that is missing from `converted`.
///
/// A conversion may change a value, such as by adding an image tag, but must not drop one.
pub fn dropped_fields(requested: &Value, converted: &Value) -> Vec<String> {
    let mut paths = Vec::new();
    compare(String::new(), requested, Some(converted), &mut paths);
    paths
}

fn compare(path: String, requested: &Value, converted: Option<&Value>, paths: &mut Vec<String>) {
    if is_zero_value(requested) {
        return;
    }
    match (requested, converted) {
        (Value::Object(requested), Some(Value::Object(converted))) => {
            for (key, value) in requested {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                // Docker matches field names case-insensitively.
                let is_same = |(name, _): &(&String, &Value)| name.eq_ignore_ascii_case(key);
                let other = || converted.iter().find(is_same).map(|(_, value)| value);
                compare(path, value, converted.get(key).or_else(other), paths);
            }
        }
        (Value::Array(requested), Some(Value::Array(converted))) => {
            for (index, value) in requested.iter().enumerate() {
                compare(format!("{path}[{index}]"), value, converted.get(index), paths);
            }
        }
        (Value::Object(requested), None) => {
            for (key, value) in requested {
                compare(format!("{path}.{key}"), value, None, paths);
            }
        }
        (_, None | Some(Value::Null)) => paths.push(path),
        _ => {}
    }
}

/// Whether a value is Go's zero value.
pub fn is_zero_value(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.values().all(is_zero_value),
        Value::Bool(true) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dropped_field_is_named_with_its_path() {
        let requested = json!({
            "Name": "web",
            "TaskTemplate": {"ContainerSpec": {
                "Secrets": [{"SecretName": "key"}],
                "Mounts": [{"Target": "/a", "BindOptions": {"Propagation": "shared"}}],
            }},
        });
        let converted = json!({
            "Name": "web",
            "TaskTemplate": {"ContainerSpec": {"Mounts": [{"Target": "/a"}]}},
        });
        assert_eq!(
            dropped_fields(&requested, &converted),
            [
                "TaskTemplate.ContainerSpec.Mounts[0].BindOptions.Propagation",
                "TaskTemplate.ContainerSpec.Secrets",
            ]
        );
    }

    #[test]
    fn field_names_match_in_any_case() {
        let requested = json!({"Mode": {"replicated": {"Replicas": 2}}});
        let converted = json!({"Mode": {"Replicated": {"Replicas": 2}}});
        assert_eq!(dropped_fields(&requested, &converted), Vec::<String>::new());
    }

    #[test]
    fn zero_values_are_not_reported() {
        let requested = json!({"A": null, "B": 0, "C": "", "D": [], "E": {"F": false}, "G": 1});
        assert_eq!(dropped_fields(&requested, &json!({"G": 2})), Vec::<String>::new());
    }
}
