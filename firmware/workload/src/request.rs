//! The supervisor's request for one start of a container.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
};

use bramble_cluster::{
    ContainerId, ContainerNetwork, ContainerSpec, ImageReference, LogDriver, TaskId, TaskSpec,
    Ulimit, chain,
};
use bramble_containers::{
    ContainerFile, ContainerRequest, Device, MIN_MEMORY, Namespace, NetworkMode, OwnNetwork, Owner,
    Privileges, Sharing, check_request,
    logs::{Destination, LogSource},
};

use crate::{
    host_config::{DeviceMapping, HostConfig, InvalidConfig},
    spec::EffectiveSpec,
};

/// Everything that one start of a container needs.
#[derive(Debug)]
pub struct Workload {
    /// The supervisor's ID for it.
    pub id: ContainerId,
    /// The component that restarts and removes it.
    pub owner: Owner,
    /// The effective spec.
    pub spec: EffectiveSpec,
    /// The mounted root file system.
    pub rootfs: PathBuf,
    /// The network namespace.
    pub network: NetworkMode,
    /// The address that `host-gateway` stands for.
    pub gateway: IpAddr,
    /// The PID of each container that a `container:NAME` namespace mode names.
    pub peers: BTreeMap<String, u32>,
    /// A log that continues across starts; `None` keeps the log in the bundle.
    pub log: Option<PathBuf>,
    /// The values for the log option `tag`.
    pub log_source: LogSource,
    /// Secrets and configs.
    pub files: Vec<ContainerFile>,
}

impl Workload {
    /// A workload without peers, files or a continued log.
    pub fn new(
        id: ContainerId,
        owner: Owner,
        spec: EffectiveSpec,
        rootfs: PathBuf,
        network: NetworkMode,
    ) -> Self {
        let (gateway, peers) = (Ipv4Addr::LOCALHOST.into(), BTreeMap::new());
        Self {
            id,
            owner,
            spec,
            rootfs,
            network,
            gateway,
            peers,
            log: None,
            log_source: LogSource::default(),
            files: Vec::new(),
        }
    }

    pub(crate) fn request(&self) -> Result<ContainerRequest, InvalidConfig> {
        let EffectiveSpec { config, host, .. } = &self.spec;
        Ok(ContainerRequest {
            id: self.id,
            owner: self.owner,
            spec: self.container()?,
            exposed_ports: config.exposed_ports.clone(),
            resources: host.limits(),
            share: host.share()?,
            log_driver: Some(LogDriver {
                name: host.log_config.kind.clone(),
                options: host.log_config.config.clone(),
            }),
            rootfs: self.rootfs.clone(),
            network: self.network.clone(),
            log: self.log.clone(),
            privileges: privileges(host)?,
            sharing: Sharing {
                processes: self.namespace(&host.pid_mode)?,
                ipc: self.namespace(&host.ipc_mode)?,
                hostname: self.namespace(&host.uts_mode)?,
            },
            files: self.files.clone(),
        })
    }

    fn namespace(&self, mode: &str) -> Result<Namespace, InvalidConfig> {
        match (mode, mode.strip_prefix("container:").and_then(|name| self.peers.get(name))) {
            (_, Some(pid)) => Ok(Namespace::Of(*pid)),
            ("host", _) => Ok(Namespace::Host),
            ("" | "private" | "shareable" | "none", _) => Ok(Namespace::Own),
            _ => Err(InvalidConfig(format!("invalid mode: {mode}"))),
        }
    }

    fn container(&self) -> Result<ContainerSpec, InvalidConfig> {
        let EffectiveSpec { config, host, mounts, stop_grace_period } = &self.spec;
        let hostname = match config.domainname.as_str() {
            "" => config.hostname.clone(),
            domain => format!("{}.{domain}", config.hostname),
        };
        let ulimits = host.ulimits.iter().map(|limit| Ulimit {
            name: limit.name.clone(),
            soft: limit.soft,
            hard: limit.hard,
        });
        Ok(ContainerSpec {
            image: ImageReference { name: config.image.clone(), ..ImageReference::default() },
            labels: config.labels.clone(),
            entrypoint: config.entrypoint.clone().unwrap_or_default(),
            arguments: config.cmd.clone().unwrap_or_default(),
            hostname,
            environment: config.env.clone(),
            directory: config.working_dir.clone(),
            user: config.user.clone(),
            groups: host.group_add.clone(),
            has_terminal: config.tty,
            has_open_stdin: config.open_stdin,
            is_read_only: host.readonly_rootfs,
            mounts: mounts.clone(),
            stop_signal: config.stop_signal.clone(),
            stop_grace_period: *stop_grace_period,
            healthcheck: config.healthcheck.clone().map(Into::into),
            hosts: hosts(host, self.gateway)?,
            dns_servers: host.dns.clone(),
            dns_search: host.dns_search.clone(),
            dns_options: host.dns_options.clone(),
            has_init: host.init,
            sysctls: host.sysctls.clone(),
            capabilities_added: host.cap_add.clone(),
            capabilities_dropped: host.cap_drop.clone(),
            ulimits: ulimits.collect(),
            oom_score_adjustment: host.oom_score_adj,
            shared_memory_bytes: u64::try_from(host.shm_size).unwrap_or(0),
            ..ContainerSpec::default()
        })
    }
}

