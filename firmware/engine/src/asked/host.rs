//! What a container may have of its board.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// What a container may have of its board.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostConfig {
    /// `source:target[:options]` each.
    pub binds: Vec<String>,
    /// What is mounted, said at length.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<MountRequest>,
    /// Memory by its target, and its options.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    /// Containers whose volumes it has too.
    pub volumes_from: Vec<String>,
    /// What its log goes to.
    pub log_config: LogConfig,
    /// Its network: `bridge`, `host`, `none`, `container:…`, or a network's name.
    pub network_mode: String,
    /// Ports of the board, by those of the container.
    pub port_bindings: BTreeMap<String, Vec<PortBinding>>,
    /// Whether each port that it listens on gets one of the board.
    pub publish_all_ports: bool,
    /// When it runs again.
    pub restart_policy: RestartPolicy,
    /// Whether it is removed when it ends.
    pub auto_remove: bool,
    /// Height and width of its terminal.
    pub console_size: [u16; 2],
    /// Capabilities beyond the usual ones.
    pub cap_add: Vec<String>,
    /// Capabilities that it does not get.
    pub cap_drop: Vec<String>,
    /// Who knows names for it.
    pub dns: Vec<String>,
    /// Options of its resolver.
    pub dns_options: Vec<String>,
    /// Domains in which it looks for names.
    pub dns_search: Vec<String>,
    /// `name:address` each.
    pub extra_hosts: Vec<String>,
    /// Further groups.
    pub group_add: Vec<String>,
    /// Whose memory and messages it shares.
    pub ipc_mode: String,
    /// Whose processes it sees.
    pub pid_mode: String,
    /// Whose host name it has.
    #[serde(rename = "UTSMode")]
    pub uts_mode: String,
    /// `container:name` each: what it calls another container.
    pub links: Vec<String>,
    /// How willing the kernel is to kill it for memory.
    pub oom_score_adj: i32,
    /// Whether it may do what its board may.
    pub privileged: bool,
    /// Whether it cannot write its root.
    pub readonly_rootfs: bool,
    /// `seccomp=unconfined` and the like.
    pub security_opt: Vec<String>,
    /// Bytes of `/dev/shm`.
    pub shm_size: i64,
    /// `size`: how much it may write outside its volumes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub storage_opt: BTreeMap<String, String>,
    /// Kernel parameters of its own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Whether a tiny init is its first process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    /// Bytes of memory.
    pub memory: i64,
    /// Billionths of a core.
    pub nano_cpus: i64,
    /// The same in another way: so many microseconds …
    pub cpu_quota: i64,
    /// … of so many.
    pub cpu_period: i64,
    /// Processor time against others, who have 1024.
    pub cpu_shares: i64,
    /// The processors that it runs on: `0-2,4`.
    pub cpuset_cpus: String,
    /// The nodes of memory that it uses.
    pub cpuset_mems: String,
    /// Bytes of memory that others get last.
    pub memory_reservation: i64,
    /// Bytes of memory and swap together; -1 is without limit.
    pub memory_swap: i64,
    /// Processes and threads.
    pub pids_limit: Option<i64>,
    /// Limits of its processes.
    pub ulimits: Vec<UlimitRequest>,
    /// Devices of the board.
    pub devices: Vec<DeviceMapping>,
    /// Further rules on devices.
    pub device_cgroup_rules: Vec<String>,
    /// Devices by what they can do, such as graphics cards.
    pub device_requests: Vec<Value>,
    /// What it does not see of the kernel; `None` is what others do not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masked_paths: Option<Vec<String>>,
    /// What it does not write of the kernel; `None` is what others do not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readonly_paths: Option<Vec<String>>,
    /// What else was asked for.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// What a container's log goes to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogConfig {
    /// `json-file`, `local` or `none`; empty is the first.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Its options.
    pub config: BTreeMap<String, String>,
}

/// A port of the board.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortBinding {
    /// At which of its addresses; empty is all.
    pub host_ip: String,
    /// Which, or a range; empty is any that is free.
    pub host_port: String,
}

/// When a container runs again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestartPolicy {
    /// `no`, `on-failure`, `always` or `unless-stopped`; empty is the first.
    pub name: String,
    /// How many times after a failure; 0 is without limit.
    pub maximum_retry_count: u32,
}

/// A limit of a container's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UlimitRequest {
    /// `nofile`.
    pub name: String,
    /// What they have.
    pub soft: i64,
    /// What they may raise it to.
    pub hard: i64,
}

/// A device of the board in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeviceMapping {
    /// Where it is on the board.
    pub path_on_host: String,
    /// Where it is in the container; empty is the same.
    pub path_in_container: String,
    /// Some of `rwm`; empty is all.
    pub cgroup_permissions: String,
}

/// Something mounted into a container, said at length.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MountRequest {
    /// `bind`, `volume` or `tmpfs`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// A path of the board, or a volume's name.
    pub source: String,
    /// Where in the container.
    pub target: String,
    /// Whether it cannot be written.
    pub read_only: bool,
    /// Of a path of the board.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_options: Option<BindOptions>,
    /// Of a volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_options: Option<VolumeOptions>,
    /// Of memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tmpfs_options: Option<TmpfsOptions>,
    /// What else was asked for.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// How a path of the board is mounted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindOptions {
    /// Whether mounts made later are seen on the other side.
    pub propagation: String,
    /// Whether the path is made if it is not there.
    pub create_mountpoint: bool,
    /// What else was asked for.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// How a volume is made and mounted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeOptions {
    /// Whether the image's files at the target are left out of a new one.
    pub no_copy: bool,
    /// Its labels if it is made.
    pub labels: BTreeMap<String, String>,
    /// What else was asked for.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// How much memory, and for whom.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TmpfsOptions {
    /// Bytes at most; 0 is half of the board's.
    pub size_bytes: i64,
    /// Permission bits.
    pub mode: u32,
    /// What else was asked for.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}
