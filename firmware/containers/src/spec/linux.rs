//! The Linux part of a specification: namespaces, cgroup and limits, what is hidden.

use bramble_cluster::{Labels, ResourceLimits};
use serde_json::{Value, json};

use super::{SpecError, devices};
use crate::{ContainerRequest, Layout, Namespace, NetworkMode, Share, cgroups};

/// Microseconds over which processor time is counted out.
const CPU_PERIOD: u64 = 100_000;
/// The least memory that a container can start with.
pub const LEAST_MEMORY: u64 = 6 * 1024 * 1024;
/// The kernel counts out processor time in no less than this many microseconds.
const LEAST_QUOTA: u64 = 1_000;

/// What a container must not see, as Docker hides it.
const MASKED: [&str; 11] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
/// What a container must not write, as Docker guards it.
const READ_ONLY: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

pub(super) fn write(layout: &Layout, request: &ContainerRequest) -> Result<Value, SpecError> {
    let mut namespaces = vec![json!({ "type": "mount" })];
    let sharing = &request.sharing;
    for (kind, whose) in
        [("pid", &sharing.processes), ("ipc", &sharing.ipc), ("uts", &sharing.hostname)]
    {
        match whose {
            Namespace::Own => namespaces.push(json!({ "type": kind })),
            Namespace::Board => {}
            Namespace::Of(process) => {
                let path = format!("/proc/{process}/ns/{kind}");
                namespaces.push(json!({ "type": kind, "path": path }));
            }
        }
    }
    if cgroups::is_unified() {
        namespaces.push(json!({ "type": "cgroup" }));
    }
    let has_network = match &request.network {
        NetworkMode::Own(network) => {
            namespaces.push(json!({ "type": "network", "path": network.namespace }));
            true
        }
        NetworkMode::Board => false,
    };
    let devices = devices::write(&request.privileges)?;
    let mut resources = resources(&request.resources, &request.share, has_swap())?;
    resources["devices"] = json!(devices.rules);
    Ok(json!({
        "cgroupsPath": layout.container_cgroup(request.id),
        "namespaces": namespaces,
        "resources": resources,
        "devices": devices.nodes,
        "sysctl": sysctls(&request.spec.sysctls, has_network)?,
        "maskedPaths": hidden(&request.privileges.masked_paths, &MASKED),
        "readonlyPaths": hidden(&request.privileges.read_only_paths, &READ_ONLY),
    }))
}

/// Which paths are kept from a container.
fn hidden(asked: &Option<Vec<String>>, usual: &[&str]) -> Value {
    asked.as_ref().map_or_else(|| json!(usual), |paths| json!(paths))
}

/// Whether containers can swap, and be kept from it: cgroup v1 often cannot.
fn has_swap() -> bool {
    let swaps = std::fs::read_to_string("/proc/swaps").unwrap_or_default();
    swaps.lines().count() > 1 && std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

fn resources(limits: &ResourceLimits, share: &Share, has_swap: bool) -> Result<Value, SpecError> {
    let mut resources = json!({});
    if limits.limit_memory_bytes != 0 {
        if limits.limit_memory_bytes < LEAST_MEMORY {
            let reason = format!("{} is below the minimum of 6 MiB", limits.limit_memory_bytes);
            return Err(SpecError::new("resources.limit_memory_bytes", reason));
        }
        let limit = i64::try_from(limits.limit_memory_bytes).unwrap_or(i64::MAX);
        resources["memory"] = json!({ "limit": limit });
        if has_swap {
            // Memory and swap together, as Docker has it: a limit that swap undoes is none.
            let usual = limit.saturating_mul(2);
            let asked = share.memory_and_swap_bytes;
            resources["memory"]["swap"] = json!(if asked == 0 { usual } else { asked });
        }
    }
    if limits.limit_nano_cpus != 0 {
        let quota = (limits.limit_nano_cpus / (1_000_000_000 / CPU_PERIOD)).max(LEAST_QUOTA);
        let quota = i64::try_from(quota).unwrap_or(i64::MAX);
        resources["cpu"] = json!({ "quota": quota, "period": CPU_PERIOD });
    }
    if share.kept_memory_bytes != 0 {
        resources["memory"]["reservation"] = json!(share.kept_memory_bytes);
    }
    if share.cpu_weight != 0 {
        resources["cpu"]["shares"] = json!(share.cpu_weight);
    }
    for (name, list) in [("cpus", &share.cpus), ("mems", &share.memory_nodes)] {
        if !list.is_empty() {
            resources["cpu"][name] = json!(list);
        }
    }
    if limits.limit_pids != 0 {
        let limit = i64::try_from(limits.limit_pids).unwrap_or(i64::MAX);
        resources["pids"] = json!({ "limit": limit });
    }
    Ok(resources)
}

/// Kernel parameters of the container's own namespaces; others are the board's.
fn sysctls(asked: &Labels, has_network: bool) -> Result<Value, SpecError> {
    const IPC: [&str; 8] = [
        "kernel.msgmax",
        "kernel.msgmnb",
        "kernel.msgmni",
        "kernel.sem",
        "kernel.shmall",
        "kernel.shmmax",
        "kernel.shmmni",
        "kernel.shm_rmid_forced",
    ];
    for (name, value) in asked {
        let field = format!("sysctls.{name}");
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let is_known = IPC.contains(&name.as_str()) || name.starts_with("fs.mqueue.");
        if !name.bytes().all(is_plain) || name.contains("..") {
            return Err(SpecError::new(field, "invalid kernel parameter name"));
        }
        if name.starts_with("net.") && !has_network {
            let reason = "belongs to the board's network, which this container shares";
            return Err(SpecError::new(field, reason));
        }
        if !is_known && !name.starts_with("net.") {
            return Err(SpecError::new(
                field,
                "applies to the whole node and cannot be set for a container",
            ));
        }
        if value.contains('\0') {
            return Err(SpecError::new(field, "contains a NUL byte"));
        }
    }
    let mut sysctls = Labels::new();
    if has_network {
        // As in Docker: programs that are not root listen at port 80 too, and ping.
        sysctls.insert("net.ipv4.ip_unprivileged_port_start".to_owned(), "0".to_owned());
        sysctls.insert("net.ipv4.ping_group_range".to_owned(), "0 2147483647".to_owned());
    }
    sysctls.extend(asked.clone());
    Ok(json!(sysctls))
}
