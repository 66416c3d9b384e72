//! `GET /containers/{id}/json`: all that Docker tells of a container.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
};
use bramble_agent::LocalContainer;
use bramble_api_types::{json::rfc3339, mount::Mount};
use bramble_cluster::{Labels, TaskSpec, Timestamp};
use bramble_containers::ContainerState;
use bramble_control::Control;
use bramble_engine::{Container, Engine, Phase};
use serde_json::{Map, Value, json};

use super::{
    add_image, health,
    listed::{Listed, setting},
    mounts::{mounts, mounts_of_task},
    networking,
    subject::Subject,
};
use crate::error::ApiError;

/// What Docker says where nothing was asked for.
const NEVER: &str = "0001-01-01T00:00:00Z";

pub(super) async fn inspect(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
) -> Result<Json<Value>, ApiError> {
    let (mut shown, run) = match Subject::find(&control, &name)? {
        Subject::Own(container) => (own(&container, &control.engine), container.state.run),
        Subject::Task(mut container) => {
            let exposed = add_image(&control, &mut container);
            let run = container.id.into();
            let mut shown = of_task(&control, *container);
            let exposed = exposed.into_iter().map(|port| (port, json!({})));
            shown["Config"]["ExposedPorts"] = exposed.collect();
            (shown, run)
        }
    };
    if let Some(health) = health::details(&control, run) {
        shown["State"]["Health"] = health;
    }
    Ok(Json(shown))
}

fn own(container: &Container, engine: &Engine) -> Value {
    let layout = engine.keeper().layout();
    let Container { config, state, .. } = container;
    let words = [&config.entrypoint, &config.cmd].map(|it| it.clone().unwrap_or_default()).concat();
    let (program, arguments) = words.split_first().map_or(("", &[][..]), |(a, b)| (a.as_str(), b));
    let bundle = layout.bundle(state.run);
    let file = |name: &str| match container.is_running() {
        true => bundle.join(name).display().to_string(),
        false => String::new(),
    };
    let at = |at: Option<Timestamp>| at.map_or_else(|| NEVER.to_owned(), rfc3339);
    json!({
        "Id": container.id.to_string(),
        "Created": rfc3339(container.created_at),
        "Path": program,
        "Args": arguments,
        "State": {
            "Status": container.state.status(),
            "Running": container.is_running() || state.phase == Phase::Restarting,
            "Paused": state.is_paused,
            "Restarting": state.phase == Phase::Restarting,
            "OOMKilled": state.is_out_of_memory,
            "Dead": false,
            "Pid": state.pid,
            "ExitCode": state.exit_code,
            "Error": state.error,
            "StartedAt": at(state.started_at),
            "FinishedAt": at(state.finished_at),
        },
        "Image": container.image.to_string(),
        "ResolvConfPath": file("resolv.conf"),
        "HostnamePath": file("hostname"),
        "HostsPath": file("hosts"),
        "LogPath": "",
        "Name": format!("/{}", container.name),
        "RestartCount": state.restarts,
        "Driver": "overlay2",
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": "",
        "ExecIDs": null,
        "HostConfig": host_config(container),
        "GraphDriver": { "Data": null, "Name": "overlay2" },
        "Mounts": mounts(engine, container),
        "Config": config,
        "NetworkSettings": networking::settings(engine.networks(), container),
    })
}

/// What was asked for, completed by what Docker writes where nothing was.
fn host_config(container: &Container) -> Value {
    let mut all = defaults();
    if let Ok(Value::Object(asked)) = serde_json::to_value(&container.host) {
        all.extend(asked);
    }
    let fill = |all: &mut Map<String, Value>, name: &str, default: Value| {
        let is_empty = |value: &Value| value == "" || value == 0 || value.is_null();
        if all.get(name).is_none_or(is_empty) {
            all.insert(name.to_owned(), default);
        }
    };
    fill(&mut all, "NetworkMode", json!("default"));
    fill(&mut all, "IpcMode", json!("private"));
    fill(&mut all, "ShmSize", json!(64 << 20));
    if all["RestartPolicy"]["Name"] == "" {
        all["RestartPolicy"]["Name"] = json!("no");
    }
    if all["LogConfig"]["Type"] == "" {
        all["LogConfig"]["Type"] = json!("json-file");
    }
    Value::Object(all)
}

fn defaults() -> Map<String, Value> {
    let empty = json!({
        "ContainerIDFile": "",
        "VolumeDriver": "",
        "CgroupnsMode": "private",
        "Cgroup": "",
        "UsernsMode": "",
        "Runtime": "runc",
        "Isolation": "",
        "CpuShares": 0,
        "CgroupParent": "",
        "BlkioWeight": 0,
        "BlkioWeightDevice": [],
        "BlkioDeviceReadBps": [],
        "BlkioDeviceWriteBps": [],
        "BlkioDeviceReadIOps": [],
        "BlkioDeviceWriteIOps": [],
        "CpuRealtimePeriod": 0,
        "CpuRealtimeRuntime": 0,
        "CpusetCpus": "",
        "CpusetMems": "",
        "MemoryReservation": 0,
        "MemorySwap": 0,
        "MemorySwappiness": null,
        "OomKillDisable": false,
        "CpuCount": 0,
        "CpuPercent": 0,
        "IOMaximumIOps": 0,
        "IOMaximumBandwidth": 0,
    });
    match empty {
        Value::Object(entries) => entries,
        _ => Map::new(),
    }
}

