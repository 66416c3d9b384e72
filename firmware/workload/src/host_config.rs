//! Docker's host configuration, and the resource limits in it.

use std::collections::BTreeMap;

use bramble_cluster::ResourceLimits;
use bramble_containers::Share;
use serde::{Deserialize, Serialize};

use crate::json::{Passthrough, lenient};

/// A configuration is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConfig(pub String);

/// Docker's `HostConfig`: the resources of the node that a container uses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostConfig {
    /// Bind mounts and volumes, as `source:target[:options]`.
    pub binds: Vec<String>,
    /// Mounts in the long syntax.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<MountRequest>,
    /// tmpfs options by target.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    /// Containers whose volumes it also mounts.
    pub volumes_from: Vec<String>,
    /// The log driver.
    pub log_config: LogConfig,
    /// `bridge`, `host`, `none`, `container:NAME` or a network's name.
    pub network_mode: String,
    /// Published ports by container port.
    pub port_bindings: BTreeMap<String, Vec<PortBinding>>,
    /// Whether every exposed port is published.
    pub publish_all_ports: bool,
    /// The restart policy.
    pub restart_policy: RestartPolicy,
    /// Whether it is removed when it exits.
    pub auto_remove: bool,
    /// The height and width of the terminal.
    pub console_size: [u16; 2],
    /// Added capabilities.
    pub cap_add: Vec<String>,
    /// Dropped capabilities.
    pub cap_drop: Vec<String>,
    /// DNS servers.
    pub dns: Vec<String>,
    /// Resolver options.
    pub dns_options: Vec<String>,
    /// DNS search domains.
    pub dns_search: Vec<String>,
    /// Additional `/etc/hosts` entries, as `name:address`.
    pub extra_hosts: Vec<String>,
    /// Additional groups.
    pub group_add: Vec<String>,
    /// The IPC namespace: `host`, `container:NAME` or private.
    pub ipc_mode: String,
    /// The PID namespace, likewise.
    pub pid_mode: String,
    /// The UTS namespace, likewise.
    #[serde(rename = "UTSMode")]
    pub uts_mode: String,
    /// Links, as `container:alias`.
    pub links: Vec<String>,
    /// The OOM score adjustment.
    pub oom_score_adj: i32,
    /// Whether it is privileged.
    pub privileged: bool,
    /// Whether the root file system is read-only.
    pub readonly_rootfs: bool,
    /// Security options, such as `seccomp=unconfined`.
    pub security_opt: Vec<String>,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: i64,
    /// `size`: the limit of the writable layer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub storage_opt: BTreeMap<String, String>,
    /// Namespaced kernel parameters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Whether a minimal init is PID 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// The memory limit in bytes.
    pub memory: i64,
    /// The CPU limit in billionths of a core.
    pub nano_cpus: i64,
    /// The CPU limit in microseconds per period.
    pub cpu_quota: i64,
    /// The period in microseconds.
    pub cpu_period: i64,
    /// The relative CPU weight; the default is 1024.
    pub cpu_shares: i64,
    /// The allowed CPUs, such as `0-2,4`.
    pub cpuset_cpus: String,
    /// The allowed memory nodes.
    pub cpuset_mems: String,
    /// The soft memory limit in bytes.
    pub memory_reservation: i64,
    /// The limit of memory and swap together; -1 is unlimited.
    pub memory_swap: i64,
    /// The limit of processes and threads.
    pub pids_limit: Option<i64>,
    /// Resource limits of its processes.
    pub ulimits: Vec<UlimitRequest>,
    /// Devices of the node.
    pub devices: Vec<DeviceMapping>,
    /// Additional cgroup device rules.
    pub device_cgroup_rules: Vec<String>,
    /// Devices requested by capability, such as GPUs. Any entry is rejected.
    pub device_requests: Vec<Passthrough>,
    /// Masked paths; `None` selects the defaults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masked_paths: Option<Vec<String>>,
    /// Read-only paths; `None` selects the defaults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readonly_paths: Option<Vec<String>>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Passthrough,
}

/// A log driver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogConfig {
    /// `json-file`, `local` or `none`; empty selects the first.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The driver's options.
    pub config: BTreeMap<String, String>,
}

/// A published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortBinding {
    /// The node's address; empty selects all.
    pub host_ip: String,
    /// A port or a range; empty selects any free port.
    pub host_port: String,
}

/// A restart policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestartPolicy {
    /// `no`, `on-failure`, `always` or `unless-stopped`; empty selects the first.
    pub name: String,
    /// The restarts after a failure; 0 is unlimited.
    pub maximum_retry_count: u32,
}

/// A resource limit of a container's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UlimitRequest {
    /// The name, such as `nofile`.
    pub name: String,
    /// The soft limit.
    pub soft: i64,
    /// The hard limit.
    pub hard: i64,
}

/// A device of the node in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeviceMapping {
    /// The path on the node.
    pub path_on_host: String,
    /// The path in the container; empty selects the same.
    pub path_in_container: String,
    /// A subset of `rwm`; empty selects all.
    pub cgroup_permissions: String,
}