/// Finds the errors for which every node would reject a task. `container` has its host name expanded.
pub fn check_task(container: ContainerSpec, task: &TaskSpec) -> Result<(), String> {
    let spec = EffectiveSpec::new(container, &task.resources, task.log_driver.clone());
    let network = match task.network() {
        ContainerNetwork::Host => NetworkMode::Host,
        _ => NetworkMode::Own(OwnNetwork::default()),
    };
    let id = TaskId::default();
    let workload = Workload::new(id.into(), Owner::Task(id), spec, PathBuf::new(), network);
    check_request(workload.request().map_err(|error| chain(&error))?)
        .map_err(|error| chain(&error))?;
    workload.spec.host.validate_logging().map_err(|error| chain(&error))
}

impl HostConfig {
    /// Checks the log driver's options.
    pub fn validate_logging(&self) -> Result<(), InvalidConfig> {
        self.log_destination(&LogSource::default()).map(drop)
    }

    pub(crate) fn log_destination(
        &self,
        source: &LogSource,
    ) -> Result<Option<Destination>, InvalidConfig> {
        Destination::parse(&self.log_config.kind, &self.log_config.config, source)
            .map_err(InvalidConfig)
    }

    /// Rejects at creation what would otherwise fail at the start.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        if (1..MIN_MEMORY).contains(&self.limits().limit_memory_bytes) {
            return Err(InvalidConfig("Minimum memory limit allowed is 6MB".to_owned()));
        }
        self.share()?;
        hosts(self, Ipv4Addr::LOCALHOST.into()).and_then(|_| privileges(self)).map(drop)
    }
}

/// Converts `name:address` entries to `/etc/hosts` lines.
fn hosts(host: &HostConfig, gateway: IpAddr) -> Result<Vec<String>, InvalidConfig> {
    let line = |text: &String| {
        let parts = text.split_once(['=', ':']);
        let (name, address) =
            parts.ok_or_else(|| InvalidConfig(format!("bad format for add-host: \"{text}\"")))?;
        let address = address.trim_start_matches('[').trim_end_matches(']');
        Ok(match address {
            "host-gateway" => format!("{gateway} {name}"),
            address => format!("{address} {name}"),
        })
    };
    host.extra_hosts.iter().map(line).collect()
}

fn privileges(host: &HostConfig) -> Result<Privileges, InvalidConfig> {
    let mut privileges = Privileges {
        is_privileged: host.privileged,
        device_rules: host.device_cgroup_rules.clone(),
        masked_paths: host.masked_paths.clone(),
        read_only_paths: host.readonly_paths.clone(),
        ..Privileges::default()
    };
    if host.privileged {
        (privileges.masked_paths, privileges.read_only_paths) =
            (Some(Vec::new()), Some(Vec::new()));
    }
    for option in &host.security_opt {
        let (name, value) = option.split_once(['=', ':']).unwrap_or((option, ""));
        match (name, value) {
            ("seccomp", "unconfined") => privileges.is_unconfined = true,
            ("no-new-privileges", "" | "true") => privileges.has_no_new_privileges = true,
            ("no-new-privileges", "false") => privileges.has_no_new_privileges = false,
            // Bramble has no AppArmor or SELinux support.
            ("seccomp", "builtin") | ("apparmor" | "label" | "disable", _) => {}
            ("seccomp", _) => {
                let reason = "custom seccomp profiles are not supported: use the default or \
                              `seccomp=unconfined`";
                return Err(InvalidConfig(reason.to_owned()));
            }
            _ => return Err(InvalidConfig(format!("invalid --security-opt: \"{option}\""))),
        }
    }
    privileges.devices = host.devices.iter().map(device).collect();
    Ok(privileges)
}

fn device(device: &DeviceMapping) -> Device {
    let or = |text: &str, default: &str| if text.is_empty() { default } else { text }.to_owned();
    let source = Path::new(&device.path_on_host).to_owned();
    let target = or(&device.path_in_container, &device.path_on_host).into();
    Device { source, target, access: or(&device.cgroup_permissions, "rwm") }
}

#[cfg(test)]
mod tests;
