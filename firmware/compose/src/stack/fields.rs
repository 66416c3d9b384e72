//! Field-by-field comparison of services, using Compose key names.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_api_types::stack::Difference;
use serde_json::Value;

use super::{DEPENDS_LABEL, IMAGE_LABEL, STACK_LABEL, tree::entries};

/// The placeholder for redacted values.
pub(super) const HIDDEN: &str = "(not shown)";

/// Substrings that mark a variable name as sensitive.
const CONFIDENTIAL: &[&str] = &["PASS", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "AUTH"];

/// Compares two specifications in the format of `GET /services`.
pub(super) fn differences(old: &Value, new: &Value) -> Vec<Difference> {
    let (old, new) = (fields(old), fields(new));
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let changed = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    let display = |value: Option<&String>, field: &str| match value {
        Some(value) if is_confidential(field, value) => HIDDEN.to_owned(),
        Some(value) => value.clone(),
        None => String::new(),
    };
    let difference = |field: &String| Difference {
        field: field.clone(),
        old: display(old.get(field), field),
        new: display(new.get(field), field),
    };
    changed.map(difference).collect()
}

/// Whether a variable, URL or mount option contains a password. Plans end up in logs.
fn is_confidential(field: &str, value: &str) -> bool {
    if field == "volumes" {
        return value.contains("password=") || value.contains("pass=");
    }
    let Some(name) = field.strip_prefix("environment.") else { return false };
    let name = name.to_ascii_uppercase();
    let has_password =
        value.split_once("://").is_some_and(|(_, rest)| rest.contains('@') && rest.contains(':'));
    has_password || CONFIDENTIAL.iter().any(|part| name.contains(part))
}

/// The display format of a value.
#[derive(Debug, Clone, Copy)]
enum Format {
    /// Mappings are flattened, lists are comma-separated, and other values are unchanged.
    Plain,
    /// A command and its arguments.
    Command,
    /// `NAME=value` entries, with one field per variable.
    Variables,
    /// Nanoseconds.
    Time,
    /// Nano-CPUs.
    Cpus,
    /// Bytes.
    Bytes,
    /// An image, with its digest shortened.
    Image,
    /// A list of objects, each formatted by this function.
    Each(fn(&Value) -> String),
    /// Omitted, because it is derived from other fields.
    Omitted,
}

