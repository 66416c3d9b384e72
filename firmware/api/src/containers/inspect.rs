//! `GET /containers/{id}/json`: container inspection.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::HeaderMap,
};
use bramble_api_types::{json::rfc3339, mount::Mount};
use bramble_cluster::{AssignedTask, Timestamp};
use bramble_control::{
    Control,
    containers::{Kind, Subject},
};
use bramble_engine::Phase;
use bramble_workload::HostConfig;
use serde_json::{Value, json};

use super::{health, listed::ListedContainer, networking};
use crate::{error::ApiError, view::View};

/// Go's zero time, which Docker uses for unset timestamps.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

pub(super) async fn inspect(
    State(control): State<Arc<Control>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    let subject = Subject::find(&control, &name)?;
    let listed = ListedContainer::new(&control, &subject, View::of(&headers));
    let mut json = describe(&subject, &listed);
    match &subject.kind {
        Kind::Standalone(container) => {
            json["NetworkSettings"] = networking::settings(control.engine.networks(), container);
            if subject.host.ipc_mode.is_empty() {
                json["HostConfig"]["IpcMode"] = json!("private");
            }
            if let Some(run) = subject.run() {
                let bundle = control.engine.supervisor().layout().bundle(run);
                json["ResolvConfPath"] = json!(bundle.join("resolv.conf"));
                json["HostnamePath"] = json!(bundle.join("hostname"));
                json["HostsPath"] = json!(bundle.join("hosts"));
            }
        }
        Kind::Task(container) => {
            // Traefik takes a backend's default port from these keys.
            let exposed = subject.config.exposed_ports.iter().filter(|_| subject.run().is_some());
            let ports = Value::from_iter(exposed.map(|port| (port.clone(), Value::Null)));
            json["NetworkSettings"] = json!({ "Ports": ports, "Networks": listed.networks });
            if let Some(AssignedTask { spec, .. }) = &container.task {
                let host = &mut json["HostConfig"];
                host["Mounts"] =
                    json!(Vec::from_iter(spec.container.mounts.iter().map(Mount::from_cluster)));
                host["MemoryReservation"] = json!(spec.resources.reserved_memory_bytes);
                (host["Init"], host["Sysctls"]) =
                    (json!(subject.host.init), json!(subject.host.sysctls));
            }
        }
    }
    json["Config"]["Labels"] = json!(listed.labels);
    json["HostConfig"]["NetworkMode"] = json!(listed.network_mode);
    if let Some(health) = health::details(&control, subject.state.run) {
        json["State"]["Health"] = health;
    }
    Ok(Json(json))
}

fn describe(subject: &Subject, listed: &ListedContainer) -> Value {
    let Subject { config, state, .. } = subject;
    let command = config.command_line();
    let (program, arguments) =
        command.split_first().map_or(("", &[][..]), |(a, b)| (a.as_str(), b));
    let at = |at: Option<Timestamp>| at.map_or_else(|| ZERO_TIME.to_owned(), rfc3339);
    json!({
        "Id": subject.id,
        "Created": rfc3339(subject.created),
        "Path": program,
        "Args": arguments,
        "State": {
            "Status": state.status(),
            "Running": subject.run().is_some() || state.phase == Phase::Restarting,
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
        "Image": listed.image_id,
        "ResolvConfPath": "",
        "HostnamePath": "",
        "HostsPath": "",
        "LogPath": "",
        "Name": format!("/{}", listed.name),
        "RestartCount": state.restarts,
        "Driver": "overlay2",
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": "",
        "ExecIDs": null,
        "HostConfig": host_config(&subject.host),
        "GraphDriver": { "Data": null, "Name": "overlay2" },
        "Mounts": listed.mounts,
        "Config": config,
    })
}

/// The requested host configuration with Docker's defaults filled in.
fn host_config(host: &HostConfig) -> Value {
    let mut all = defaults();
    if let (Some(all), Ok(Value::Object(requested))) =
        (all.as_object_mut(), serde_json::to_value(host))
    {
        all.extend(requested);
    }
    if host.shm_size == 0 {
        all["ShmSize"] = json!(64 << 20);
    }
    if all["RestartPolicy"]["Name"] == "" {
        all["RestartPolicy"]["Name"] = json!("no");
    }
    if all["LogConfig"]["Type"] == "" {
        all["LogConfig"]["Type"] = json!("json-file");
    }
    all
}

fn defaults() -> Value {
    json!({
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
    })
}
