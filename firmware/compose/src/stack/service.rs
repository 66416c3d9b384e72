//! One service of a model as `POST /services/create` takes it.

use bramble_units::{DurationSyntax, parse_duration, parse_signed_size};
use serde_json::{Map, Value, json};

use super::{DEPENDS_LABEL, IMAGE_LABEL, entries, labels, privileges};
use crate::{
    error::ComposeError,
    place::{Place, next},
    volume,
};

/// What a cluster has no use for.
const LEFT_OUT: &[&str] = &[
    "blkio_config",
    "build",
    "cgroup",
    "cgroup_parent",
    "container_name",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_quota",
    "cpu_rt_period",
    "cpu_rt_runtime",
    "cpu_shares",
    "cpuset",
    "credential_spec",
    "device_cgroup_rules",
    "domainname",
    "external_links",
    "gpus",
    "isolation",
    "mac_address",
    "mem_swappiness",
    "memswap_limit",
    "oom_kill_disable",
    "runtime",
    "userns_mode",
    "uts",
    "volumes_from",
];

pub(super) fn service(
    stack: &str,
    name: &str,
    service: &Value,
    model: &Value,
    warnings: &mut Vec<String>,
) -> Result<Value, ComposeError> {
    let place: Place = vec!["services".to_owned(), name.to_owned()];
    let refuse = |key: &str, reason: String| ComposeError::at(&next(&place, key), reason);
    let image = service["image"].as_str().unwrap_or_default();
    if image.is_empty() {
        let reason =
            "no image is set: build one with `docker build -t NAME .` and add `image: NAME`";
        return Err(ComposeError::at(&place, reason));
    }
    let unused = LEFT_OUT.iter().filter(|key| service.get(**key).is_some());
    warnings
        .extend(unused.map(|key| {
            format!("services.{name}.{key} is not supported in a stack and is ignored")
        }));
    warnings.extend(unheard(service).map(|what| format!("services.{name}: {what}")));
    // Others begin when it has ended: it is a job, whether it says so or not.
    let is_awaited = entries(model, "services").any(|(_, other)| {
        other["depends_on"][name]["condition"] == "service_completed_successfully"
    });
    let deploy = &service["deploy"];
    let mut spec = json!({
        "Name": format!("{stack}_{name}"),
        "Labels": own_labels(stack, name, service, warnings),
        "TaskTemplate": {
            "ContainerSpec": container(stack, service, model).map_err(|reason| refuse("volumes", reason))?,
            "Resources": resources(service),
            "Placement": placement(deploy),
            "Networks": networks(name, service, model).map_err(|reason| refuse("networks", reason))?,
        },
        "Mode": mode(service, is_awaited).map_err(|reason| refuse("deploy", reason))?,
        "EndpointSpec": {
            "Mode": deploy["endpoint_mode"].as_str().unwrap_or_default(),
            "Ports": ports(service).map_err(|reason| refuse("ports", reason))?,
        },
    });
    spec["TaskTemplate"]["ContainerSpec"]["Privileges"] =
        privileges::security(name, service, warnings);
    if let Some(policy) = restart(service) {
        spec["TaskTemplate"]["RestartPolicy"] = policy;
    }
    if let Some(logging) = service.get("logging") {
        let options = logging.get("options").cloned().unwrap_or_else(|| json!({}));
        spec["TaskTemplate"]["LogDriver"] =
            json!({"Name": logging["driver"].as_str().unwrap_or_default(), "Options": options});
    }
    for (ours, theirs) in [("update_config", "UpdateConfig"), ("rollback_config", "RollbackConfig")]
    {
        if let Some(config) = deploy.get(ours) {
            spec[theirs] = rollout(config);
        }
    }
    Ok(spec)
}

