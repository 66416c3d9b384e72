//! `bramble service create`

use std::path::PathBuf;

use anyhow::Result;
use bramble_api_types::{
    container::DnsConfig,
    endpoint::EndpointSpec,
    service::{Global, Replicated, ReplicatedJob, ServiceCreated, ServiceMode, ServiceSpec},
    task_spec::TaskSpec,
};
use bramble_cluster::{SCHEDULE_LABEL, TIME_ZONE_LABEL};
use clap::{Args, ValueEnum};

use super::{WaitOptions, options::Options};
use crate::{
    api::{Client, Query},
    command::{
        output::{print, warn},
        registry::RegistryAuth,
        settings,
        values::{
            environment, environment_file, host, labels,
            mount::mount,
            network,
            port::ports,
            preference,
            secret_or_config::{config, secret},
            ulimit,
        },
    },
};

/// Create a service.
#[derive(Debug, Args)]
pub struct Create {
    /// Image to run
    image: String,
    /// Override the image's command
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
    /// Service name (default: generated)
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    auth: RegistryAuth,
    /// Service mode
    #[arg(long, value_enum, default_value_t = Mode::Replicated)]
    mode: Mode,
    /// Set a service label
    #[arg(short, long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Cron schedule for a job, such as "0 3 * * *", in the cluster's time zone or else this computer's
    #[arg(long, value_name = "SCHEDULE")]
    schedule: Option<String>,
    #[command(flatten)]
    lists: Lists,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    wait: WaitOptions,
}

