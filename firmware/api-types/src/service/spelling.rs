//! Keeps a client's own spelling of a service's settings, such as `node.role == manager` or `sys_time`.
//!
//! Tools such as Ansible compare what they would send with what inspection returns. The cluster
//! stores one canonical form, so that another spelling restarts nothing, and the differences in a
//! label that clients never see.

use std::collections::BTreeMap;

use bramble_cluster::{ImageReference, ServiceSpec as ClusterServiceSpec, limits};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::ServiceSpec;
use crate::{container::write_image, submitted::is_zero_value};

/// The service label that holds the differences.
pub(super) const LABEL: &str = "bramble.spelling";
/// The fields whose differences are not recorded.
const REWRITTEN: [&str; 6] = [
    // Docker also rewrites these, or they are no matter of spelling.
    "/Name",
    "/Labels",
    "/Networks",
    // It gains a digest.
    "/TaskTemplate/ContainerSpec/Image",
    // Docker's CLI sends these in a random order, so recording it would update an unchanged service.
    "/TaskTemplate/ContainerSpec/Secrets",
    "/TaskTemplate/ContainerSpec/Configs",
];

/// The content of the label.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Spelling {
    differences: Vec<Difference>,
    /// The image's name as it was sent, by its stored name; empty if they are the same.
    image: BTreeMap<String, String>,
}

/// One value that the conversion changed or left out.
#[derive(Debug, Serialize, Deserialize)]
struct Difference {
    /// The JSON pointer of the object or array that has it.
    parent: String,
    key: String,
    stored: Value,
    sent: Value,
}

/// Records how `sent` differs from `spec`, unless that takes more than one label.
pub fn record(sent: &ServiceSpec, spec: &mut ClusterServiceSpec) {
    spec.labels.remove(LABEL);
    let Ok(canonical) = sent.clone().into_cluster(None) else { return };
    let mut differences = Vec::new();
    compare("", &json!(sent), &json!(ServiceSpec::from_cluster(&canonical)), &mut differences);
    let stored_name = &spec.task.container.image.name;
    let sent_image = &sent.task_template.container_spec.image;
    let sent_name = sent_image.split_once('@').map_or(sent_image.as_str(), |(name, _)| name);
    let mut image = BTreeMap::from([(stored_name.clone(), sent_name.to_owned())]);
    image.retain(|stored, sent| stored != sent);
    if differences.is_empty() && image.is_empty() {
        return;
    }
    let text = json!(Spelling { differences, image }).to_string();
    if LABEL.len() + text.len() <= limits::LABEL_BYTES && spec.labels.len() < limits::LABELS {
        spec.labels.insert(LABEL.to_owned(), text);
    }
}

/// Keeps the stored image if an update repeats the one that inspection returned. `app@DIGEST` would
/// otherwise lose its tag, and the tasks would restart.
pub fn keep_unchanged_image(update: &mut ServiceSpec, current: &ClusterServiceSpec) {
    let image = &mut update.task_template.container_spec.image;
    if *image == restore(current).task_template.container_spec.image {
        *image = write_image(&current.task.container.image);
    }
}

fn compare(parent: &str, sent: &Value, stored: &Value, differences: &mut Vec<Difference>) {
    let children: Vec<(String, &Value)> = match sent {
        Value::Object(fields) => fields.iter().map(|(key, value)| (key.clone(), value)).collect(),
        Value::Array(items) => (0_usize..).map(|index| index.to_string()).zip(items).collect(),
        _ => Vec::new(),
    };
    for (key, sent) in children {
        let step = format!("/{}", key.replace('~', "~0").replace('/', "~1"));
        let path = format!("{parent}{step}");
        let stored = stored.pointer(&step).unwrap_or(&Value::Null);
        if sent == stored || is_zero_value(sent) || REWRITTEN.contains(&path.as_str()) {
            continue;
        }
        let length = |value: &Value| value.as_array().map(Vec::len);
        if (sent.is_object() && stored.is_object())
            || (sent.is_array() && length(sent) == length(stored))
        {
            compare(&path, sent, stored, differences);
        } else if !sent.is_number() {
            let parent = parent.to_owned();
            differences.push(Difference {
                parent,
                key,
                stored: stored.clone(),
                sent: sent.clone(),
            });
        }
    }
}

