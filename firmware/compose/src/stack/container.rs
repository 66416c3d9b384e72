//! Translates the container of a service: its process, mounts, secrets and configs.

use bramble_api_types::{
    Driver,
    container::{ContainerSpec, DnsConfig, Healthcheck, Ulimit},
    mount::{BindOptions, Mount, TmpfsOptions, VolumeOptions},
    secret_or_config_reference::{ConfigReference, FileTarget, SecretReference},
};
use bramble_cluster::{MountKind, template::escape_unknown};
use bramble_units::parse_signed_size;
use serde_json::Value;

use super::tree::{bytes, entries, items, labels, mapping, nanoseconds, number, texts};
use crate::{shape::text, volume};

/// Everything but the image, mounts and privileges.
pub(super) fn container(
    stack: &str,
    service: &Value,
    model: &Value,
) -> Result<ContainerSpec, String> {
    let variable = |(name, value): (&String, &Value)| match value.as_str() {
        Some(value) => format!("{name}={}", escape_unknown(value)),
        None => name.clone(),
    };
    let hosts = items(&service["extra_hosts"]).filter_map(|host| host.as_str()?.split_once('='));
    let secret = |(secret_name, file)| SecretReference { secret_name, file, ..Default::default() };
    let config = |(config_name, file)| ConfigReference { config_name, file, ..Default::default() };
    let files = |kind: &'static str| items(&service[kind]).map(move |it| file(it, &model[kind]));
    Ok(ContainerSpec {
        labels: labels(stack, &service["labels"]),
        command: entrypoint(service),
        args: texts(&service["command"]),
        hostname: text(&service["hostname"]),
        env: entries(&service["environment"]).map(variable).collect(),
        dir: text(&service["working_dir"]),
        user: text(&service["user"]),
        groups: texts(&service["group_add"]),
        init: service["init"].as_bool(),
        stop_signal: text(&service["stop_signal"]),
        tty: service["tty"] == true,
        open_stdin: service["stdin_open"] == true,
        read_only: service["read_only"] == true,
        stop_grace_period: nanoseconds(&service["stop_grace_period"]),
        healthcheck: service.get("healthcheck").map(healthcheck).transpose()?,
        hosts: hosts.map(|(name, address)| format!("{address} {name}")).collect(),
        dns: DnsConfig {
            nameservers: texts(&service["dns"]),
            search: texts(&service["dns_search"]),
            options: texts(&service["dns_opt"]),
        },
        sysctls: mapping(&service["sysctls"]),
        capability_add: texts(&service["cap_add"]),
        capability_drop: texts(&service["cap_drop"]),
        ulimits: ulimits(&service["ulimits"])?,
        oom_score_adj: number(service, "oom_score_adj")?.unwrap_or(0),
        shm_size: bytes(&service["shm_size"]),
        storage_size: storage_size(&service["storage_opt"])?,
        secrets: files("secrets").map(|it| it.map(secret)).collect::<Result<_, _>>()?,
        configs: files("configs").map(|it| it.map(config)).collect::<Result<_, _>>()?,
        ..ContainerSpec::default()
    })
}

/// A specification cannot tell an empty list from an unset one, so `[""]` clears the entrypoint.
/// That also clears the image's command, so a service without its own keeps both.
fn entrypoint(service: &Value) -> Vec<String> {
    match (has_empty_entrypoint(service), texts(&service["command"]).is_empty()) {
        (false, _) => texts(&service["entrypoint"]),
        (true, false) => vec![String::new()],
        (true, true) => Vec::new(),
    }
}

pub(super) fn has_empty_entrypoint(service: &Value) -> bool {
    let words = texts(&service["entrypoint"]);
    !service["entrypoint"].is_null() && (words.is_empty() || words == [""])
}

fn ulimits(limits: &Value) -> Result<Vec<Ulimit>, String> {
    let ulimit = |(name, limit): (&String, &Value)| {
        let part = |key| if limit.is_object() { number(limit, key) } else { number(limits, name) };
        let (soft, hard) = (part("soft")?.unwrap_or(0), part("hard")?.unwrap_or(0));
        Ok(Ulimit { name: name.clone(), soft, hard })
    };
    entries(limits).map(ulimit).collect()
}