/// How a change reaches the tasks; what is not said is left to the cluster.
fn rollout(config: &Value) -> Value {
    let mut written = json!({"Parallelism": config["parallelism"].as_u64().unwrap_or(1)});
    for (ours, theirs) in [("delay", "Delay"), ("monitor", "Monitor")] {
        if let Some(time) = config.get(ours) {
            written[theirs] = nanoseconds(time).into();
        }
    }
    for (ours, theirs) in [
        ("failure_action", "FailureAction"),
        ("max_failure_ratio", "MaxFailureRatio"),
        ("order", "Order"),
    ] {
        if let Some(value) = config.get(ours) {
            written[theirs] = value.clone();
        }
    }
    written
}

/// The labels of the service itself; some say what Swarm has no words for.
fn own_labels(stack: &str, name: &str, service: &Value, warnings: &mut Vec<String>) -> Value {
    let mut all = labels(stack, &service["deploy"]["labels"]);
    all[IMAGE_LABEL] = service["image"].clone();
    let needed = dependencies(stack, service);
    if !needed.is_empty() {
        all[DEPENDS_LABEL] = needed.into();
    }
    for (label, value) in privileges::labels(name, service, warnings) {
        all[label] = value.into();
    }
    all
}

/// What a service says that means something else on several boards than on one.
fn unheard(service: &Value) -> impl Iterator<Item = String> {
    let ports = service["ports"].as_array().into_iter().flatten();
    let ports = ports.filter_map(|port| Some((port["host_ip"].as_str()?, port)));
    let ports = ports.filter(|(address, _)| !matches!(*address, "0.0.0.0" | "::"));
    let ports = ports.map(|(address, port)| {
        let published = port["published"].as_str().unwrap_or_default();
        format!("port {published} is published on every node, not only on {address}")
    });
    let fixed = entries(service, "networks").flat_map(|(network, attachment)| {
        let keys = ["ipv4_address", "ipv6_address", "link_local_ips", "mac_address"];
        let keys = keys.into_iter().filter(|key| attachment.get(*key).is_some());
        keys.map(move |key| {
            format!(
                "networks.{network}.{key} is not supported in a stack: connect to the service by \
                 name"
            )
        })
    });
    ports.chain(fixed)
}

/// What a service waits for, as its label says it.
fn dependencies(stack: &str, service: &Value) -> String {
    let word = |needed: &Value| match needed["condition"].as_str() {
        Some("service_healthy") => "healthy",
        Some("service_completed_successfully") => "done",
        _ => "started",
    };
    let needed = entries(service, "depends_on");
    let needed = needed.map(|(name, needed)| format!("{stack}_{name}={}", word(needed)));
    needed.collect::<Vec<_>>().join(" ")
}

fn nanoseconds(time: &Value) -> u64 {
    let time = time.as_str().and_then(|text| parse_duration(text, DurationSyntax::Compose));
    u64::try_from(time.unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
}

fn digits(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).or_else(|| value.as_u64()).unwrap_or_default()
}