/// A specification as it was sent. A value that has changed since keeps its canonical form.
pub(super) fn restore(spec: &ClusterServiceSpec) -> ServiceSpec {
    let canonical = ServiceSpec::from_cluster(spec);
    let Some(text) = spec.labels.get(LABEL) else { return canonical };
    let mut restored = json!(canonical);
    let Spelling { differences, image } = serde_json::from_str(text).unwrap_or_default();
    for Difference { parent, key, stored, sent } in differences {
        let value = match restored.pointer_mut(&parent) {
            Some(Value::Object(fields)) => Some(fields.entry(key).or_insert(Value::Null)),
            Some(Value::Array(items)) => {
                key.parse().ok().and_then(|index: usize| items.get_mut(index))
            }
            _ => None,
        };
        if let Some(value) = value.filter(|value| **value == stored) {
            *value = sent;
        }
    }
    let restored: Option<ServiceSpec> = serde_json::from_value(restored).ok();
    // Clients send the result back, so it must mean exactly what is stored.
    let meaning = |spec: &ServiceSpec| spec.clone().into_cluster(None).ok();
    let restored = restored.filter(|restored| meaning(restored) == meaning(&canonical));
    let mut restored = restored.unwrap_or(canonical);
    let stored = &spec.task.container.image;
    if let Some(name) = image.get(&stored.name).cloned() {
        let sent = ImageReference { name, digest: stored.digest };
        restored.task_template.container_spec.image = write_image(&sent);
    }
    restored
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn template() -> Value {
        let bind = |target: &str, propagation: &str| json!({"Type": "bind", "Source": "/srv", "Target": target, "BindOptions": {"Propagation": propagation}});
        json!({
            "ContainerSpec": {
                "Image": "alpine",
                "CapabilityAdd": ["sys_time", "CAP_NET_ADMIN"],
                "Mounts": [bind("/a", "slave"), bind("/b", "rprivate")],
            },
            "Placement": {"Constraints": ["node.role == manager", "node.labels.a!=b"]},
            "Networks": [{"Target": "front", "DriverOpts": {"a/b": "c"}}],
        })
    }

    fn stored() -> ClusterServiceSpec {
        let sent: ServiceSpec =
            serde_json::from_value(json!({"Name": "web", "TaskTemplate": template()})).unwrap();
        let mut spec = sent.clone().into_cluster(None).unwrap();
        record(&sent, &mut spec);
        spec
    }

    #[test]
    fn inspection_returns_what_was_sent_and_hides_the_label() {
        let restored = json!(restore(&stored()));
        let parts = [
            "/ContainerSpec/CapabilityAdd",
            "/ContainerSpec/Mounts",
            "/Placement/Constraints",
            "/Networks",
        ];
        for part in parts {
            assert_eq!(restored["TaskTemplate"].pointer(part), template().pointer(part), "{part}");
        }
        assert!(!restored.to_string().contains(LABEL), "{restored}");
    }

    #[test]
    fn an_image_without_a_tag_keeps_its_spelling_and_survives_an_update() {
        let mut spec = stored();
        let digest = format!("sha256:{}", "0".repeat(64));
        Arc::make_mut(&mut spec.task).container.image.digest = digest.parse().ok();
        let mut update = restore(&spec);
        assert_eq!(update.task_template.container_spec.image, format!("alpine@{digest}"));
        keep_unchanged_image(&mut update, &spec);
        assert_eq!(update.into_cluster(Some(&spec)).unwrap().task, spec.task);
    }

    #[test]
    fn the_order_of_secrets_and_configs_changes_nothing() {
        let stored_with = |targets: [&str; 2]| {
            let references = |kind: &str| {
                targets.map(|target| {
                    json!({
                        format!("{kind}ID"): "0".repeat(25),
                        format!("{kind}Name"): "password",
                        "File": {"Name": format!("/{kind}/{target}"), "UID": "0", "GID": "0", "Mode": 0o444},
                    })
                })
            };
            let container = json!({"Image": "alpine", "Secrets": references("Secret"), "Configs": references("Config")});
            let sent = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": container}});
            let sent: ServiceSpec = serde_json::from_value(sent).unwrap();
            let mut spec = sent.clone().into_cluster(None).unwrap();
            record(&sent, &mut spec);
            spec
        };
        assert_eq!(stored_with(["a", "b"]), stored_with(["b", "a"]));
    }

    #[test]
    fn a_value_that_has_changed_is_not_overwritten() {
        let mut spec = stored();
        Arc::make_mut(&mut spec.task).placement.constraints[0].value = "worker".to_owned();
        let restored = restore(&spec).task_template;
        assert_eq!(restored.placement.constraints[0], "node.role==worker");
        assert_eq!(restored.container_spec.capability_add[0], "sys_time");
    }
}
