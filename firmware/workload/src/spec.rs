//! The effective spec: what a container runs once templates and image defaults are applied.

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
    time::Duration,
};

use bramble_cluster::{
    ContainerId, ContainerSpec, Labels, LogDriver, Mount, MountKind, ResourceLimits,
};
use bramble_containers::Layout;
use bramble_images::ImageConfig;
use serde::{Deserialize, Serialize};

use crate::{
    config::{Config, non_empty},
    host_config::{HostConfig, InvalidConfig, LogConfig, UlimitRequest},
};

/// The file in a task's bundle.
const FILE: &str = "effective-spec.json";

/// A container's resolved configuration and mounts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct EffectiveSpec {
    /// The process and its metadata.
    pub config: Config,
    /// Limits, privileges and namespaces. Its mount fields are not used.
    pub host: HostConfig,
    /// All mounts. The supervisor names a volume that has no name, and removes it with the container.
    pub mounts: Vec<Mount>,
    /// [`Config::stop_grace_period`], which for a task can be a fraction of a second.
    pub stop_grace_period: Option<Duration>,
}

impl EffectiveSpec {
    /// Translates a cluster specification whose templates are expanded. Devices are left to the
    /// caller, which knows the node's hardware.
    pub fn new(spec: ContainerSpec, limits: &ResourceLimits, log: Option<LogDriver>) -> Self {
        let host = host_config(&spec, limits, log.unwrap_or_default());
        let config = Config {
            image: spec.image.name,
            hostname: spec.hostname,
            user: spec.user,
            tty: spec.has_terminal,
            open_stdin: spec.has_open_stdin,
            env: spec.environment,
            entrypoint: non_empty(spec.entrypoint),
            cmd: non_empty(spec.arguments),
            working_dir: spec.directory,
            labels: spec.labels,
            stop_signal: spec.stop_signal,
            healthcheck: spec.healthcheck.map(Into::into),
            ..Config::default()
        };
        Self { config, host, mounts: spec.mounts, stop_grace_period: spec.stop_grace_period }
    }

    /// Applies an image's defaults, and adds an anonymous volume for each of its unmounted volumes.
    pub fn with_image(mut self, image: ImageConfig) -> Result<Self, InvalidConfig> {
        self.config.merge(image.into());
        for volume in &self.config.volumes {
            let target = clean_target(volume)?;
            if !self.mounts.iter().any(|mount| Path::new(&mount.target) == Path::new(&target)) {
                let (name, labels, options) = (String::new(), Labels::new(), Labels::new());
                let kind = MountKind::Volume { name, labels, no_copy: false, options };
                self.mounts.push(Mount { kind, target, is_read_only: false });
            }
        }
        Ok(self)
    }

    /// Reads the spec of a task's container. The bundle is on tmpfs, so this does not block.
    pub fn load(layout: &Layout, id: ContainerId) -> Option<Self> {
        serde_json::from_slice(&fs::read(layout.bundle(id).join(FILE)).ok()?).ok()
    }

    /// Stores the spec in a created container's bundle, which outlives the daemon.
    pub fn save(&self, layout: &Layout, id: ContainerId) -> io::Result<()> {
        fs::write(layout.bundle(id).join(FILE), serde_json::to_vec(self)?)
    }
}

/// Normalizes a mount target lexically: `/data/` and `/data/x/..` are `/data`.
pub fn clean_target(target: &str) -> Result<String, InvalidConfig> {
    let path = Path::new(target);
    let mut clean = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(clean.pop()),
            part => clean.push(part),
        }
    }
    let text = clean.to_string_lossy().into_owned();
    if !path.is_absolute() || text == "/" {
        let reason =
            format!("invalid mount path: '{target}' mount path must be absolute, and not /");
        return Err(InvalidConfig(reason));
    }
    Ok(text)
}

fn host_config(spec: &ContainerSpec, limits: &ResourceLimits, log: LogDriver) -> HostConfig {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let mode = |is_shared| if is_shared { "host" } else { "" }.to_owned();
    let security = [
        spec.privileges.is_unconfined.then_some("seccomp=unconfined"),
        spec.privileges.has_no_new_privileges.then_some("no-new-privileges"),
    ];
    let host = |line: &String| {
        let (address, names) = line.trim().split_once(char::is_whitespace).unwrap_or((line, ""));
        format!("{}:{address}", names.trim())
    };
    let ulimits = spec.ulimits.iter().cloned();
    let size =
        (spec.storage_bytes > 0).then(|| ("size".to_owned(), spec.storage_bytes.to_string()));
    HostConfig {
        log_config: LogConfig { kind: log.name, config: log.options },
        cap_add: spec.capabilities_added.clone(),
        cap_drop: spec.capabilities_dropped.clone(),
        dns: spec.dns_servers.clone(),
        dns_options: spec.dns_options.clone(),
        dns_search: spec.dns_search.clone(),
        extra_hosts: spec.hosts.iter().map(host).collect(),
        group_add: spec.groups.clone(),
        ipc_mode: mode(spec.privileges.shares_memory),
        pid_mode: mode(spec.privileges.shares_processes),
        oom_score_adj: spec.oom_score_adjustment,
        privileged: spec.privileges.is_privileged,
        readonly_rootfs: spec.is_read_only,
        security_opt: security.into_iter().flatten().map(str::to_owned).collect(),
        shm_size: signed(spec.shared_memory_bytes),
        storage_opt: size.into_iter().collect(),
        sysctls: spec.sysctls.clone(),
        init: spec.has_init,
        memory: signed(limits.limit_memory_bytes),
        nano_cpus: signed(limits.limit_nano_cpus),
        pids_limit: (limits.limit_pids > 0).then(|| signed(limits.limit_pids)),
        ulimits: ulimits
            .map(|it| UlimitRequest { name: it.name, soft: it.soft, hard: it.hard })
            .collect(),
        ..HostConfig::default()
    }
}

#[cfg(test)]
mod tests;
