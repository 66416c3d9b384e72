//! The model's keys and their types.

/// The type of a value, and when it is omitted to match Docker's output.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// A string, omitted if empty. Numbers are converted.
    Text,
    /// A boolean; left out if it is false.
    Flag,
    /// An optional boolean.
    OptionalFlag,
    /// A boolean that defaults to true; omitted if true.
    OptOut,
    /// A number; left out if it is 0.
    Number,
    /// An optional number.
    OptionalNumber,
    /// A size (`50M`), serialized as a decimal string.
    Bytes,
    /// A duration (`1m30s`), omitted if zero.
    Time,
    /// An optional duration.
    OptionalTime,
    /// Permission bits, written in octal.
    Mode,
    /// A command line, as a list or a string. Always present, `null` if unset.
    Command,
    /// A health check test, as a list or a shell command.
    Test,
    /// A list of strings.
    Texts,
    /// A mapping in which every key has a value.
    Mapping,
    /// A mapping in which values are optional.
    Variables,
    /// Hosts and their addresses.
    Hosts,
    /// A soft and a hard limit, or one for both.
    Limits,
    /// Any value, passed through unchanged.
    Any,
    /// An optional object.
    Object(Fields),
    /// An object that is present even if unset.
    Always(Fields),
    /// Objects by name.
    Objects(Fields),
    /// A list of objects.
    List(Fields),
}

/// The fields of an object.
pub(crate) type Fields = &'static [(&'static str, Kind)];

pub(crate) const MODEL: Fields = &[
    ("name", Kind::Text),
    ("services", Kind::Objects(SERVICE)),
    ("networks", Kind::Objects(NETWORK)),
    ("volumes", Kind::Objects(VOLUME)),
    ("secrets", Kind::Objects(FILE)),
    ("configs", Kind::Objects(FILE)),
    ("jobs", Kind::Any),
    ("models", Kind::Any),
];

const SERVICE: Fields = &[
    ("annotations", Kind::Mapping),
    ("attach", Kind::OptionalFlag),
    ("blkio_config", Kind::Any),
    ("build", Kind::Object(BUILD)),
    ("cap_add", Kind::Texts),
    ("cap_drop", Kind::Texts),
    ("cgroup", Kind::Text),
    ("cgroup_parent", Kind::Text),
    ("command", Kind::Command),
    ("configs", Kind::List(MOUNTED_FILE)),
    ("container_name", Kind::Text),
    ("cpu_count", Kind::Number),
    ("cpu_percent", Kind::Number),
    ("cpu_period", Kind::Number),
    ("cpu_quota", Kind::Number),
    ("cpu_rt_period", Kind::Number),
    ("cpu_rt_runtime", Kind::Number),
    ("cpu_shares", Kind::Number),
    ("cpus", Kind::Number),
    ("cpuset", Kind::Text),
    ("credential_spec", Kind::Any),
    ("depends_on", Kind::Objects(DEPENDENCY)),
    ("deploy", Kind::Object(DEPLOY)),
    ("develop", Kind::Any),
    ("device_cgroup_rules", Kind::Texts),
    ("devices", Kind::List(DEVICE)),
    ("dns", Kind::Texts),
    ("dns_opt", Kind::Texts),
    ("dns_search", Kind::Texts),
    ("domainname", Kind::Text),
    ("entrypoint", Kind::Command),
    ("environment", Kind::Variables),
    ("expose", Kind::Texts),
    ("external_links", Kind::Texts),
    ("extra_hosts", Kind::Hosts),
    ("gpus", Kind::Any),
    ("group_add", Kind::Texts),
    ("healthcheck", Kind::Object(HEALTH)),
    ("hostname", Kind::Text),
    ("image", Kind::Text),
    ("init", Kind::OptionalFlag),
    ("ipc", Kind::Text),
    ("isolation", Kind::Text),
    ("labels", Kind::Mapping),
    ("links", Kind::Texts),
    ("logging", Kind::Object(&[("driver", Kind::Text), ("options", Kind::Mapping)])),
    ("mac_address", Kind::Text),
    ("mem_limit", Kind::Bytes),
    ("mem_reservation", Kind::Bytes),
    ("mem_swappiness", Kind::Bytes),
    ("memswap_limit", Kind::Bytes),
    ("models", Kind::Any),
    ("network_mode", Kind::Text),
    ("networks", Kind::Objects(ATTACHMENT)),
    ("oom_kill_disable", Kind::Flag),
    ("oom_score_adj", Kind::Number),
    ("pid", Kind::Text),
    ("pids_limit", Kind::Number),
    ("platform", Kind::Text),
    ("ports", Kind::List(PORT)),
    ("post_start", Kind::Any),
    ("pre_start", Kind::Any),
    ("pre_stop", Kind::Any),
    ("privileged", Kind::Flag),
    ("profiles", Kind::Texts),
    ("provider", Kind::Any),
    ("pull_policy", Kind::Text),
    ("pull_refresh_after", Kind::Text),
    ("read_only", Kind::Flag),
    ("restart", Kind::Text),
    ("runtime", Kind::Text),
    ("scale", Kind::OptionalNumber),
    ("secrets", Kind::List(MOUNTED_FILE)),
    ("security_opt", Kind::Texts),
    ("shm_size", Kind::Bytes),
    ("stdin_open", Kind::Flag),
    ("stop_grace_period", Kind::OptionalTime),
    ("stop_signal", Kind::Text),
    ("storage_opt", Kind::Mapping),
    ("sysctls", Kind::Mapping),
    ("tmpfs", Kind::Texts),
    ("tty", Kind::Flag),
    ("ulimits", Kind::Limits),
    ("use_api_socket", Kind::Flag),
    ("user", Kind::Text),
    ("userns_mode", Kind::Text),
    ("uts", Kind::Text),
    ("volumes", Kind::List(MOUNT)),
    ("volumes_from", Kind::Texts),
    ("working_dir", Kind::Text),
];