/// Maps API fields to Compose keys.
const FIELDS: &[(&str, &str, Format)] = &[
    ("Name", "", Format::Omitted),
    ("Labels", "deploy.labels", Format::Plain),
    ("Mode.Replicated.Replicas", "deploy.replicas", Format::Plain),
    ("Mode.ReplicatedJob.TotalCompletions", "deploy.replicas", Format::Plain),
    ("Mode.ReplicatedJob.MaxConcurrent", "deploy.replicas (concurrent)", Format::Plain),
    ("TaskTemplate.ContainerSpec", "", Format::Plain),
    ("TaskTemplate.ContainerSpec.Image", "image", Format::Image),
    ("TaskTemplate.ContainerSpec.Labels", "labels", Format::Plain),
    ("TaskTemplate.ContainerSpec.Command", "entrypoint", Format::Command),
    ("TaskTemplate.ContainerSpec.Args", "command", Format::Command),
    ("TaskTemplate.ContainerSpec.Hostname", "hostname", Format::Plain),
    ("TaskTemplate.ContainerSpec.Env", "environment", Format::Variables),
    ("TaskTemplate.ContainerSpec.Dir", "working_dir", Format::Plain),
    ("TaskTemplate.ContainerSpec.User", "user", Format::Plain),
    ("TaskTemplate.ContainerSpec.Groups", "group_add", Format::Plain),
    ("TaskTemplate.ContainerSpec.Init", "init", Format::Plain),
    ("TaskTemplate.ContainerSpec.StopSignal", "stop_signal", Format::Plain),
    ("TaskTemplate.ContainerSpec.TTY", "tty", Format::Plain),
    ("TaskTemplate.ContainerSpec.OpenStdin", "stdin_open", Format::Plain),
    ("TaskTemplate.ContainerSpec.ReadOnly", "read_only", Format::Plain),
    ("TaskTemplate.ContainerSpec.Mounts", "volumes", Format::Each(mount)),
    ("TaskTemplate.ContainerSpec.StopGracePeriod", "stop_grace_period", Format::Time),
    ("TaskTemplate.ContainerSpec.Healthcheck", "healthcheck", Format::Plain),
    ("TaskTemplate.ContainerSpec.Healthcheck.Test", "healthcheck.test", Format::Command),
    ("TaskTemplate.ContainerSpec.Healthcheck.Interval", "healthcheck.interval", Format::Time),
    ("TaskTemplate.ContainerSpec.Healthcheck.Timeout", "healthcheck.timeout", Format::Time),
    (
        "TaskTemplate.ContainerSpec.Healthcheck.StartPeriod",
        "healthcheck.start_period",
        Format::Time,
    ),
    (
        "TaskTemplate.ContainerSpec.Healthcheck.StartInterval",
        "healthcheck.start_interval",
        Format::Time,
    ),
    ("TaskTemplate.ContainerSpec.Healthcheck.Retries", "healthcheck.retries", Format::Plain),
    ("TaskTemplate.ContainerSpec.Hosts", "extra_hosts", Format::Plain),
    ("TaskTemplate.ContainerSpec.DNSConfig.Nameservers", "dns", Format::Plain),
    ("TaskTemplate.ContainerSpec.DNSConfig.Search", "dns_search", Format::Plain),
    ("TaskTemplate.ContainerSpec.DNSConfig.Options", "dns_opt", Format::Plain),
    ("TaskTemplate.ContainerSpec.Isolation", "", Format::Omitted),
    ("TaskTemplate.ContainerSpec.Sysctls", "sysctls", Format::Plain),
    ("TaskTemplate.ContainerSpec.CapabilityAdd", "cap_add", Format::Plain),
    ("TaskTemplate.ContainerSpec.CapabilityDrop", "cap_drop", Format::Plain),
    ("TaskTemplate.ContainerSpec.Ulimits", "ulimits", Format::Each(limit)),
    ("TaskTemplate.ContainerSpec.OomScoreAdj", "oom_score_adj", Format::Plain),
    ("TaskTemplate.ContainerSpec.ShmSize", "shm_size", Format::Bytes),
    ("TaskTemplate.ContainerSpec.StorageSize", "storage_opt.size", Format::Bytes),
    ("TaskTemplate.ContainerSpec.Secrets", "secrets", Format::Each(mounted_file)),
    ("TaskTemplate.ContainerSpec.Configs", "configs", Format::Each(mounted_file)),
    ("TaskTemplate.Resources.Limits", "deploy.resources.limits", Format::Plain),
    ("TaskTemplate.Resources.Limits.NanoCPUs", "deploy.resources.limits.cpus", Format::Cpus),
    ("TaskTemplate.Resources.Limits.MemoryBytes", "deploy.resources.limits.memory", Format::Bytes),
    ("TaskTemplate.Resources.Limits.Pids", "deploy.resources.limits.pids", Format::Plain),
    (
        "TaskTemplate.Resources.Reservations.NanoCPUs",
        "deploy.resources.reservations.cpus",
        Format::Cpus,
    ),
    (
        "TaskTemplate.Resources.Reservations.MemoryBytes",
        "deploy.resources.reservations.memory",
        Format::Bytes,
    ),
    ("TaskTemplate.RestartPolicy.Condition", "deploy.restart_policy.condition", Format::Plain),
    ("TaskTemplate.RestartPolicy.Delay", "deploy.restart_policy.delay", Format::Time),
    ("TaskTemplate.RestartPolicy.MaxAttempts", "deploy.restart_policy.max_attempts", Format::Plain),
    ("TaskTemplate.RestartPolicy.Window", "deploy.restart_policy.window", Format::Time),
    ("TaskTemplate.Placement.Constraints", "deploy.placement.constraints", Format::Plain),
    (
        "TaskTemplate.Placement.Preferences",
        "deploy.placement.preferences",
        Format::Each(preference),
    ),
    ("TaskTemplate.Placement.MaxReplicas", "deploy.placement.max_replicas_per_node", Format::Plain),
    ("TaskTemplate.Placement.Platforms", "", Format::Omitted),
    ("TaskTemplate.Networks", "networks", Format::Each(network)),
    ("TaskTemplate.LogDriver.Name", "logging.driver", Format::Plain),
    ("TaskTemplate.LogDriver.Options", "logging.options", Format::Plain),
    ("TaskTemplate.ForceUpdate", "", Format::Omitted),
    ("TaskTemplate.Runtime", "", Format::Omitted),
    ("UpdateConfig", "deploy.update_config", Format::Plain),
    ("UpdateConfig.Delay", "deploy.update_config.delay", Format::Time),
    ("UpdateConfig.Monitor", "deploy.update_config.monitor", Format::Time),
    ("RollbackConfig", "deploy.rollback_config", Format::Plain),
    ("RollbackConfig.Delay", "deploy.rollback_config.delay", Format::Time),
    ("RollbackConfig.Monitor", "deploy.rollback_config.monitor", Format::Time),
    ("EndpointSpec.Mode", "deploy.endpoint_mode", Format::Plain),
    ("EndpointSpec.Ports", "ports", Format::Each(port)),
];