/// The local POSIX time zone, from the last line of `/etc/localtime`.
fn time_zone() -> Option<String> {
    let file = std::fs::read("/etc/localtime").ok()?;
    let line = file.strip_suffix(b"\n")?.rsplit(|byte| *byte == b'\n').next()?;
    String::from_utf8(line.to_vec()).ok().filter(|zone| !zone.is_empty())
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Mode {
    /// Run a fixed number of tasks
    Replicated,
    /// Run one task on every node
    Global,
    /// Run a fixed number of tasks to completion
    ReplicatedJob,
    /// Run one task to completion on every node
    GlobalJob,
}

/// The repeatable options.
#[derive(Debug, Default, Args)]
struct Lists {
    /// Set a container label
    #[arg(long = "container-label", value_name = "KEY=VALUE")]
    container_labels: Vec<String>,
    /// Set an environment variable
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    environment: Vec<String>,
    /// Read environment variables from a file
    #[arg(long = "env-file", value_name = "FILE")]
    environment_files: Vec<PathBuf>,
    /// Add a supplementary group
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Mount: type=volume|bind|tmpfs,source=…,target=…,readonly
    #[arg(long = "mount", value_name = "MOUNT")]
    mounts: Vec<String>,
    /// Mount a secret: its name, or source=…,target=…,uid=…,gid=…,mode=0400
    #[arg(long = "secret", value_name = "SECRET")]
    secrets: Vec<String>,
    /// Mount a config: its name, or source=…,target=…,uid=…,gid=…,mode=0444
    #[arg(long = "config", value_name = "CONFIG")]
    configs: Vec<String>,
    /// Publish a port: published:target[/protocol], or published=…,target=…,mode=host
    #[arg(short, long = "publish", value_name = "PORT")]
    ports: Vec<String>,
    /// Attach to a network (`host` for the node's network)
    #[arg(long = "network", value_name = "NETWORK")]
    networks: Vec<String>,
    /// Placement constraint, such as node.labels.room==kitchen
    #[arg(long = "constraint", value_name = "CONSTRAINT")]
    constraints: Vec<String>,
    /// Placement preference, such as spread=node.labels.room
    #[arg(long = "placement-pref", value_name = "PREFERENCE")]
    preferences: Vec<String>,
    /// Add an /etc/hosts entry (name:address)
    #[arg(long = "host-add", alias = "add-host", value_name = "NAME:ADDRESS")]
    hosts: Vec<String>,
    /// DNS server
    #[arg(long = "dns", value_name = "ADDRESS")]
    dns: Vec<String>,
    /// DNS resolver option
    #[arg(long = "dns-option", value_name = "OPTION")]
    dns_options: Vec<String>,
    /// DNS search domain
    #[arg(long = "dns-search", value_name = "DOMAIN")]
    dns_search: Vec<String>,
    /// Kernel parameter (sysctl)
    #[arg(long = "sysctl", value_name = "KEY=VALUE")]
    sysctls: Vec<String>,
    /// Process resource limit, such as nofile=soft:hard
    #[arg(long = "ulimit", value_name = "LIMIT")]
    ulimits: Vec<String>,
    /// Add a capability
    #[arg(long = "cap-add", value_name = "CAPABILITY")]
    capabilities_added: Vec<String>,
    /// Drop a capability
    #[arg(long = "cap-drop", value_name = "CAPABILITY")]
    capabilities_dropped: Vec<String>,
}

impl Create {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let uses_local_zone =
            self.schedule.is_some() && settings::time_zone(client).await.is_none();
        let (wait, auth, mut spec) = (self.wait, self.auth, self.into_spec()?);
        if uses_local_zone && let Some(zone) = time_zone() {
            spec.labels.entry(TIME_ZONE_LABEL.to_owned()).or_insert(zone);
        }
        auth.store(client, &[&spec.task_template.container_spec.image]).await?;
        let created: ServiceCreated = client.post("/services/create", &Query::new(), &spec).await?;
        warn(&created.warnings);
        print(&format!("{}\n", created.id))?;
        wait.until_converged(client, &created.id).await
    }

    fn into_spec(self) -> Result<ServiceSpec> {
        let mut mode = ServiceMode::default();
        match self.mode {
            Mode::Replicated => mode.replicated = Some(Replicated::default()),
            Mode::Global => mode.global = Some(Global {}),
            Mode::ReplicatedJob => mode.replicated_job = Some(ReplicatedJob::default()),
            Mode::GlobalJob => mode.global_job = Some(Global {}),
        }
        let mut spec = ServiceSpec {
            name: self.name.unwrap_or_default(),
            labels: labels(&self.labels),
            mode,
            ..ServiceSpec::default()
        };
        if let Some(schedule) = self.schedule {
            spec.labels.insert(SCHEDULE_LABEL.to_owned(), schedule);
        }
        spec.task_template.container_spec.image = self.image;
        spec.task_template.container_spec.args = self.args;
        let mut published = Vec::new();
        for text in &self.lists.ports {
            published.extend(ports(text)?);
        }
        spec.endpoint_spec = Some(EndpointSpec { ports: published, ..EndpointSpec::default() });
        self.lists.apply(&mut spec.task_template)?;
        self.options.apply(&mut spec)?;
        Ok(spec)
    }
}

impl Lists {
    fn apply(self, task: &mut TaskSpec) -> Result<()> {
        let container = &mut task.container_spec;
        container.labels = labels(&self.container_labels);
        for file in &self.environment_files {
            container.env.extend(environment_file(file)?);
        }
        container.env.extend(environment(&self.environment));
        container.groups = self.groups;
        container.mounts = parse_all(&self.mounts, mount)?;
        container.secrets = parse_all(&self.secrets, secret)?;
        container.configs = parse_all(&self.configs, config)?;
        container.hosts = parse_all(&self.hosts, host)?;
        container.dns =
            DnsConfig { nameservers: self.dns, search: self.dns_search, options: self.dns_options };
        container.sysctls = labels(&self.sysctls);
        container.ulimits = parse_all(&self.ulimits, ulimit)?;
        container.capability_add = self.capabilities_added;
        container.capability_drop = self.capabilities_dropped;
        task.networks = parse_all(&self.networks, network)?;
        task.placement.constraints = self.constraints;
        task.placement.preferences = parse_all(&self.preferences, preference)?;
        Ok(())
    }
}

