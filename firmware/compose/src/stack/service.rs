//! Translates one service of a model into a service specification.

use std::collections::BTreeMap;

use bramble_api_types::{
    Driver,
    attachment::NetworkAttachment,
    container::ContainerSpec,
    endpoint::{EndpointSpec, Port},
    service::{Global, Replicated, ReplicatedJob, ServiceMode, ServiceSpec, UpdateConfig},
    task_spec::{
        Limits, Placement, Preference, Reservations, Resources, RestartPolicy, Spread, TaskSpec,
    },
};
use serde_json::Value;

use super::{
    DEPENDS_LABEL, IMAGE_LABEL,
    container::{container, mounts},
    privileges,
    tree::{bytes, entries, items, labels, mapping, nanoseconds, number, texts},
};
use crate::{
    error::ComposeError,
    place::{Place, next},
    shape::text,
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
) -> Result<ServiceSpec, ComposeError> {
    let place: Place = vec!["services".to_owned(), name.to_owned()];
    let at = |key: &str| {
        let place = next(&place, key);
        move |reason: String| ComposeError::at(&place, reason)
    };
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
    let is_awaited = entries(&model["services"]).any(|(_, other)| {
        other["depends_on"][name]["condition"] == "service_completed_successfully"
    });
    let deploy = &service["deploy"];
    let labels = service_labels(stack, name, service, warnings);
    let container_spec = ContainerSpec {
        mounts: mounts(stack, service, model).map_err(at("volumes"))?,
        privileges: privileges::security(name, service, warnings),
        ..container(stack, service, model).map_err(|reason| ComposeError::at(&place, reason))?
    };
    Ok(ServiceSpec {
        name: format!("{stack}_{name}"),
        labels,
        task_template: TaskSpec {
            container_spec,
            resources: resources(service),
            restart_policy: restart_policy(service).map_err(at("deploy"))?,
            placement: placement(&deploy["placement"]),
            networks: networks(name, service, model).map_err(at("networks"))?,
            log_driver: service.get("logging").map(|logging| Driver {
                name: text(&logging["driver"]),
                options: mapping(&logging["options"]),
            }),
            ..TaskSpec::default()
        },
        mode: mode(service, is_awaited).map_err(at("deploy"))?,
        update_config: deploy.get("update_config").map(update_config),
        rollback_config: deploy.get("rollback_config").map(update_config),
        networks: Vec::new(),
        endpoint_spec: Some(EndpointSpec {
            mode: text(&deploy["endpoint_mode"]),
            ports: ports(service).map_err(at("ports"))?,
        }),
    })
}

/// The cluster fills in the defaults of empty fields.
fn update_config(config: &Value) -> UpdateConfig {
    UpdateConfig {
        parallelism: config["parallelism"].as_u64().unwrap_or(1),
        delay: nanoseconds(&config["delay"]).unwrap_or(0),
        failure_action: text(&config["failure_action"]),
        monitor: nanoseconds(&config["monitor"]),
        max_failure_ratio: config["max_failure_ratio"].as_f64().unwrap_or(0.0),
        order: text(&config["order"]),
    }
}

/// Labels also carry the settings for which Swarm has no fields.
fn service_labels(
    stack: &str,
    name: &str,
    service: &Value,
    warnings: &mut Vec<String>,
) -> BTreeMap<String, String> {
    let mut all = labels(stack, &service["deploy"]["labels"]);
    all.insert(IMAGE_LABEL.to_owned(), text(&service["image"]));
    let needed = dependencies(stack, service);
    if !needed.is_empty() {
        all.insert(DEPENDS_LABEL.to_owned(), needed);
    }
    for (label, value) in privileges::labels(name, service, warnings) {
        all.insert(label.to_owned(), value);
    }
    all
}

/// What a service says that means something else on several boards than on one.
fn unheard(service: &Value) -> impl Iterator<Item = String> {
    let ports = items(&service["ports"]).filter_map(|port| Some((port["host_ip"].as_str()?, port)));
    let ports = ports.filter(|(address, _)| !matches!(*address, "0.0.0.0" | "::"));
    let ports = ports.map(|(address, port)| {
        let published = port["published"].as_str().unwrap_or_default();
        format!("port {published} is published on every node, not only on {address}")
    });
    let fixed = entries(&service["networks"]).flat_map(|(network, attachment)| {
        let keys = ["ipv4_address", "ipv6_address", "link_local_ips", "mac_address"];
        let keys = keys.into_iter().filter(|key| attachment.get(*key).is_some());
        keys.map(move |key| {
            format!(
                "networks.{network}.{key} is not supported in a stack: connect to the service by \
                 name"
            )
        })
    });
    let subpaths = items(&service["volumes"]).filter_map(|it| it["volume"]["subpath"].as_str());
    let subpaths = subpaths
        .map(|path| format!("volume subpath `{path}` is ignored: the whole volume is mounted"));
    let has_no_command = items(&service["command"]).next().is_none();
    let entrypoint = (super::container::has_empty_entrypoint(service) && has_no_command)
        .then(|| "an empty `entrypoint` is ignored without a `command`".to_owned());
    ports.chain(fixed).chain(subpaths).chain(entrypoint)
}

