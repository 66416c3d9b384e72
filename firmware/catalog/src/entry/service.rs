//! The allow-list for the keys of a service.

use serde_json::{Value, json};

use super::Entry;
use crate::{
    consents::{Device, UNCONFINED},
    error::ReadError,
    markers::{MARK, TIME_ZONE, marker},
    mounts::{Mount, Source},
    ports::Port,
    text::{fields, is_word, items, private_key, string},
    yaml,
};

/// Keys that affect only the container, except for `privileged`, which needs consent.
const COPIED: &[&str] = &[
    "cap_drop",
    "command",
    "cpus",
    "dns",
    "dns_opt",
    "dns_search",
    "entrypoint",
    "extra_hosts",
    "group_add",
    "healthcheck",
    "hostname",
    "image",
    "init",
    "pids_limit",
    "privileged",
    "read_only",
    "restart",
    "stdin_open",
    "stop_grace_period",
    "stop_signal",
    "sysctls",
    "tmpfs",
    "tty",
    "ulimits",
    "user",
    "working_dir",
];
/// Keys that are read elsewhere, or whose absence needs no note.
const SKIPPED: &[&str] = &[
    "container_name",
    "cpu_shares",
    "deploy",
    "devices",
    "expose",
    "links",
    "mem_reservation",
    "network_mode",
    "networks",
    "platform",
    "ports",
    "pull_policy",
    "volumes",
];
/// Labels that instruct the cluster or a proxy.
const RESERVED_LABELS: [&str; 4] = ["bramble.", "com.docker.", "traefik.", "caddy"];
const NAME_BYTES: usize = 128;

pub(super) fn read(entry: &mut Entry, name: &str, service: &Value) -> Result<(), ReadError> {
    if !is_word(name, "._-") || name.len() > NAME_BYTES {
        let reason = format!("invalid service name `{name}`: expected letters, digits, ., _ or -");
        return Err(ReadError::invalid(reason));
    }
    let image = string(&service["image"]);
    if !is_word(image, "._-/:@") {
        let reason = format!("services.{name}: invalid image `{image}`: expected NAME[:TAG]");
        return Err(ReadError::invalid(reason));
    }
    let mut kept = json!({});
    for (key, value) in fields(service).filter(|(key, _)| !SKIPPED.contains(&key.as_str())) {
        match allowed(&format!("services.{name}.{key}"), key, value, &mut entry.notes)? {
            Value::Null => {}
            Value::Object(all) if all.is_empty() => {}
            Value::Array(all) if all.is_empty() && key != "entrypoint" => {}
            value => kept[key] = value,
        }
    }
    read_resources(entry, name, service, &mut kept);
    let invalid =
        |key: &str, reason| ReadError::invalid(format!("services.{name}.{key}: {reason}"));
    for mount in items(&service["volumes"]) {
        let mount = Mount::read(name, mount).map_err(|it| invalid("volumes", it))?;
        match &mount.source {
            Source::TimeZone if kept["environment"]["TZ"].is_null() => {
                kept["environment"]["TZ"] = marker(TIME_ZONE).into();
            }
            Source::TimeZone => {}
            Source::Absent => entry.notes.push(format!(
                "{name}: {} is not mounted, because the entry does not supply it: add it to the \
                 stack if the application needs it or must keep changes to it",
                mount.target
            )),
            _ => entry.mounts.push(mount),
        }
    }
    for device in items(&service["devices"]) {
        entry.devices.push(Device::read(name, device).map_err(|it| invalid("devices", it))?);
    }
    if service["network_mode"] != "host" {
        entry.ports.extend(Port::read(name, &service["ports"]).map_err(|it| invalid("ports", it))?);
    }
    entry.document["services"][name] = kept;
    Ok(())
}

/// The part of a value that the stack gets.
fn allowed(
    key_path: &str,
    key: &str,
    value: &Value,
    notes: &mut Vec<String>,
) -> Result<Value, ReadError> {
    let is_foreign = |it: &Value| string(it).starts_with("container:");
    let owned = |(key, value): (&String, &Value)| (key.clone(), value.clone());
    Ok(match key {
        _ if COPIED.contains(&key) => value.clone(),
        // A variable without a value would come from the shell of a later deployment.
        "environment" => fields(value).filter(|it| it.1.is_string()).map(owned).collect(),
        "mem_limit" | "shm_size" => size(value),
        "depends_on" => {
            fields(value).map(|it| (it.0, json!({"condition": it.1["condition"]}))).collect()
        }
        "pid" | "ipc" | "volumes_from" if is_foreign(value) || items(value).any(is_foreign) => {
            return Err(ReadError::forbidden(key_path, "use a container outside its stack"));
        }
        "volumes_from" => value.clone(),
        "pid" | "ipc" if value == "host" => value.clone(),
        "logging" if matches!(string(&value["driver"]), "" | "json-file" | "local") => Value::Null,
        "cap_add" => items(value).map(|it| capability(key_path, it)).collect::<Result<_, _>>()?,
        "security_opt" => {
            let options = items(value).map(|it| string(it).replace('=', ":"));
            options.filter(|it| it == UNCONFINED || it.starts_with("no-new-privileges")).collect()
        }
        "configs" | "secrets" => items(value).map(reference).collect(),
        "labels" => {
            let (reserved, others): (Vec<_>, Vec<_>) = fields(value).partition(|(label, value)| {
                RESERVED_LABELS.iter().any(|it| label.trim().to_lowercase().starts_with(it))
                    || string(value).contains(MARK)
            });
            let names = Vec::from_iter(reserved.iter().map(|it| it.0.as_str())).join(", ");
            notes.extend((!names.is_empty()).then(|| format!("{key_path}: left out {names}")));
            others.into_iter().map(owned).collect()
        }
        _ => {
            notes.push(format!("{key_path} is left out"));
            Value::Null
        }
    })
}

fn capability(key_path: &str, name: &Value) -> Result<String, ReadError> {
    let name = string(name).to_ascii_uppercase();
    if !is_word(&name, "_") || name.len() > NAME_BYTES {
        return Err(ReadError::invalid(format!("{key_path}: invalid capability `{name}`")));
    }
    Ok(name.trim_start_matches("CAP_").to_owned())
}

/// A mounted config or secret, which keeps its path although its key may change.
fn reference(file: &Value) -> Value {
    let (source, mut file) = (string(&file["source"]), file.clone());
    file["source"] = private_key(source).into();
    if file["target"].is_null() {
        file["target"] = format!("/{source}").into();
    }
    file
}

fn read_resources(entry: &mut Entry, name: &str, service: &Value, kept: &mut Value) {
    let resources = &service["deploy"]["resources"];
    for (from, to) in [("memory", "mem_limit"), ("cpus", "cpus"), ("pids", "pids_limit")] {
        if let Some(limit) = resources["limits"].get(from) {
            kept[to] = size(limit);
        }
    }
    let reserved = [&resources["reservations"]["memory"], &service["mem_reservation"]];
    let reserved = reserved.into_iter().find_map(|it| string(it).parse::<u64>().ok());
    entry.reservations.extend(reserved.map(|bytes| (name.to_owned(), bytes)));
    if resources["reservations"].get("devices").is_some() {
        entry.notes.push(format!("{name}: the GPU reservation is left out"));
    }
    let others = fields(&service["deploy"]).filter(|it| it.0 != "resources" && *it.1 != json!({}));
    entry.notes.extend(others.map(|(key, _)| format!("services.{name}.deploy.{key} is left out")));
}

fn size(value: &Value) -> Value {
    string(value).parse().map_or_else(|_| value.clone(), yaml::size)
}