/// A mount in the long syntax.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MountRequest {
    /// `bind`, `volume` or `tmpfs`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// A path on the node or a volume name.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Whether it is read-only.
    pub read_only: bool,
    /// Options of a bind mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_options: Option<BindOptions>,
    /// Options of a volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_options: Option<VolumeOptions>,
    /// Options of a tmpfs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tmpfs_options: Option<TmpfsOptions>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Passthrough,
}

/// Options of a bind mount.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindOptions {
    /// The mount propagation.
    pub propagation: String,
    /// Whether a missing source is created.
    pub create_mountpoint: bool,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Passthrough,
}

/// Options of a volume mount.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeOptions {
    /// Whether a new volume starts without the image's files.
    pub no_copy: bool,
    /// Labels of a new volume.
    pub labels: BTreeMap<String, String>,
    /// A directory in the volume. It is created if it is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// The driver of a new volume.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub driver_config: Option<VolumeDriver>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Passthrough,
}

/// A volume driver.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeDriver {
    /// Options of Docker's `local` driver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<BTreeMap<String, String>>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Passthrough,
}

/// Options of a tmpfs mount.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TmpfsOptions {
    /// The size in bytes; 0 is half of the node's memory.
    pub size_bytes: i64,
    /// Permission bits.
    pub mode: u32,
    /// Mount options, each `[name]` or `[name, value]`.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<Vec<String>>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Passthrough,
}

impl HostConfig {
    /// The limit of the writable layer in bytes; 0 is unlimited.
    pub fn storage_bytes(&self) -> Result<u64, InvalidConfig> {
        self.storage_opt.iter().try_fold(0, |_, (name, value)| {
            let bytes =
                bramble_units::parse_size(value).filter(|_| name.eq_ignore_ascii_case("size"));
            bytes.ok_or_else(|| {
                InvalidConfig(format!(
                    "invalid storage option `{name}={value}`: expected a size, such as `size=2g`"
                ))
            })
        })
    }

    /// The CPU weight, CPU set and soft memory limits.
    pub fn share(&self) -> Result<Share, InvalidConfig> {
        let (memory, reservation, swap) = (self.memory, self.memory_reservation, self.memory_swap);
        let error = if memory > 0 && reservation > memory {
            "Minimum memory limit can not be less than memory reservation limit, see usage"
        } else if memory == 0 && swap > 0 {
            "You should always set the Memory limit when using Memoryswap limit, see usage"
        } else if swap > 0 && swap < memory {
            "Minimum memoryswap limit should be larger than memory limit, see usage"
        } else {
            ""
        };
        if !error.is_empty() {
            return Err(InvalidConfig(error.to_owned()));
        }
        for (field, list) in [("cpus", &self.cpuset_cpus), ("mems", &self.cpuset_mems)] {
            if !list.split(',').all(is_range) && !list.is_empty() {
                return Err(InvalidConfig(format!("Invalid value {list} for cpuset {field}")));
            }
        }
        Ok(Share {
            cpu_weight: u64::try_from(self.cpu_shares).unwrap_or(0),
            cpus: self.cpuset_cpus.clone(),
            memory_nodes: self.cpuset_mems.clone(),
            memory_reservation_bytes: reservation,
            memory_and_swap_bytes: swap,
        })
    }

    /// The hard limits; 0 is unlimited.
    pub fn limits(&self) -> ResourceLimits {
        let positive = |number: i64| u64::try_from(number).unwrap_or(0);
        let (quota, period) = (positive(self.cpu_quota), positive(self.cpu_period));
        let period = if period == 0 { 100_000 } else { period };
        let nano_cpus = match positive(self.nano_cpus) {
            0 => quota.saturating_mul(1_000_000_000) / period,
            nano_cpus => nano_cpus,
        };
        ResourceLimits {
            limit_nano_cpus: nano_cpus,
            limit_memory_bytes: positive(self.memory),
            limit_pids: positive(self.pids_limit.unwrap_or(0)),
            ..ResourceLimits::default()
        }
    }

    /// Applies `docker update`. Unset fields keep their values.
    pub fn updated(&self, update: &Self) -> Self {
        let (mut host, limits) = (self.clone(), update.limits());
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        if limits.limit_nano_cpus != 0 {
            (host.nano_cpus, host.cpu_quota) = (signed(limits.limit_nano_cpus), 0);
        }
        if limits.limit_pids != 0 {
            host.pids_limit = Some(signed(limits.limit_pids));
        }
        for (value, update) in [
            (&mut host.memory, signed(limits.limit_memory_bytes)),
            (&mut host.cpu_shares, update.cpu_shares),
            (&mut host.memory_reservation, update.memory_reservation),
            (&mut host.memory_swap, update.memory_swap),
        ] {
            if update != 0 {
                *value = update;
            }
        }
        for (value, update) in [
            (&mut host.cpuset_cpus, &update.cpuset_cpus),
            (&mut host.cpuset_mems, &update.cpuset_mems),
        ] {
            if !update.is_empty() {
                value.clone_from(update);
            }
        }
        host
    }
}

/// Whether the text is a number or a range, such as `3` or `0-3`.
fn is_range(text: &str) -> bool {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| text.parse::<u16>().ok();
    number(first).zip(number(last)).is_some_and(|(first, last)| first <= last)
}
