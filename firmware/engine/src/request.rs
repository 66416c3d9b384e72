//! What the keeper is asked to run for a container: Docker's words in those of the cluster's types.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_cluster::{
    ContainerSpec, Healthcheck, ImageReference, Labels, LogDriver, Mount, MountKind,
    ResourceLimits, Ulimit,
};
use bramble_containers::{
    ANONYMOUS_LABEL, ContainerRequest, Device, LEAST_MEMORY, NetworkMode, Owner, Privileges, Share,
    Sharing,
};

use crate::{
    asked::{Config, HostConfig},
    container::{Container, MountPoint, MountType},
    error::EngineError,
};

/// Where a run is, and with whom.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) rootfs: PathBuf,
    pub(crate) log: PathBuf,
    pub(crate) network: NetworkMode,
    pub(crate) sharing: Sharing,
    /// The address that `host-gateway` means.
    pub(crate) board: IpAddr,
    /// Variables that tell of other containers.
    pub(crate) linked: Vec<String>,
}

/// Writes what the keeper needs for the next run of a container.
pub(crate) fn write(container: &Container, place: Place) -> Result<ContainerRequest, EngineError> {
    let Container { config, host, .. } = container;
    Ok(ContainerRequest {
        id: container.state.run,
        owner: Owner::Board,
        spec: spec(container, place.board, place.linked)?,
        exposed_ports: config.exposed_ports.keys().cloned().collect::<BTreeSet<_>>(),
        resources: limits(host),
        share: share(host)?,
        log_driver: Some(LogDriver {
            name: host.log_config.kind.clone(),
            options: host.log_config.config.clone(),
        }),
        rootfs: place.rootfs,
        network: place.network,
        log: Some(place.log),
        privileges: privileges(host)?,
        sharing: place.sharing,
        files: Vec::new(),
    })
}

fn spec(
    container: &Container,
    board: IpAddr,
    mut environment: Vec<String>,
) -> Result<ContainerSpec, EngineError> {
    let Container { config, host, .. } = container;
    let hostname = match config.domainname.as_str() {
        "" => config.hostname.clone(),
        domain => format!("{}.{domain}", config.hostname),
    };
    // Its own come last, and count.
    environment.extend(config.env.iter().cloned());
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
        environment,
        directory: config.working_dir.clone(),
        user: config.user.clone(),
        groups: host.group_add.clone(),
        has_terminal: config.tty,
        has_open_stdin: config.open_stdin,
        is_read_only: host.readonly_rootfs,
        mounts: container.mounts.iter().map(mount).collect(),
        stop_signal: config.stop_signal.clone(),
        stop_grace_period: grace(config),
        healthcheck: healthcheck(config),
        hosts: hosts(host, board)?,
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

/// How much a container may write outside its volumes; 0 is no limit.
pub(crate) fn storage_bytes(host: &HostConfig) -> Result<u64, EngineError> {
    host.storage_opt.iter().try_fold(0, |_, (name, value)| {
        let bytes = bramble_units::parse_size(value).filter(|_| name.eq_ignore_ascii_case("size"));
        bytes.ok_or_else(|| {
            EngineError::invalid(format!(
                "invalid storage option `{name}={value}`: expected a size, such as `size=2g`"
            ))
        })
    })
}

/// What a container gets when others want it, too.
pub(crate) fn share(host: &HostConfig) -> Result<Share, EngineError> {
    let (memory, kept, swap) = (host.memory, host.memory_reservation, host.memory_swap);
    let wrong = if memory > 0 && kept > memory {
        "Minimum memory limit can not be less than memory reservation limit, see usage"
    } else if memory == 0 && swap > 0 {
        "You should always set the Memory limit when using Memoryswap limit, see usage"
    } else if swap > 0 && swap < memory {
        "Minimum memoryswap limit should be larger than memory limit, see usage"
    } else {
        ""
    };
    if !wrong.is_empty() {
        return Err(EngineError::invalid(wrong));
    }
    for (what, list) in [("cpus", &host.cpuset_cpus), ("mems", &host.cpuset_mems)] {
        if !list.split(',').all(is_range) && !list.is_empty() {
            return Err(EngineError::invalid(format!("Invalid value {list} for cpuset {what}")));
        }
    }
    Ok(Share {
        cpu_weight: u64::try_from(host.cpu_shares).unwrap_or(0),
        cpus: host.cpuset_cpus.clone(),
        memory_nodes: host.cpuset_mems.clone(),
        kept_memory_bytes: kept,
        memory_and_swap_bytes: swap,
    })
}

/// What a container may have of its board after an update. Nothing said leaves what there is.
pub(crate) fn updated(host: &HostConfig, asked: &HostConfig) -> HostConfig {
    let (mut host, limits) = (host.clone(), limits(asked));
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    if limits.limit_nano_cpus != 0 {
        (host.nano_cpus, host.cpu_quota) = (signed(limits.limit_nano_cpus), 0);
    }
    if limits.limit_pids != 0 {
        host.pids_limit = Some(signed(limits.limit_pids));
    }
    for (own, asked) in [
        (&mut host.memory, signed(limits.limit_memory_bytes)),
        (&mut host.cpu_shares, asked.cpu_shares),
        (&mut host.memory_reservation, asked.memory_reservation),
        (&mut host.memory_swap, asked.memory_swap),
    ] {
        if asked != 0 {
            *own = asked;
        }
    }
    for (own, asked) in
        [(&mut host.cpuset_cpus, &asked.cpuset_cpus), (&mut host.cpuset_mems, &asked.cpuset_mems)]
    {
        if !asked.is_empty() {
            own.clone_from(asked);
        }
    }
    host
}

/// `3`, or `0-3`.
fn is_range(text: &str) -> bool {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| text.parse::<u16>().ok();
    number(first).zip(number(last)).is_some_and(|(first, last)| first <= last)
}

/// Refuses what [`write`] would.
pub(crate) fn check(host: &HostConfig) -> Result<(), EngineError> {
    if (1..LEAST_MEMORY).contains(&limits(host).limit_memory_bytes) {
        return Err(EngineError::invalid("Minimum memory limit allowed is 6MB"));
    }
    share(host)?;
    hosts(host, IpAddr::from([0, 0, 0, 0])).and_then(|_| privileges(host)).map(drop)
}

/// How long the container has to end; `None` is the usual. A negative time has no end.
pub(crate) fn grace(config: &Config) -> Option<Duration> {
    config
        .stop_timeout
        .map(|seconds| u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs))
}