/// What a service waits for, as its label says it.
fn dependencies(stack: &str, service: &Value) -> String {
    let word = |needed: &Value| match needed["condition"].as_str() {
        Some("service_healthy") => "healthy",
        Some("service_completed_successfully") => "done",
        _ => "started",
    };
    let needed = entries(&service["depends_on"]);
    let needed = needed.map(|(name, needed)| format!("{stack}_{name}={}", word(needed)));
    needed.collect::<Vec<_>>().join(" ")
}

fn resources(service: &Value) -> Resources {
    let deploy = &service["deploy"]["resources"];
    let (limits, reservations) = (&deploy["limits"], &deploy["reservations"]);
    #[expect(clippy::cast_possible_truncation, reason = "clamped")]
    let nano_cpus = |cpus: Option<f64>| (cpus.unwrap_or(0.0).clamp(0.0, 1e6) * 1e9).round() as i64;
    Resources {
        limits: Limits {
            nano_cpus: nano_cpus(limits["cpus"].as_f64().or_else(|| service["cpus"].as_f64())),
            memory_bytes: bytes(&limits["memory"]).max(bytes(&service["mem_limit"])),
            pids: limits["pids"].as_i64().or_else(|| service["pids_limit"].as_i64()).unwrap_or(0),
        },
        reservations: Reservations {
            nano_cpus: nano_cpus(reservations["cpus"].as_f64()),
            memory_bytes: bytes(&reservations["memory"]).max(bytes(&service["mem_reservation"])),
        },
    }
}

fn placement(placement: &Value) -> Placement {
    let spread =
        |it: &Value| Preference { spread: Spread { spread_descriptor: text(&it["spread"]) } };
    Placement {
        constraints: texts(&placement["constraints"]),
        preferences: items(&placement["preferences"]).map(spread).collect(),
        max_replicas: placement["max_replicas_per_node"].as_u64().unwrap_or(0),
        platforms: Vec::new(),
    }
}

fn networks(name: &str, service: &Value, model: &Value) -> Result<Vec<NetworkAttachment>, String> {
    let is_builtin = |network: &str| matches!(network, "host" | "none" | "bridge");
    if let Some(mode) = service["network_mode"].as_str() {
        if !is_builtin(mode) {
            return Err(format!("network_mode `{mode}` is not supported in a stack"));
        }
        return Ok(vec![NetworkAttachment { target: mode.to_owned(), aliases: Vec::new() }]);
    }
    let mut all = Vec::new();
    for (key, attachment) in entries(&service["networks"]) {
        let network = model["networks"].get(key).ok_or_else(|| {
            format!("undefined network `{key}`: declare it under the top-level `networks` key")
        })?;
        let (target, mut aliases) = (text(&network["name"]), texts(&attachment["aliases"]));
        if !is_builtin(&target) {
            aliases.push(name.to_owned());
        }
        all.push(NetworkAttachment { target, aliases });
    }
    all.sort_by(|one, other| one.target.cmp(&other.target));
    Ok(all)
}

fn mode(service: &Value, is_awaited: bool) -> Result<ServiceMode, String> {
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
    let (replicas, none) = (replicas.or(Some(1)), ServiceMode::default());
    match mode {
        "replicated" => Ok(ServiceMode { replicated: Some(Replicated { replicas }), ..none }),
        "global" => Ok(ServiceMode { global: Some(Global {}), ..none }),
        "replicated-job" => {
            let job = ReplicatedJob { max_concurrent: replicas, total_completions: replicas };
            Ok(ServiceMode { replicated_job: Some(job), ..none })
        }
        "global-job" => Ok(ServiceMode { global_job: Some(Global {}), ..none }),
        other => Err(format!(
            "invalid mode `{other}`: expected replicated, global, replicated-job or global-job"
        )),
    }
}

fn ports(service: &Value) -> Result<Vec<Port>, String> {
    let mut all = Vec::new();
    for port in items(&service["ports"]) {
        let range = port["published"].as_str().unwrap_or("0");
        // Compose takes the first free port of a range; a cluster publishes all of them.
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let parse = |part: &str| {
            part.parse::<u16>()
                .map_err(|_| format!("invalid port `{range}`: expected a number up to 65535"))
        };
        let target_port = number(port, "target")?.unwrap_or(0);
        all.extend((parse(first)?..=parse(last)?).map(|published| Port {
            name: String::new(),
            protocol: text(&port["protocol"]),
            target_port,
            published_port: published.into(),
            publish_mode: text(&port["mode"]),
        }));
    }
    all.sort_by_key(|port| (port.published_port, port.target_port));
    Ok(all)
}

/// `deploy.restart_policy` takes precedence over `restart`.
fn restart_policy(service: &Value) -> Result<Option<RestartPolicy>, String> {
    if let Some(policy) = service["deploy"].get("restart_policy") {
        return Ok(Some(RestartPolicy {
            condition: policy["condition"].as_str().unwrap_or("any").to_owned(),
            delay: nanoseconds(&policy["delay"]),
            max_attempts: number(policy, "max_attempts")?,
            window: nanoseconds(&policy["window"]),
        }));
    }
    let restart = service["restart"].as_str().unwrap_or_default();
    let (name, attempts) = restart.split_once(':').unwrap_or((restart, ""));
    let condition = match name {
        "always" | "unless-stopped" => "any",
        "on-failure" => "on-failure",
        "no" => "none",
        _ => return Ok(None),
    };
    let max_attempts = attempts.parse().ok().filter(|attempts| *attempts > 0);
    Ok(Some(RestartPolicy { condition: condition.to_owned(), max_attempts, ..Default::default() }))
}