fn storage_size(options: &Value) -> Result<u64, String> {
    entries(options).try_fold(0, |_, (name, value)| {
        let bytes = value.as_i64().or_else(|| parse_signed_size(value.as_str()?));
        let bytes = bytes.filter(|_| name == "size").and_then(|bytes| bytes.try_into().ok());
        bytes.ok_or_else(|| {
            format!(
                "invalid `storage_opt` entry `{name}: {value}`: expected a size, such as `size: 2g`"
            )
        })
    })
}

fn healthcheck(check: &Value) -> Result<Healthcheck, String> {
    if check["disable"] == true {
        return Ok(Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() });
    }
    Ok(Healthcheck {
        test: texts(&check["test"]),
        interval: nanoseconds(&check["interval"]),
        timeout: nanoseconds(&check["timeout"]),
        start_period: nanoseconds(&check["start_period"]),
        start_interval: nanoseconds(&check["start_interval"]),
        retries: number(check, "retries")?.unwrap_or(0),
    })
}

/// The name of a secret or config in the cluster, and the file that the container gets.
fn file(file: &Value, declared: &Value) -> Result<(String, FileTarget), String> {
    let source = file["source"].as_str().unwrap_or_default();
    let object = declared.get(source).ok_or_else(|| {
        format!("undefined secret or config `{source}`: declare it at the top level")
    })?;
    let mode = file["mode"].as_str().and_then(|mode| u32::from_str_radix(mode, 8).ok());
    // Docker's default is the name of the source, in the default directory.
    let name = file["target"].as_str().map(|it| it.strip_prefix("/run/secrets/").unwrap_or(it));
    let target = FileTarget {
        name: name.unwrap_or(source).to_owned(),
        uid: file["uid"].as_str().unwrap_or("0").to_owned(),
        gid: file["gid"].as_str().unwrap_or("0").to_owned(),
        mode: Some(mode.unwrap_or(0o444)),
    };
    Ok((text(&object["name"]), target))
}

pub(super) fn mounts(stack: &str, service: &Value, model: &Value) -> Result<Vec<Mount>, String> {
    let volumes = items(&service["volumes"]).map(|it| mount(stack, it, model));
    volumes.chain(items(&service["tmpfs"]).filter_map(Value::as_str).map(tmpfs)).collect()
}

fn mount(stack: &str, entry: &Value, model: &Value) -> Result<Mount, String> {
    let propagation = entry["bind"].get("propagation").map(text);
    let mut mount = Mount {
        kind: entry["type"].as_str().unwrap_or("volume").to_owned(),
        source: text(&entry["source"]),
        target: volume::clean(&text(&entry["target"])),
        read_only: entry["read_only"] == true,
        bind_options: propagation.map(|propagation| BindOptions { propagation }),
        ..Mount::default()
    };
    if mount.kind == "tmpfs" {
        let mode = number(&entry["tmpfs"], "mode")?.unwrap_or(0);
        mount.tmpfs_options = Some(TmpfsOptions {
            size_bytes: bytes(&entry["tmpfs"]["size"]),
            mode,
            options: Vec::new(),
        });
    }
    if let Some(source) = entry["source"].as_str().filter(|_| mount.kind == "volume") {
        let volume = model["volumes"].get(source).ok_or_else(|| {
            format!("undefined volume `{source}`: declare it under the top-level `volumes` key")
        })?;
        let has_driver = volume.get("driver").is_some() || volume.get("driver_opts").is_some();
        mount.source = text(&volume["name"]);
        mount.volume_options = (volume["external"] != true).then(|| VolumeOptions {
            labels: labels(stack, &volume["labels"]),
            driver_config: has_driver.then(|| Driver {
                name: volume["driver"].as_str().unwrap_or("local").to_owned(),
                options: mapping(&volume["driver_opts"]),
            }),
            ..VolumeOptions::default()
        });
    }
    let (no_copy, subpath) = (entry["volume"]["nocopy"] == true, text(&entry["volume"]["subpath"]));
    if mount.kind == "volume" && (no_copy || !subpath.is_empty()) {
        let options = mount.volume_options.take().unwrap_or_default();
        mount.volume_options = Some(VolumeOptions { no_copy, subpath, ..options });
    }
    Ok(mount)
}

/// Parses `/run:size=1m,mode=700`.
fn tmpfs(entry: &str) -> Result<Mount, String> {
    let (target, options) = entry.split_once(':').unwrap_or((entry, ""));
    let (kind, is_read_only) = MountKind::tmpfs(options)?;
    Ok(Mount::from_cluster(&bramble_cluster::Mount {
        kind,
        target: target.to_owned(),
        is_read_only,
    }))
}