const BUILD: Fields = &[
    ("additional_contexts", Kind::Mapping),
    ("args", Kind::Variables),
    ("cache_from", Kind::Texts),
    ("cache_to", Kind::Texts),
    ("context", Kind::Text),
    ("dockerfile", Kind::Text),
    ("dockerfile_inline", Kind::Text),
    ("entitlements", Kind::Texts),
    ("isolation", Kind::Text),
    ("extra_hosts", Kind::Hosts),
    ("labels", Kind::Mapping),
    ("network", Kind::Text),
    ("no_cache", Kind::Flag),
    ("no_cache_filter", Kind::Texts),
    ("platforms", Kind::Texts),
    ("privileged", Kind::Flag),
    ("provenance", Kind::Text),
    ("pull", Kind::Flag),
    ("sbom", Kind::Text),
    ("secrets", Kind::Any),
    ("shm_size", Kind::Bytes),
    ("ssh", Kind::Any),
    ("tags", Kind::Texts),
    ("target", Kind::Text),
    ("ulimits", Kind::Limits),
];

const DEPENDENCY: Fields =
    &[("condition", Kind::Text), ("restart", Kind::Flag), ("required", Kind::OptionalFlag)];

const DEPLOY: Fields = &[
    ("endpoint_mode", Kind::Text),
    ("labels", Kind::Mapping),
    ("mode", Kind::Text),
    (
        "placement",
        Kind::Always(&[
            ("constraints", Kind::Texts),
            ("max_replicas_per_node", Kind::Number),
            ("preferences", Kind::List(&[("spread", Kind::Text)])),
        ]),
    ),
    ("replicas", Kind::OptionalNumber),
    (
        "resources",
        Kind::Always(&[
            ("limits", Kind::Object(RESOURCES)),
            ("reservations", Kind::Object(RESOURCES)),
        ]),
    ),
    (
        "restart_policy",
        Kind::Object(&[
            ("condition", Kind::Text),
            ("delay", Kind::OptionalTime),
            ("max_attempts", Kind::OptionalNumber),
            ("window", Kind::OptionalTime),
        ]),
    ),
    ("rollback_config", Kind::Object(UPDATE)),
    ("update_config", Kind::Object(UPDATE)),
];

