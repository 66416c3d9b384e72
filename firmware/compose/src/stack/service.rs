//! Translates one service of a model into a service specification.

use std::collections::BTreeMap;

use bramble_api_types::{
    Driver,
    container::ContainerSpec,
    service::{Global, Replicated, ReplicatedJob, ServiceMode, ServiceSpec, UpdateConfig},
    task_spec::{
        Limits, Placement, Preference, Reservations, Resources, RestartPolicy, Spread, TaskSpec,
    },
};
use bramble_cluster::CONTAINER_NAME_LABEL;
use serde_json::Value;

use super::{
    DEPENDS_LABEL, IMAGE_LABEL,
    container::{container, mounts},
    networking, privileges,
    relations::Relations,
    tree::{bytes, entries, items, labels, mapping, nanoseconds, number, texts},
};
use crate::{
    error::ComposeError,
    key_path::{KeyPath, next},
    shape::text,
};

pub(super) fn service<'a>(
    relations: &Relations<'a>,
    name: &str,
    service: &'a Value,
    warnings: &mut Vec<String>,
) -> Result<ServiceSpec, ComposeError> {
    let Relations { stack, model, .. } = *relations;
    let key_path: KeyPath = vec!["services".to_owned(), name.to_owned()];
    let at = |key: &str| {
        let key_path = next(&key_path, key);
        move |reason: String| ComposeError::at(&key_path, reason)
    };
    let image = match service["image"].as_str() {
        Some(image) => image.to_owned(),
        None if service.get("build").is_some() => format!("{stack}-{name}").to_lowercase(),
        None => return Err(ComposeError::at(&key_path, "no image is set: add `image` or `build`")),
    };
    warnings.extend(ignored_values(service).map(|warning| format!("services.{name}: {warning}")));
    // A service whose completion others wait for becomes a job.
    let is_awaited = relations.awaited.contains(name);
    let deploy = &service["deploy"];
    let mut labels = service_labels(stack, name, service, warnings);
    labels.insert(IMAGE_LABEL.to_owned(), image.clone());
    let networks = networking::attachments(relations, (name, service), &mut labels);
    let endpoint = networking::endpoint(service, &mut labels).map_err(at("ports"))?;
    let container_spec = ContainerSpec {
        image,
        mounts: mounts(stack, service, model).map_err(at("volumes"))?,
        privileges: privileges::security(name, service, warnings),
        ..container(stack, service, model).map_err(|reason| ComposeError::at(&key_path, reason))?
    };
    Ok(ServiceSpec {
        name: format!("{stack}_{name}"),
        labels,
        task_template: TaskSpec {
            container_spec,
            resources: resources(service),
            restart_policy: restart_policy(service).map_err(at("deploy"))?,
            placement: placement(&deploy["placement"]),
            networks: networks.map_err(at("networks"))?,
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
        endpoint_spec: Some(endpoint),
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
    all.extend(service.get("container_name").map(|it| (CONTAINER_NAME_LABEL.to_owned(), text(it))));
    let needed = dependencies(stack, service);
    if !needed.is_empty() {
        all.insert(DEPENDS_LABEL.to_owned(), needed);
    }
    for (label, value) in privileges::labels(name, service, warnings) {
        all.insert(label.to_owned(), value);
    }
    all
}

/// Warnings for the unsupported values of supported keys.
fn ignored_values(service: &Value) -> impl Iterator<Item = String> {
    let policy = service["pull_policy"]
        .as_str()
        .filter(|it| !matches!(*it, "always" | "missing" | "never" | "build"));
    let policy =
        policy.map(|it| format!("pull_policy `{it}` is ignored: each deployment checks the tag"));
    // Links and shared namespaces imply `restart`.
    let is_implied = |name: &str| {
        let mut references =
            items(&service["links"]).chain(["network_mode", "pid", "ipc"].map(|key| &service[key]));
        references.any(|it| text(it).split(':').any(|part| part == name))
    };
    let restarts = entries(&service["depends_on"])
        .filter(move |(name, it)| it["restart"] == true && !is_implied(name));
    let restarts = restarts
        .map(|(name, _)| format!("`restart` is ignored: it keeps running when {name} is updated"));
    let has_no_command = items(&service["command"]).next().is_none();
    let entrypoint = (super::container::has_empty_entrypoint(service) && has_no_command)
        .then(|| "an empty `entrypoint` is ignored without a `command`".to_owned());
    restarts.chain(policy).chain(entrypoint)
}

/// Encodes a service's dependencies as a label value.
fn dependencies(stack: &str, service: &Value) -> String {
    let condition = |needed: &Value| match needed["condition"].as_str() {
        Some("service_healthy") => "healthy",
        Some("service_completed_successfully") => "done",
        _ => "started",
    };
    let needed = entries(&service["depends_on"]);
    let needed = needed.map(|(name, needed)| format!("{stack}_{name}={}", condition(needed)));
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

fn mode(service: &Value, is_awaited: bool) -> Result<ServiceMode, String> {
    let deploy = &service["deploy"];
    let replicas = service["scale"].as_u64().or_else(|| deploy["replicas"].as_u64());
    let restart = service["restart"].as_str().unwrap_or("no");
    let is_job = is_awaited && (restart == "no" || restart.starts_with("on-failure"));
    let default = if is_job { "replicated-job" } else { "replicated" };
    let mode = deploy["mode"].as_str().unwrap_or(default);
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

/// `deploy.restart_policy` takes precedence over `restart`.
fn restart_policy(service: &Value) -> Result<Option<RestartPolicy>, String> {
    if let Some(policy) = service["deploy"].get("restart_policy") {
        return Ok(Some(RestartPolicy {
            condition: restart_condition(policy["condition"].as_str().unwrap_or("any")),
            delay: nanoseconds(&policy["delay"]),
            max_attempts: number(policy, "max_attempts")?,
            window: nanoseconds(&policy["window"]),
        }));
    }
    let restart = service["restart"].as_str().unwrap_or_default();
    let (name, attempts) = restart.split_once(':').unwrap_or((restart, ""));
    // Compose would leave a failed container down, but a cluster runs unattended.
    let condition = restart_condition(if name.is_empty() { "on-failure" } else { name });
    if !matches!(condition.as_str(), "any" | "on-failure" | "none") {
        return Ok(None);
    }
    let max_attempts = attempts.parse().ok().filter(|attempts| *attempts > 0);
    Ok(Some(RestartPolicy { condition, max_attempts, ..Default::default() }))
}

/// Translates a `restart` value to a Swarm restart condition.
fn restart_condition(condition: &str) -> String {
    match condition {
        "always" | "unless-stopped" => "any",
        "no" | "false" => "none",
        other => other,
    }
    .to_owned()
}
