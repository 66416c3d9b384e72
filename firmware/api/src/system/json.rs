//! The responses for `docker version` and `docker info`.

use bramble_api_types::{
    node::NETWORK_DRIVERS,
    system::{SystemInfo, SystemVersion},
};
use bramble_containers::has_memory_controller;
use bramble_control::local_node::Facts;
use serde_json::{Value, json};

use crate::prefix::{API_VERSION, MIN_API_VERSION};

/// Converts the kernel's architecture name to Go's.
fn go_architecture(machine: &str) -> &str {
    match machine {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "armv7l" | "armv6l" => "arm",
        other => other,
    }
}

/// `GET /version`
pub(super) fn version(facts: &Facts) -> Value {
    let architecture = go_architecture(&facts.machine);
    let firmware = &facts.description.engine_version;
    let details = json!({
        "ApiVersion": API_VERSION,
        "Arch": architecture,
        "Experimental": "false",
        "KernelVersion": facts.kernel,
        "MinAPIVersion": MIN_API_VERSION,
        "Os": "linux",
    });
    let component = json!({"Name": "Engine", "Version": firmware, "Details": details});
    let shared = SystemVersion {
        version: firmware.clone(),
        api_version: API_VERSION.to_string(),
        min_api_version: MIN_API_VERSION.to_string(),
        os: "linux".to_owned(),
        arch: architecture.to_owned(),
        kernel_version: facts.kernel.clone(),
    };
    let docker = json!({
        "Platform": {"Name": "Bramble"},
        "Components": [component],
        "GitCommit": "",
        "GoVersion": "",
        "BuildTime": "",
    });
    merge([json!(shared), docker])
}

/// `GET /info`: the fields that the CLI reads, and the others that Docker's clients expect.
pub(super) fn info(facts: &Facts, shared: &SystemInfo) -> Value {
    merge([
        json!(shared),
        engine(facts),
        machine(facts),
        kernel_features(),
        registries(),
        plugins(),
    ])
}

fn merge(objects: impl IntoIterator<Item = Value>) -> Value {
    let mut merged = serde_json::Map::new();
    for object in objects {
        if let Value::Object(fields) = object {
            merged.extend(fields);
        }
    }
    Value::Object(merged)
}

fn engine(facts: &Facts) -> Value {
    let labels = facts.description.engine_labels.iter();
    json!({
        "ServerVersion": facts.description.engine_version,
        "ContainersPaused": 0,
        "Driver": "overlayfs",
        "DriverStatus": [],
        "LoggingDriver": "bramble",
        "Labels": labels.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
        "Debug": false,
        "ExperimentalBuild": false,
        "LiveRestoreEnabled": true,
        "NFd": 0,
        "NGoroutines": 0,
        "NEventsListener": 0,
        "Warnings": (!has_memory_controller()).then_some(["WARNING: No memory limit support"]),
    })
}

fn machine(facts: &Facts) -> Value {
    let version = &facts.description.engine_version;
    json!({
        "OSVersion": version,
        "OSType": "linux",
        "CgroupDriver": "cgroupfs",
        "CgroupVersion": facts.cgroup_version,
    })
}

fn kernel_features() -> Value {
    json!({
        "MemoryLimit": has_memory_controller(),
        "SwapLimit": false,
        "CpuCfsPeriod": true,
        "CpuCfsQuota": true,
        "CPUShares": true,
        "CPUSet": true,
        "PidsLimit": true,
        "OomKillDisable": false,
        "IPv4Forwarding": true,
        "SecurityOptions": ["name=seccomp,profile=builtin"],
    })
}

fn registries() -> Value {
    json!({
        "HttpProxy": "",
        "HttpsProxy": "",
        "NoProxy": "",
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": {"InsecureRegistryCIDRs": [], "IndexConfigs": {}, "Mirrors": []},
    })
}

fn plugins() -> Value {
    json!({
        "Plugins": {
            "Volume": ["local"], "Network": NETWORK_DRIVERS, "Authorization": null, "Log": ["bramble"],
        },
        "Runtimes": {"bramble": {"path": "bramble"}},
        "DefaultRuntime": "bramble",
        "InitBinary": "",
        "ContainerdCommit": {"ID": ""},
        "RuncCommit": {"ID": ""},
        "InitCommit": {"ID": ""},
        "GenericResources": null,
        "CDISpecDirs": [],
    })
}
