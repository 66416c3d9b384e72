//! The Compose file that an import adds. The project's own files are stored unchanged.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

pub(super) const FILE: &str = "compose.import.yaml";
const HEADER: &str = "\
# Written by `bramble stack import`. These settings take precedence over the other Compose files.
# Keep the mounts: they lead to the imported data.
";

#[derive(Default)]
pub(super) struct Overrides {
    services: BTreeMap<String, BTreeMap<&'static str, Value>>,
    /// The volumes that lose their driver options, by key.
    pub(super) plain_volumes: BTreeSet<String>,
}

impl Overrides {
    /// The value of one of a service's keys, which starts as null.
    pub(super) fn key(&mut self, service: &str, key: &'static str) -> &mut Value {
        self.services.entry(service.to_owned()).or_default().entry(key).or_default()
    }

    /// Replaces the mount with the same target.
    pub(super) fn mount(&mut self, service: &str, mount: Value) {
        match self.key(service, "volumes") {
            Value::Array(mounts) if mounts.contains(&mount) => {}
            Value::Array(mounts) => mounts.push(mount),
            none => *none = json!([mount]),
        }
    }

    /// The file's text. Names and values are JSON, which YAML includes, and are not interpolated.
    pub(super) fn render(&self) -> String {
        let literal = |value: &Value| value.to_string().replace('$', "$$");
        let mut lines = vec![format!("{HEADER}services:")];
        for (service, keys) in &self.services {
            lines.push(format!("  {}:", json!(service)));
            for (key, value) in keys {
                lines.push(match value {
                    Value::Array(items) if !items.is_empty() => {
                        let items = items.iter().map(|it| format!("\n      - {}", literal(it)));
                        format!("    {key}:{}", String::from_iter(items))
                    }
                    Value::Object(entries) => {
                        let entries = entries
                            .iter()
                            .map(|(name, it)| format!("\n      {}: {}", json!(name), literal(it)));
                        format!("    {key}:{}", String::from_iter(entries))
                    }
                    value => format!("    {key}: {}", literal(value)),
                });
            }
        }
        lines.extend((!self.plain_volumes.is_empty()).then(|| "volumes:".to_owned()));
        for volume in &self.plain_volumes {
            lines.push(format!(
                "  {}:\n    driver: local\n    driver_opts: !reset null",
                json!(volume)
            ));
        }
        lines.join("\n") + "\n"
    }
}