/// Parses every value, stopping at the first error.
pub(super) fn parse_all<T>(texts: &[String], read: impl Fn(&str) -> Result<T>) -> Result<Vec<T>> {
    texts.iter().map(|text| read(text)).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        create: Create,
    }

    fn spec(line: &[&str]) -> Result<ServiceSpec> {
        let arguments = std::iter::once("create").chain(line.iter().copied());
        Line::try_parse_from(arguments)?.create.into_spec()
    }

    /// The flags in Docker's documentation produce the same request as in the Docker CLI.
    #[test]
    fn flags_become_dockers_request() -> Result<()> {
        let spec = spec(&[
            "--name",
            "web",
            "--replicas",
            "3",
            "--limit-cpu",
            "0.5",
            "--limit-memory",
            "64m",
            "-p",
            "8080:80",
            "-e",
            "A=b",
            "--mount",
            "type=volume,source=v,target=/x,readonly",
            "--constraint",
            "node.role==manager",
            "--placement-pref",
            "spread=node.labels.z",
            "--health-cmd",
            "true",
            "--health-interval",
            "3s",
            "--update-parallelism",
            "2",
            "--update-monitor",
            "0s",
            "--restart-delay",
            "0",
            "--cap-add",
            "NET_ADMIN",
            "--entrypoint",
            "a 'b c'",
            "--network",
            "host",
            "--tty",
            "--read-only=false",
            "--ulimit",
            "nofile=10:20",
            "--stop-grace-period",
            "3s",
            "-l",
            "a=1",
            "whoami",
            "--flag",
            "x",
        ])?;
        let json = serde_json::to_value(&spec)?;
        let at = |pointer: &str| json.pointer(pointer).cloned().unwrap_or_default();
        assert_eq!(at("/Name"), "web");
        assert_eq!(at("/Labels/a"), "1");
        assert_eq!(at("/Mode/Replicated/Replicas"), 3);
        assert_eq!(at("/TaskTemplate/ContainerSpec/Image"), "whoami");
        assert_eq!(at("/TaskTemplate/ContainerSpec/Args"), serde_json::json!(["--flag", "x"]));
        assert_eq!(at("/TaskTemplate/ContainerSpec/Command"), serde_json::json!(["a", "b c"]));
        assert_eq!(at("/TaskTemplate/ContainerSpec/TTY"), true);
        assert_eq!(at("/TaskTemplate/ContainerSpec/Healthcheck/Interval"), 3_000_000_000_i64);
        assert_eq!(at("/TaskTemplate/ContainerSpec/StopGracePeriod"), 3_000_000_000_i64);
        assert_eq!(at("/TaskTemplate/Resources/Limits/NanoCPUs"), 500_000_000);
        assert_eq!(at("/TaskTemplate/Resources/Limits/MemoryBytes"), 67_108_864);
        assert_eq!(at("/TaskTemplate/RestartPolicy/Delay"), 0);
        assert_eq!(at("/TaskTemplate/Networks/0/Target"), "host");
        assert_eq!(at("/UpdateConfig/Parallelism"), 2);
        assert_eq!(at("/UpdateConfig/Monitor"), 0);
        assert_eq!(at("/EndpointSpec/Ports/0/PublishedPort"), 8080);
        spec.into_cluster(None)?;
        Ok(())
    }

    #[test]
    fn conflicting_options_are_refused() {
        assert!(spec(&["--mode", "global", "--replicas", "2", "whoami"]).is_err());
        assert!(spec(&["--no-healthcheck", "--health-cmd", "true", "whoami"]).is_err());
        assert!(spec(&["--log-opt", "a=b", "whoami"]).is_err());
        assert!(spec(&["-p", "0:80", "whoami"]).is_err());
    }
}