fn healthcheck(config: &Config) -> Option<Healthcheck> {
    let check = config.healthcheck.as_ref()?;
    let duration = |nanoseconds: i64| {
        u64::try_from(nanoseconds).ok().filter(|it| *it != 0).map(Duration::from_nanos)
    };
    Some(Healthcheck {
        test: check.test.clone(),
        interval: duration(check.interval),
        timeout: duration(check.timeout),
        retries: u32::try_from(check.retries).unwrap_or(0),
        start_period: duration(check.start_period),
        start_interval: duration(check.start_interval),
    })
}

fn mount(mount: &MountPoint) -> Mount {
    let kind = match mount.kind {
        MountType::Bind => {
            MountKind::Bind { source: mount.source.clone(), propagation: mount.propagation }
        }
        MountType::Volume => MountKind::Volume {
            name: mount.source.clone(),
            labels: labels(mount),
            is_not_filled: mount.is_not_filled,
            options: mount.options.clone(),
        },
        MountType::Tmpfs => {
            MountKind::Tmpfs { size_bytes: mount.size_bytes, mode: mount.permissions }
        }
    };
    Mount { kind, target: mount.target.clone(), is_read_only: mount.is_read_only }
}

pub(crate) fn labels(mount: &MountPoint) -> Labels {
    let mut labels = mount.labels.clone();
    if mount.is_anonymous {
        labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
    }
    labels
}

/// `name:address` as lines of `/etc/hosts`.
fn hosts(host: &HostConfig, board: IpAddr) -> Result<Vec<String>, EngineError> {
    let line = |text: &String| {
        let parts = text.split_once(['=', ':']);
        let (name, address) = parts
            .ok_or_else(|| EngineError::invalid(format!("bad format for add-host: \"{text}\"")))?;
        let address = address.trim_start_matches('[').trim_end_matches(']');
        Ok(match address {
            "host-gateway" => format!("{board} {name}"),
            address => format!("{address} {name}"),
        })
    };
    host.extra_hosts.iter().map(line).collect()
}

/// What a container may use at most. What was not asked for is 0.
pub(crate) fn limits(host: &HostConfig) -> ResourceLimits {
    let positive = |number: i64| u64::try_from(number).unwrap_or(0);
    let (quota, period) = (positive(host.cpu_quota), positive(host.cpu_period));
    let period = if period == 0 { 100_000 } else { period };
    let nano_cpus = match positive(host.nano_cpus) {
        0 => quota.saturating_mul(1_000_000_000) / period,
        nano_cpus => nano_cpus,
    };
    ResourceLimits {
        limit_nano_cpus: nano_cpus,
        limit_memory_bytes: positive(host.memory),
        limit_pids: positive(host.pids_limit.unwrap_or(0)),
        ..ResourceLimits::default()
    }
}

