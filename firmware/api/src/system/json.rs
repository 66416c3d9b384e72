//! The engine itself: `docker version` and `docker info`.

use bramble_api_types::{node::NETWORK_DRIVERS, swarm::info::SwarmInfo};
use bramble_control::local_node::Facts;
use serde_json::{Value, json};

use crate::prefix::{API_VERSION, MIN_API_VERSION};

/// The architecture as Go names it, where the kernel says it otherwise.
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
    json!({
        "Platform": {"Name": "Bramble"},
        "Components": [component],
        "Version": firmware,
        "ApiVersion": API_VERSION,
        "MinAPIVersion": MIN_API_VERSION,
        "GitCommit": "",
        "GoVersion": "",
        "Os": "linux",
        "Arch": architecture,
        "KernelVersion": facts.kernel,
        "BuildTime": "",
    })
}

/// `GET /info`, as far as it follows from what the board is.
pub(super) fn info(facts: &Facts, swarm: &SwarmInfo) -> Value {
    let parts = [engine(facts), machine(facts), kernel_features(), registries(), swarm_part(swarm)];
    let mut info = serde_json::Map::new();
    for part in parts {
        if let Value::Object(part) = part {
            info.extend(part);
        }
    }
    Value::Object(info)
}

fn engine(facts: &Facts) -> Value {
    let labels = facts.description.engine_labels.iter();
    json!({
        "Name": facts.description.hostname,
        "ServerVersion": facts.description.engine_version,
        "ContainersPaused": 0,
        "Driver": "overlayfs",
        "DriverStatus": [],
        "LoggingDriver": "bramble",
        "DockerRootDir": facts.data_dir,
        "Labels": labels.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
        "Debug": false,
        "ExperimentalBuild": false,
        "LiveRestoreEnabled": true,
        "NFd": 0,
        "NGoroutines": 0,
        "NEventsListener": 0,
        "Warnings": null,
    })
}

fn machine(facts: &Facts) -> Value {
    let version = &facts.description.engine_version;
    json!({
        "KernelVersion": facts.kernel,
        "OperatingSystem": format!("Bramble {version}"),
        "OSVersion": version,
        "OSType": "linux",
        "Architecture": facts.machine,
        "NCPU": facts.description.resources.nano_cpus / 1_000_000_000,
        "MemTotal": facts.description.resources.memory_bytes,
        "CgroupDriver": "cgroupfs",
        "CgroupVersion": facts.cgroup_version,
    })
}

fn kernel_features() -> Value {
    json!({
        "MemoryLimit": true,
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

fn swarm_part(swarm: &SwarmInfo) -> Value {
    json!({
        "Swarm": swarm,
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