fn container(stack: &str, service: &Value, model: &Value) -> Result<Value, String> {
    let mut container = Map::new();
    for (ours, theirs) in [
        ("image", "Image"),
        ("entrypoint", "Command"),
        ("command", "Args"),
        ("hostname", "Hostname"),
        ("working_dir", "Dir"),
        ("user", "User"),
        ("stop_signal", "StopSignal"),
        ("tty", "TTY"),
        ("stdin_open", "OpenStdin"),
        ("read_only", "ReadOnly"),
        ("init", "Init"),
        ("sysctls", "Sysctls"),
        ("cap_add", "CapabilityAdd"),
        ("cap_drop", "CapabilityDrop"),
        ("group_add", "Groups"),
        ("oom_score_adj", "OomScoreAdj"),
    ] {
        // An empty command is none: the image's own counts.
        let is_said = |value: &&Value| !value.is_null() && **value != json!([]);
        if let Some(value) = service.get(ours).filter(is_said) {
            container.insert(theirs.to_owned(), value.clone());
        }
    }
    container.insert("Labels".to_owned(), labels(stack, &service["labels"]));
    let variable = |(name, value): (&String, &Value)| match value.as_str() {
        Some(value) => format!("{name}={value}"),
        None => name.clone(),
    };
    let mut set = |key: &str, value: Value| drop(container.insert(key.to_owned(), value));
    set("Env", entries(service, "environment").map(variable).collect());
    let hosts = service["extra_hosts"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let hosts = hosts.filter_map(|host| host.split_once('='));
    set("Hosts", hosts.map(|(name, address)| format!("{address} {name}")).collect());
    if let Some(period) = service.get("stop_grace_period") {
        set("StopGracePeriod", nanoseconds(period).into());
    }
    if let Some(test) = service.get("healthcheck") {
        set("Healthcheck", health(test));
    }
    if ["dns", "dns_search", "dns_opt"].iter().any(|key| service.get(*key).is_some()) {
        let list = |key: &str| service.get(key).cloned().unwrap_or_else(|| json!([]));
        set(
            "DNSConfig",
            json!({"Nameservers": list("dns"), "Search": list("dns_search"), "Options": list("dns_opt")}),
        );
    }
    let limit = |(name, limit): (&String, &Value)| {
        let soft = limit.get("soft").unwrap_or(limit);
        let hard = limit.get("hard").unwrap_or(limit);
        json!({"Name": name, "Soft": soft, "Hard": hard})
    };
    set("Ulimits", entries(service, "ulimits").map(limit).collect());
    set("Mounts", mounts(stack, service, model)?);
    if let Some(bytes) = service.get("shm_size") {
        set("ShmSize", digits(bytes).into());
    }
    for (name, value) in entries(service, "storage_opt") {
        set("StorageSize", storage_size(name, value)?.into());
    }
    for (ours, theirs, name) in
        [("secrets", "Secrets", "SecretName"), ("configs", "Configs", "ConfigName")]
    {
        let files = service[ours].as_array().into_iter().flatten();
        let files = files.map(|file| mounted_file(file, &model[ours], name));
        set(theirs, files.collect::<Result<Vec<_>, _>>()?.into());
    }
    Ok(container.into())
}

fn storage_size(name: &str, value: &Value) -> Result<i64, String> {
    let bytes = value.as_i64().or_else(|| parse_signed_size(value.as_str()?));
    let bytes = bytes.filter(|bytes| name == "size" && *bytes >= 0);
    bytes.ok_or_else(|| {
        format!(
            "invalid `storage_opt` entry `{name}: {value}`: expected a size, such as `size: 2g`"
        )
    })
}

fn health(test: &Value) -> Value {
    if test["disable"] == json!(true) {
        return json!({"Test": ["NONE"]});
    }
    let mut written = json!({"Test": test.get("test").cloned().unwrap_or_else(|| json!([]))});
    for (ours, theirs) in [
        ("interval", "Interval"),
        ("timeout", "Timeout"),
        ("start_period", "StartPeriod"),
        ("start_interval", "StartInterval"),
    ] {
        if let Some(time) = test.get(ours) {
            written[theirs] = nanoseconds(time).into();
        }
    }
    if let Some(retries) = test.get("retries") {
        written["Retries"] = retries.clone();
    }
    written
}

fn mounted_file(file: &Value, known: &Value, name: &str) -> Result<Value, String> {
    let source = file["source"].as_str().unwrap_or_default();
    let object = known.get(source).ok_or_else(|| {
        format!("undefined secret or config `{source}`: declare it at the top level")
    })?;
    let mode = file["mode"].as_str().and_then(|mode| u32::from_str_radix(mode, 8).ok());
    // Docker's default, which the engine has too: the file's own name in its folder.
    let target = file["target"]
        .as_str()
        .map(|target| target.strip_prefix("/run/secrets/").unwrap_or(target));
    Ok(json!({
        name: object["name"],
        "File": {
            "Name": target.unwrap_or(source),
            "UID": file["uid"].as_str().unwrap_or("0"),
            "GID": file["gid"].as_str().unwrap_or("0"),
            "Mode": mode.unwrap_or(0o444),
        },
    }))
}

fn mounts(stack: &str, service: &Value, model: &Value) -> Result<Value, String> {
    let mut all = Vec::new();
    for mount in service["volumes"].as_array().into_iter().flatten() {
        let kind = mount["type"].as_str().unwrap_or("volume");
        let mut written = json!({
            "Type": kind,
            "Target": volume::clean(mount["target"].as_str().unwrap_or_default()),
            "ReadOnly": mount["read_only"] == json!(true),
        });
        if let Some(source) = mount["source"].as_str() {
            written["Source"] = source.into();
            if kind == "volume" {
                let known = model["volumes"].get(source);
                let known = known.ok_or_else(|| {
                    format!(
                        "undefined volume `{source}`: declare it under the top-level `volumes` key"
                    )
                })?;
                written["Source"] = known["name"].clone();
                if known["external"] != json!(true) {
                    written["VolumeOptions"] = volume_options(stack, mount, known);
                }
            }
        }
        if let Some(propagation) = mount["bind"].get("propagation") {
            written["BindOptions"] = json!({"Propagation": propagation});
        }
        if kind == "tmpfs" {
            let mode = mount["tmpfs"]["mode"].as_u64().unwrap_or_default();
            written["TmpfsOptions"] =
                json!({"SizeBytes": digits(&mount["tmpfs"]["size"]), "Mode": mode});
        }
        all.push(written);
    }
    for text in service["tmpfs"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let (target, options) = text.split_once(':').unwrap_or((text, ""));
        let option = |name: &str| {
            let mut options = options.split(',').filter_map(|option| option.split_once('='));
            options.find(|(known, _)| *known == name).map(|(_, value)| value)
        };
        let size = option("size").and_then(parse_signed_size).unwrap_or_default();
        let mode = option("mode").and_then(|mode| u32::from_str_radix(mode, 8).ok());
        all.push(json!({
            "Type": "tmpfs", "Target": target,
            "TmpfsOptions": {"SizeBytes": size, "Mode": mode.unwrap_or_default()},
        }));
    }
    Ok(all.into())
}

fn volume_options(stack: &str, mount: &Value, volume: &Value) -> Value {
    let mut options = json!({"Labels": labels(stack, &volume["labels"])});
    if mount["volume"]["nocopy"] == json!(true) {
        options["NoCopy"] = true.into();
    }
    if volume.get("driver").is_some() || volume.get("driver_opts").is_some() {
        let driver = volume["driver"].as_str().unwrap_or("local");
        let given = volume.get("driver_opts").cloned().unwrap_or_else(|| json!({}));
        options["DriverConfig"] = json!({"Name": driver, "Options": given});
    }
    options
}

fn resources(service: &Value) -> Value {
    let deploy = &service["deploy"]["resources"];
    let part = |part: &str, cpus: &str, memory: &str| {
        let cpus =
            deploy[part]["cpus"].as_f64().or_else(|| service[cpus].as_f64()).unwrap_or_default();
        let memory = digits(&deploy[part]["memory"]).max(digits(&service[memory]));
        // A billion a core; nobody has more cores than fit.
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped")]
        let cpus = (cpus.clamp(0.0, 1e6) * 1e9).round() as u64;
        json!({"NanoCPUs": cpus, "MemoryBytes": memory})
    };
    let mut limits = part("limits", "cpus", "mem_limit");
    let pids = deploy["limits"]["pids"].as_i64().or_else(|| service["pids_limit"].as_i64());
    if let Some(pids) = pids {
        limits["Pids"] = pids.into();
    }
    json!({"Limits": limits, "Reservations": part("reservations", "", "mem_reservation")})
}

fn placement(deploy: &Value) -> Value {
    let placement = &deploy["placement"];
    let spread = |preference: &Value| json!({"Spread": {"SpreadDescriptor": preference["spread"]}});
    let preferences = placement["preferences"].as_array().into_iter().flatten().map(spread);
    json!({
        "Constraints": placement.get("constraints").cloned().unwrap_or_else(|| json!([])),
        "Preferences": preferences.collect::<Vec<_>>(),
        "MaxReplicas": placement["max_replicas_per_node"].as_u64().unwrap_or_default(),
    })
}

fn networks(name: &str, service: &Value, model: &Value) -> Result<Value, String> {
    if let Some(mode) = service["network_mode"].as_str() {
        return match mode {
            "host" | "none" | "bridge" => Ok(json!([{"Target": mode}])),
            other => Err(format!("network_mode `{other}` is not supported in a stack")),
        };
    }
    let mut all = Vec::new();
    for (key, attachment) in entries(service, "networks") {
        let network = model["networks"].get(key);
        let network = network.ok_or_else(|| {
            format!("undefined network `{key}`: declare it under the top-level `networks` key")
        })?;
        let target = network["name"].as_str().unwrap_or_default();
        let mut aliases = attachment["aliases"].as_array().cloned().unwrap_or_default();
        if !matches!(target, "host" | "none" | "bridge") {
            aliases.push(name.into());
        }
        all.push(json!({"Target": target, "Aliases": aliases}));
    }
    all.sort_by(|one, other| one["Target"].as_str().cmp(&other["Target"].as_str()));
    Ok(all.into())
}

fn mode(service: &Value, is_awaited: bool) -> Result<Value, String> {
    let deploy = &service["deploy"];
    let replicas = service["scale"].as_u64().or_else(|| deploy["replicas"].as_u64());
    let restart = service["restart"].as_str().unwrap_or("no");
    let ends = is_awaited && (restart == "no" || restart.starts_with("on-failure"));
    let usual = if ends { "replicated-job" } else { "replicated" };
    let mode = deploy["mode"].as_str().unwrap_or(usual);
    if replicas.is_some() && mode.starts_with("global") {
        return Err(
            "a global service cannot set replicas: it runs one task on every node".to_owned()
        );
    }
    let replicas = replicas.unwrap_or(1);
    match mode {
        "replicated" => Ok(json!({"Replicated": {"Replicas": replicas}})),
        "global" => Ok(json!({"Global": {}})),
        "replicated-job" => {
            Ok(json!({"ReplicatedJob": {"MaxConcurrent": replicas, "TotalCompletions": replicas}}))
        }
        "global-job" => Ok(json!({"GlobalJob": {}})),
        other => Err(format!(
            "invalid mode `{other}`: expected replicated, global, replicated-job or global-job"
        )),
    }
}

fn ports(service: &Value) -> Result<Value, String> {
    let mut all = Vec::new();
    for port in service["ports"].as_array().into_iter().flatten() {
        let text = port["published"].as_str().unwrap_or("0");
        // One computer takes the first free port of several; a cluster publishes them all.
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let number = |part: &str| {
            part.parse::<u16>()
                .map_err(|_| format!("invalid port `{text}`: expected a number up to 65535"))
        };
        all.extend((number(first)?..=number(last)?).map(|published| {
            json!({
                "Protocol": port["protocol"], "TargetPort": port["target"],
                "PublishedPort": published, "PublishMode": port["mode"],
            })
        }));
    }
    all.sort_by_key(|port| (port["PublishedPort"].as_u64(), port["TargetPort"].as_u64()));
    Ok(all.into())
}

/// What happens when a task ends: `deploy` says it, or else `restart`.
fn restart(service: &Value) -> Option<Value> {
    if let Some(policy) = service["deploy"].get("restart_policy") {
        let mut written = json!({"Condition": policy["condition"].as_str().unwrap_or("any")});
        for (ours, theirs) in [("delay", "Delay"), ("window", "Window")] {
            if let Some(time) = policy.get(ours) {
                written[theirs] = nanoseconds(time).into();
            }
        }
        if let Some(attempts) = policy.get("max_attempts") {
            written["MaxAttempts"] = attempts.clone();
        }
        return Some(written);
    }
    let (name, attempts) = match service["restart"].as_str()?.split_once(':') {
        Some((name, attempts)) => (name, attempts.parse::<u64>().ok()),
        None => (service["restart"].as_str()?, None),
    };
    let mut written = json!({"Condition": match name {
        "always" | "unless-stopped" => "any",
        "on-failure" => "on-failure",
        "no" => "none",
        _ => return None,
    }});
    if let Some(attempts) = attempts.filter(|attempts| *attempts > 0) {
        written["MaxAttempts"] = attempts.into();
    }
    Some(written)
}
