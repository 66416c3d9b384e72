//! The Linux section of a specification: namespaces, cgroup limits and masked paths.

use std::collections::HashMap;

use bramble_cluster::{Labels, ResourceLimits};
use oci_spec::runtime::{
    Linux, LinuxBuilder, LinuxCpu, LinuxMemory, LinuxNamespaceBuilder, LinuxNamespaceType,
    LinuxPids, LinuxResources,
};

use super::{SpecError, devices};
use crate::{ContainerRequest, Layout, Namespace, NetworkMode, Share, cgroups};

/// The CPU quota period, in microseconds.
const CPU_PERIOD: u64 = 100_000;
/// The minimum memory limit of a container.
pub const MIN_MEMORY: u64 = 6 * 1024 * 1024;
/// The kernel's minimum CPU quota, in microseconds.
const MIN_QUOTA: u64 = 1_000;

/// Docker's default masked paths.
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
/// Docker's default read-only paths.
const READ_ONLY: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

pub(super) fn write(layout: &Layout, request: &ContainerRequest) -> Result<Linux, SpecError> {
    let namespace = |kind: LinuxNamespaceType| LinuxNamespaceBuilder::default().typ(kind);
    let mut namespaces = vec![namespace(LinuxNamespaceType::Mount).build()?];
    for (kind, owner) in [
        (LinuxNamespaceType::Pid, &request.sharing.processes),
        (LinuxNamespaceType::Ipc, &request.sharing.ipc),
        (LinuxNamespaceType::Uts, &request.sharing.hostname),
    ] {
        match owner {
            Namespace::Own => namespaces.push(namespace(kind).build()?),
            Namespace::Host => {}
            Namespace::Of(pid) => {
                namespaces.push(namespace(kind).path(format!("/proc/{pid}/ns/{kind}")).build()?);
            }
        }
    }
    if cgroups::is_unified() {
        namespaces.push(namespace(LinuxNamespaceType::Cgroup).build()?);
    }
    if let NetworkMode::Own(network) = &request.network {
        namespaces.push(namespace(LinuxNamespaceType::Network).path(&network.namespace).build()?);
    }
    let devices = devices::write(&request.privileges)?;
    let mut resources = resources(&request.resources, &request.share, has_swap())?;
    if !cgroups::has_memory_controller() {
        // As in Docker, the container runs without the limit. The node has a health warning.
        resources.set_memory(None);
    }
    resources.set_devices(Some(devices.rules));
    Ok(LinuxBuilder::default()
        .cgroups_path(layout.container_cgroup(request.id))
        .namespaces(namespaces)
        .resources(resources)
        .devices(devices.nodes)
        .sysctl(sysctls(&request.spec.sysctls, request.network != NetworkMode::Host)?)
        .masked_paths(paths_or_defaults(&request.privileges.masked_paths, &MASKED))
        .readonly_paths(paths_or_defaults(&request.privileges.read_only_paths, &READ_ONLY))
        .build()?)
}

/// The requested paths, or the defaults.
fn paths_or_defaults(requested: &Option<Vec<String>>, defaults: &[&str]) -> Vec<String> {
    requested.clone().unwrap_or_else(|| defaults.iter().map(ToString::to_string).collect())
}

/// Whether swap exists and can be limited, which cgroup v1 often does not support.
fn has_swap() -> bool {
    let swaps = std::fs::read_to_string("/proc/swaps").unwrap_or_default();
    swaps.lines().count() > 1 && std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

fn resources(
    limits: &ResourceLimits,
    share: &Share,
    has_swap: bool,
) -> Result<LinuxResources, SpecError> {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let (mut memory, mut cpu, mut pids) =
        (LinuxMemory::default(), LinuxCpu::default(), LinuxPids::default());
    if limits.limit_memory_bytes != 0 {
        if limits.limit_memory_bytes < MIN_MEMORY {
            let reason = format!("{} is below the minimum of 6 MiB", limits.limit_memory_bytes);
            return Err(SpecError::new("resources.limit_memory_bytes", reason));
        }
        let limit = signed(limits.limit_memory_bytes);
        // As in Docker, memory and swap together default to twice the limit.
        let swap =
            unless_default(share.memory_and_swap_bytes).unwrap_or_else(|| limit.saturating_mul(2));
        memory.set_limit(Some(limit)).set_swap(has_swap.then_some(swap));
    }
    memory.set_reservation(unless_default(share.memory_reservation_bytes));
    if limits.limit_nano_cpus != 0 {
        let quota = (limits.limit_nano_cpus / (1_000_000_000 / CPU_PERIOD)).max(MIN_QUOTA);
        cpu.set_quota(Some(signed(quota))).set_period(Some(CPU_PERIOD));
    }
    cpu.set_shares(unless_default(share.cpu_weight));
    cpu.set_cpus(unless_default(share.cpus.clone()));
    cpu.set_mems(unless_default(share.memory_nodes.clone()));
    pids.set_limit(signed(limits.limit_pids));
    // An empty section would still require its cgroup controller.
    let mut resources = LinuxResources::default();
    resources.set_memory(unless_default(memory));
    resources.set_cpu(unless_default(cpu)).set_pids(unless_default(pids));
    Ok(resources)
}

fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Validates sysctls. Only namespaced ones are allowed, because others affect the whole node.
fn sysctls(requested: &Labels, has_network: bool) -> Result<HashMap<String, String>, SpecError> {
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
    for (name, value) in requested {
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
    let mut sysctls = HashMap::new();
    if has_network {
        // As in Docker, non-root programs may bind low ports and use ping.
        sysctls.insert("net.ipv4.ip_unprivileged_port_start".to_owned(), "0".to_owned());
        sysctls.insert("net.ipv4.ping_group_range".to_owned(), "0 2147483647".to_owned());
    }
    sysctls.extend(requested.clone());
    Ok(sysctls)
}