/// What a task's service says, where Docker writes what a container may have of its board.
fn task_host_config(task: &TaskSpec, network_mode: &str) -> Value {
    let (spec, limits) = (&task.container, &task.resources);
    let (driver, options) = match &task.log_driver {
        Some(driver) => (driver.name.as_str(), driver.options.clone()),
        None => ("json-file", Labels::new()),
    };
    let ulimits = spec.ulimits.iter();
    let ulimits = ulimits.map(|it| json!({ "Name": it.name, "Soft": it.soft, "Hard": it.hard }));
    let mut all = defaults();
    let said = json!({
        "NetworkMode": network_mode,
        "RestartPolicy": { "Name": "no", "MaximumRetryCount": 0 },
        "LogConfig": { "Type": driver, "Config": options },
        "AutoRemove": false,
        "Binds": null,
        "Mounts": spec.mounts.iter().map(Mount::from_cluster).collect::<Vec<_>>(),
        "PortBindings": {},
        "Privileged": spec.privileges.is_privileged,
        "ReadonlyRootfs": spec.is_read_only,
        "Memory": limits.limit_memory_bytes,
        "MemoryReservation": limits.reserved_memory_bytes,
        "NanoCpus": limits.limit_nano_cpus,
        "PidsLimit": if limits.limit_pids == 0 { Value::Null } else { limits.limit_pids.into() },
        "CapAdd": spec.capabilities_added,
        "CapDrop": spec.capabilities_dropped,
        "Dns": spec.dns_servers,
        "DnsOptions": spec.dns_options,
        "DnsSearch": spec.dns_search,
        "GroupAdd": spec.groups,
        "Init": spec.has_init,
        "OomScoreAdj": spec.oom_score_adjustment,
        "ShmSize": if spec.shared_memory_bytes == 0 { 64 << 20 } else { spec.shared_memory_bytes },
        "Sysctls": spec.sysctls,
        "Ulimits": ulimits.collect::<Vec<_>>(),
    });
    if let Value::Object(said) = said {
        all.extend(said);
    }
    Value::Object(all)
}

/// The container of a task: what its board knows of it.
fn of_task(control: &Control, container: LocalContainer) -> Value {
    let state = container.status.state.clone();
    let task = container.task.clone();
    let mounts = mounts_of_task(&control.engine.keeper().layout().volumes(), &container);
    let listed = Listed::of_task(&setting(control), container);
    let (pid, started, finished, exit) = match &state {
        ContainerState::Running { pid, since } => (*pid, Some(*since), None, None),
        ContainerState::Exited(exit) => (0, Some(exit.started_at), Some(exit.at), Some(*exit)),
        ContainerState::NotStarted { at, .. } => (0, None, Some(*at), None),
        ContainerState::Starting => (0, None, None, None),
    };
    let error = match &state {
        ContainerState::NotStarted { reason, .. } => reason.as_str(),
        _ => "",
    };
    let at = |at: Option<Timestamp>| at.map_or_else(|| NEVER.to_owned(), rfc3339);
    let task_spec = task.map(|task| task.spec).unwrap_or_default();
    let spec = &task_spec.container;
    let words = [spec.entrypoint.clone(), spec.arguments.clone()].concat();
    json!({
        "Id": listed.id,
        "Created": rfc3339(listed.created),
        "Path": words.first().cloned().unwrap_or_default(),
        "Args": words.get(1..).unwrap_or_default(),
        "State": {
            "Status": listed.state,
            "Running": pid != 0,
            "Paused": false,
            "Restarting": false,
            "OOMKilled": exit.is_some_and(|exit| exit.is_out_of_memory),
            "Dead": false,
            "Pid": pid,
            "ExitCode": listed.exit_code.unwrap_or(0),
            "Error": error,
            "StartedAt": at(started),
            "FinishedAt": at(finished),
        },
        "Image": listed.image_id,
        "Name": format!("/{}", listed.name),
        "RestartCount": 0,
        "Driver": "overlay2",
        "Platform": "linux",
        "ExecIDs": null,
        "HostConfig": task_host_config(&task_spec, &listed.network_mode),
        "GraphDriver": { "Data": null, "Name": "overlay2" },
        "Mounts": mounts,
        "Config": {
            "Hostname": if spec.hostname.is_empty() { &listed.id[..12] } else { &spec.hostname },
            "User": spec.user,
            "Tty": spec.has_terminal,
            "OpenStdin": spec.has_open_stdin,
            "Env": spec.environment,
            "Cmd": spec.arguments,
            "Entrypoint": spec.entrypoint,
            "Image": spec.image.name,
            "WorkingDir": spec.directory,
            "Labels": listed.labels,
        },
        "NetworkSettings": { "Ports": {}, "Networks": listed.networks },
    })
}