fn privileges(host: &HostConfig) -> Result<Privileges, EngineError> {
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
            // There are no such labels here.
            ("seccomp", "builtin") | ("apparmor" | "label" | "disable", _) => {}
            ("seccomp", _) => {
                let reason = "a seccomp profile of one's own is not supported: \
                              `seccomp=unconfined` does without any";
                return Err(EngineError::invalid(reason));
            }
            _ => return Err(EngineError::invalid(format!("invalid --security-opt: \"{option}\""))),
        }
    }
    privileges.devices = host.devices.iter().map(device).collect();
    Ok(privileges)
}

fn device(device: &crate::asked::DeviceMapping) -> Device {
    let or = |text: &str, default: &str| if text.is_empty() { default } else { text }.to_owned();
    let source = Path::new(&device.path_on_host).to_owned();
    let target = or(&device.path_in_container, &device.path_on_host).into();
    Device { source, target, access: or(&device.cgroup_permissions, "rwm") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn swap_can_be_updated_alone_where_memory_is_limited_already() {
        let limited = HostConfig { memory: 100 << 20, ..HostConfig::default() };
        let asked = |memory_swap| HostConfig { memory_swap, ..HostConfig::default() };
        let host = updated(&limited, &asked(200 << 20));
        assert_eq!((host.memory, host.memory_swap), (100 << 20, 200 << 20));
        assert!(share(&host).is_ok());
        assert!(share(&updated(&limited, &asked(50 << 20))).is_err(), "it would not start again");
    }

    fn host(value: serde_json::Value) -> HostConfig {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn processor_time_may_be_said_in_two_ways() {
        let limit = |value| limits(&host(value)).limit_nano_cpus;
        assert_eq!(limit(json!({ "NanoCpus": 1_500_000_000 })), 1_500_000_000);
        assert_eq!(limit(json!({ "CpuQuota": 50_000 })), 500_000_000);
        assert_eq!(limit(json!({ "CpuQuota": 10_000, "CpuPeriod": 20_000 })), 500_000_000);
        assert_eq!(limit(json!({ "CpuQuota": -1 })), 0);
    }

    #[test]
    fn less_memory_than_a_container_needs_is_refused_when_it_is_asked_for() {
        assert!(check(&host(json!({ "Memory": 4 << 20 }))).is_err());
        for memory in [0, 6 << 20] {
            assert!(check(&host(json!({ "Memory": memory }))).is_ok(), "{memory}");
        }
    }

    #[test]
    fn further_hosts_are_lines_the_board_among_them() {
        let asked = host(json!({ "ExtraHosts": ["db:10.0.0.1", "six=[::1]", "me:host-gateway"] }));
        let lines = hosts(&asked, [1, 2, 3, 4].into()).unwrap();
        assert_eq!(lines, ["10.0.0.1 db", "::1 six", "1.2.3.4 me"]);
        assert!(hosts(&host(json!({ "ExtraHosts": ["db"] })), [1, 2, 3, 4].into()).is_err());
    }

    #[test]
    fn security_options_are_known_or_refused() {
        let of = |option: &str| privileges(&host(json!({ "SecurityOpt": [option] })));
        assert!(of("seccomp=unconfined").unwrap().is_unconfined);
        assert!(!of("seccomp=builtin").unwrap().has_no_new_privileges);
        assert!(of("no-new-privileges").unwrap().has_no_new_privileges);
        assert!(!of("no-new-privileges:false").unwrap().has_no_new_privileges);
        for option in ["seccomp={}", "magic=on"] {
            assert!(of(option).is_err(), "{option}");
        }
    }

    #[test]
    fn a_share_that_cannot_be_is_refused_in_dockers_words() {
        let of = |value| share(&host(value));
        let asked = json!({
            "CpuShares": 512, "CpusetCpus": "0-1,3", "Memory": 100, "MemoryReservation": 50,
            "MemorySwap": -1,
        });
        let share = of(asked).unwrap();
        assert_eq!(
            (share.cpu_weight, &*share.cpus, share.memory_and_swap_bytes),
            (512, "0-1,3", -1)
        );
        for wrong in [
            json!({ "Memory": 10, "MemoryReservation": 50 }),
            json!({ "MemorySwap": 50 }),
            json!({ "Memory": 60, "MemorySwap": 50 }),
            json!({ "CpusetCpus": "2-1" }),
            json!({ "CpusetMems": "a" }),
        ] {
            assert!(of(wrong.clone()).is_err(), "{wrong}");
        }
    }
}