/// Flattens a specification to Compose keys. Fields missing from [`FIELDS`] keep their API name in
/// lower case.
fn fields(spec: &Value) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mode = spec["Mode"].as_object().and_then(|mode| mode.keys().next());
    found.extend(mode.map(|mode| ("deploy.mode".to_owned(), mode_name(mode).to_owned())));
    collect("", "", spec, &mut found);
    found
}

fn mode_name(mode: &str) -> &str {
    match mode {
        "Replicated" => "replicated",
        "Global" => "global",
        "ReplicatedJob" => "replicated-job",
        "GlobalJob" => "global-job",
        other => other,
    }
}

fn collect(path: &str, name: &str, value: &Value, found: &mut BTreeMap<String, String>) {
    let known = FIELDS.iter().find(|(known, ..)| *known == path);
    let (name, format) = known.map_or((name, Format::Plain), |(_, name, format)| (*name, *format));
    let inner = |path: &str, key: &str| {
        if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
    };
    let mut set = |text: String| {
        if !text.is_empty() {
            found.insert(name.to_owned(), text);
        }
    };
    match (format, value) {
        (Format::Omitted, _) | (_, Value::Null) => {}
        (Format::Plain, Value::Object(entries)) => {
            for (key, value) in entries {
                // Generated labels are hidden or mapped back to their Compose key.
                match key.as_str() {
                    STACK_LABEL | IMAGE_LABEL => {}
                    DEPENDS_LABEL => drop(found.insert("depends_on".to_owned(), text(value))),
                    _ => {
                        let own = match name {
                            "deploy.labels" | "labels" | "sysctls" | "logging.options" => {
                                key.clone()
                            }
                            _ => key.to_lowercase(),
                        };
                        collect(&inner(path, key), &inner(name, &own), value, found);
                    }
                }
            }
        }
        (Format::Variables, Value::Array(list)) => {
            for entry in list.iter().map(text) {
                let (key, value) = entry.split_once('=').unwrap_or((&entry, ""));
                found.insert(inner(name, key), value.to_owned());
            }
        }
        (Format::Each(write), Value::Array(list)) => {
            let all: Vec<String> = list.iter().map(write).collect();
            set(all.join(", "));
        }
        (Format::Command, Value::Array(list)) => {
            let quoted = |argument: &Value| match text(argument) {
                argument if argument.is_empty() || argument.contains([' ', '\n']) => {
                    format!("{argument:?}")
                }
                argument => argument,
            };
            set(list.iter().map(quoted).collect::<Vec<_>>().join(" "));
        }
        (Format::Time, value) => {
            let time = value.as_u64().map(Duration::from_nanos);
            set(time.map_or_else(|| text(value), bramble_units::format_duration));
        }
        (Format::Cpus, value) => {
            set(value.as_f64().map_or_else(|| text(value), |it| (it / 1e9).to_string()));
        }
        (Format::Bytes, value) => set(bytes(value)),
        (Format::Image, value) => set(match text(value).split_once("@sha256:") {
            Some((name, digest)) => format!("{name}@{:.12}", digest),
            None => text(value),
        }),
        (_, value) => set(text(value)),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(list) => list.iter().map(text).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

fn bytes(value: &Value) -> String {
    let Some(count) = value.as_u64() else { return text(value) };
    let unit = [(30, "G"), (20, "M"), (10, "k")]
        .into_iter()
        .find(|(shift, _)| count > 0 && count.is_multiple_of(1 << shift));
    unit.map_or_else(|| count.to_string(), |(shift, unit)| format!("{}{unit}", count >> shift))
}

/// `data:/var/lib/data:ro`
fn mount(mount: &Value) -> String {
    let part = |key: &str| text(&mount[key]);
    let source = if part("Type") == "tmpfs" { "tmpfs".to_owned() } else { part("Source") };
    let mut parts: Vec<String> =
        [source, part("Target")].into_iter().filter(|argument| !argument.is_empty()).collect();
    if mount.get("ReadOnly") == Some(&Value::Bool(true)) {
        parts.push("ro".to_owned());
    }
    let mut options = BTreeMap::new();
    for (key, value) in entries(mount).filter(|(key, _)| key.ends_with("Options")) {
        collect(key, "", value, &mut options);
    }
    let options = options.into_iter().map(|(key, value)| format!(" {key}={value}"));
    parts.join(":") + &options.collect::<String>()
}

/// `nofile=1024:2048`
fn limit(limit: &Value) -> String {
    let part = |key: &str| text(&limit[key]);
    format!("{}={}:{}", part("Name"), part("Soft"), part("Hard"))
}

/// `shop_password`, followed by any non-default target, owner and mode.
fn mounted_file(file: &Value) -> String {
    let name = ["SecretName", "ConfigName"].into_iter().find_map(|key| file.get(key)).map(text);
    let target = file.get("File").unwrap_or(&Value::Null);
    let mode = target["Mode"].as_u64().unwrap_or_default();
    let owner = (text(&target["UID"]), text(&target["GID"]));
    let mut label = format!("{} as {}", name.unwrap_or_default(), text(&target["Name"]));
    if owner != ("0".to_owned(), "0".to_owned()) {
        label.push_str(&format!(" owned by {}:{}", owner.0, owner.1));
    }
    if mode != 0o444 {
        label.push_str(&format!(" 0{mode:o}"));
    }
    label
}

fn preference(preference: &Value) -> String {
    preference.get("Spread").map(|spread| text(&spread["SpreadDescriptor"])).unwrap_or_default()
}

/// `shop_back (web, db)`
fn network(network: &Value) -> String {
    let part = |key: &str| text(&network[key]);
    match part("Aliases") {
        aliases if aliases.is_empty() => part("Target"),
        aliases => format!("{} ({aliases})", part("Target")),
    }
}

/// `8080:80/udp`
fn port(port: &Value) -> String {
    let part = |key: &str| text(&port[key]);
    let mut label = [part("PublishedPort"), part("TargetPort")]
        .into_iter()
        .filter(|number| !number.is_empty() && number != "0")
        .collect::<Vec<_>>()
        .join(":");
    if part("Protocol") != "tcp" {
        label.push_str(&format!("/{}", part("Protocol")));
    }
    if part("PublishMode") == "host" {
        label.push_str(" (host)");
    }
    label
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(replicas: u32, image: &str, variables: Value, ports: Value) -> Value {
        json!({
            "Name": "shop_web",
            "Labels": {STACK_LABEL: "shop", IMAGE_LABEL: image, DEPENDS_LABEL: "shop_db=healthy"},
            "Mode": {"Replicated": {"Replicas": replicas}},
            "TaskTemplate": {
                "ContainerSpec": {"Image": image, "Env": variables, "Init": true},
                "Resources": {"Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 52_428_800}},
                "Placement": {"Platforms": [{"OS": image}]},
            },
            "UpdateConfig": {"Parallelism": 1, "Delay": 90_000_000_000_u64},
            "EndpointSpec": {"Ports": ports},
        })
    }

    fn lines(old: &Value, new: &Value) -> Vec<String> {
        let line = |it: Difference| format!("{}: {} -> {}", it.field, it.old, it.new);
        differences(old, new).into_iter().map(line).collect()
    }

    #[test]
    fn differences_use_compose_key_names() {
        let port = json!([{"TargetPort": 80, "PublishedPort": 8080, "Protocol": "tcp"}]);
        let old = spec(2, "web:1", json!(["A=1", "B=2"]), port);
        let new = spec(3, "web:2", json!(["A=1", "C=3"]), json!([]));
        assert_eq!(
            lines(&old, &new),
            [
                "deploy.replicas: 2 -> 3",
                "environment.B: 2 -> ",
                "environment.C:  -> 3",
                "image: web:1 -> web:2",
                "ports: 8080:80 -> ",
            ]
        );
        assert_eq!(differences(&old, &old), []);
        let shared = json!({
            "Mode": {"Global": {}},
            "TaskTemplate": {"Resources": {"Limits": {"MemoryBytes": 1 << 30}}},
            "UpdateConfig": {"Delay": 1_000_000_000},
        });
        let found = lines(&old, &shared);
        for line in [
            "deploy.mode: replicated -> global",
            "deploy.resources.limits.memory: 50M -> 1G",
            "deploy.resources.limits.cpus: 0.5 -> ",
            "deploy.update_config.delay: 1m30s -> 1s",
            "depends_on: shop_db=healthy -> ",
        ] {
            assert!(found.iter().any(|it| it == line), "{line} is not in {found:?}");
        }
    }

    #[test]
    fn passwords_in_variables_are_not_shown() {
        let spec = |variables| spec(1, "web", variables, json!([]));
        let old = spec(json!(["DB_PASSWORD=geheim", "URL=postgres://u:geheim@db/x", "A=one"]));
        let new = spec(json!(["DB_PASSWORD=secret", "URL=postgres://u:secret@db/x", "A=two"]));
        assert_eq!(
            lines(&old, &new),
            [
                "environment.A: one -> two",
                "environment.DB_PASSWORD: (not shown) -> (not shown)",
                "environment.URL: (not shown) -> (not shown)",
            ]
        );
    }

    #[test]
    fn every_mount_difference_is_reported() {
        let with = |mounts: Value| json!({"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}});
        let volume =
            json!({"Type": "volume", "Source": "data", "Target": "/data", "ReadOnly": true});
        let mut labelled = volume.clone();
        labelled["VolumeOptions"] = json!({"Labels": {"a": "b"}, "NoCopy": true});
        assert_eq!(
            lines(&with(json!([volume])), &with(json!([labelled]))),
            ["volumes: data:/data:ro -> data:/data:ro labels.a=b nocopy=true"]
        );
    }
}