const RESOURCES: Fields = &[
    ("cpus", Kind::Number),
    ("devices", Kind::Any),
    ("generic_resources", Kind::Any),
    ("memory", Kind::Bytes),
    ("pids", Kind::Number),
];

const UPDATE: Fields = &[
    ("delay", Kind::Time),
    ("failure_action", Kind::Text),
    ("max_failure_ratio", Kind::Number),
    ("monitor", Kind::Time),
    ("order", Kind::Text),
    ("parallelism", Kind::OptionalNumber),
];

const DEVICE: Fields =
    &[("permissions", Kind::Text), ("source", Kind::Text), ("target", Kind::Text)];

const HEALTH: Fields = &[
    ("disable", Kind::Flag),
    ("interval", Kind::OptionalTime),
    ("retries", Kind::OptionalNumber),
    ("start_interval", Kind::OptionalTime),
    ("start_period", Kind::OptionalTime),
    ("test", Kind::Test),
    ("timeout", Kind::OptionalTime),
];

const ATTACHMENT: Fields = &[
    ("aliases", Kind::Texts),
    ("driver_opts", Kind::Mapping),
    ("gw_priority", Kind::Number),
    ("interface_name", Kind::Text),
    ("ipv4_address", Kind::Text),
    ("ipv6_address", Kind::Text),
    ("link_local_ips", Kind::Texts),
    ("mac_address", Kind::Text),
    ("priority", Kind::Number),
];

const PORT: Fields = &[
    ("app_protocol", Kind::Text),
    ("host_ip", Kind::Text),
    ("mode", Kind::Text),
    ("name", Kind::Text),
    ("protocol", Kind::Text),
    ("published", Kind::Text),
    ("target", Kind::Number),
];

const MOUNT: Fields = &[
    (
        "bind",
        Kind::Object(&[
            ("create_host_path", Kind::OptOut),
            ("propagation", Kind::Text),
            ("recursive", Kind::Text),
            ("selinux", Kind::Text),
        ]),
    ),
    ("consistency", Kind::Text),
    ("image", Kind::Object(&[("subpath", Kind::Text)])),
    ("read_only", Kind::Flag),
    ("source", Kind::Text),
    ("target", Kind::Text),
    ("tmpfs", Kind::Object(&[("mode", Kind::Number), ("size", Kind::Bytes)])),
    ("type", Kind::Text),
    (
        "volume",
        Kind::Object(&[("labels", Kind::Mapping), ("nocopy", Kind::Flag), ("subpath", Kind::Text)]),
    ),
];

const MOUNTED_FILE: Fields = &[
    ("gid", Kind::Text),
    ("mode", Kind::Mode),
    ("source", Kind::Text),
    ("target", Kind::Text),
    ("uid", Kind::Text),
];

const NETWORK: Fields = &[
    ("attachable", Kind::Flag),
    ("driver", Kind::Text),
    ("driver_opts", Kind::Mapping),
    ("enable_ipv4", Kind::OptionalFlag),
    ("enable_ipv6", Kind::OptionalFlag),
    ("external", Kind::Flag),
    ("internal", Kind::Flag),
    (
        "ipam",
        Kind::Always(&[
            (
                "config",
                Kind::List(&[
                    ("aux_addresses", Kind::Mapping),
                    ("gateway", Kind::Text),
                    ("ip_range", Kind::Text),
                    ("subnet", Kind::Text),
                ]),
            ),
            ("driver", Kind::Text),
            ("options", Kind::Mapping),
        ]),
    ),
    ("labels", Kind::Mapping),
    ("name", Kind::Text),
];

const VOLUME: Fields = &[
    ("driver", Kind::Text),
    ("driver_opts", Kind::Mapping),
    ("external", Kind::Flag),
    ("labels", Kind::Mapping),
    ("name", Kind::Text),
];

const FILE: Fields = &[
    ("content", Kind::Text),
    ("driver", Kind::Text),
    ("driver_opts", Kind::Mapping),
    ("environment", Kind::Text),
    ("external", Kind::Flag),
    ("file", Kind::Text),
    ("labels", Kind::Mapping),
    ("name", Kind::Text),
    ("template_driver", Kind::Text),
];
