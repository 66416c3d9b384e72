//! Single-valued options shared by `service create` and `service update`.

use anyhow::{Result, bail};
use bramble_api_types::{
    Driver,
    container::{ContainerSpec, Healthcheck},
    endpoint::EndpointSpec,
    service::{ServiceSpec, UpdateConfig},
    task_spec::{RestartPolicy, TaskSpec},
};
use clap::{Args, ValueEnum};

use crate::command::values::{bytes, cpus, duration, labels, split_arguments};

/// The single-valued options of a service.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct Options {
    #[command(flatten, next_help_heading = "Container")]
    container: ContainerOptions,
    #[command(flatten, next_help_heading = "Health")]
    health: HealthOptions,
    #[command(flatten, next_help_heading = "Resources")]
    resources: ResourceOptions,
    #[command(flatten, next_help_heading = "Restart")]
    restart: RestartOptions,
    #[command(flatten, next_help_heading = "Update")]
    update: UpdateOptions,
    #[command(flatten, next_help_heading = "Rollback")]
    rollback: RollbackOptions,
    #[command(flatten, next_help_heading = "Placement and networking")]
    placement: PlacementOptions,
}

#[derive(Debug, Clone, Default, Args)]
struct ContainerOptions {
    /// Override the image's entrypoint
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Container hostname
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// User, or user:group, in the container
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// Working directory in the container
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
    /// Signal to stop the container
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Time to wait before killing the container (default 10s)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    stop_grace_period: Option<i64>,
    /// Allocate a pseudo-TTY
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    tty: Option<bool>,
    /// Mount the root file system read-only
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    read_only: Option<bool>,
    /// Run an init process as PID 1
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    init: Option<bool>,
    /// OOM score adjustment (-1000 to 1000)
    #[arg(long, value_name = "SCORE", allow_hyphen_values = true)]
    oom_score_adj: Option<i64>,
    /// Size of /dev/shm (default 64m)
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    shm_size: Option<i64>,
    /// Size limit for each container's writable layer, such as 2g
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    storage_size: Option<i64>,
    /// Logging driver
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Logging driver option
    #[arg(long = "log-opt", value_name = "KEY=VALUE")]
    log_options: Vec<String>,
}

#[derive(Debug, Clone, Default, Args)]
struct HealthOptions {
    /// Health check command
    #[arg(long, value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Time between health checks (default 30s)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    health_interval: Option<i64>,
    /// Timeout for one health check (default 30s)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    health_timeout: Option<i64>,
    /// Consecutive failures before a container is unhealthy (default 3)
    #[arg(long, value_name = "COUNT")]
    health_retries: Option<u32>,
    /// Time after startup during which failed checks are ignored
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    health_start_period: Option<i64>,
    /// Time between health checks during the start period
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    health_start_interval: Option<i64>,
    /// Disable the image's health check
    #[arg(long)]
    no_healthcheck: bool,
}

#[derive(Debug, Clone, Default, Args)]
struct ResourceOptions {
    /// CPU limit in cores, such as 0.5
    #[arg(long, value_name = "CORES", value_parser = cpus)]
    limit_cpu: Option<i64>,
    /// Memory limit, such as 64m
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    limit_memory: Option<i64>,
    /// Maximum number of processes
    #[arg(long, value_name = "COUNT")]
    limit_pids: Option<i64>,
    /// CPU reservation in cores
    #[arg(long, value_name = "CORES", value_parser = cpus)]
    reserve_cpu: Option<i64>,
    /// Memory reservation, such as 64m
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    reserve_memory: Option<i64>,
}

#[derive(Debug, Clone, Default, Args)]
struct RestartOptions {
    /// Condition for restarting a task
    #[arg(long, value_name = "CONDITION")]
    restart_condition: Option<Condition>,
    /// Delay between restart attempts (default 0.1s, with backoff)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    restart_delay: Option<i64>,
    /// Maximum number of restart attempts (default unlimited)
    #[arg(long, value_name = "COUNT")]
    restart_max_attempts: Option<u64>,
    /// Time window for counting restart attempts
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    restart_window: Option<i64>,
}

#[derive(Debug, Clone, Default, Args)]
struct UpdateOptions {
    /// Number of tasks to update at once, 0 for all (default 1)
    #[arg(long, value_name = "COUNT")]
    update_parallelism: Option<u64>,
    /// Delay between batches (default 0s)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    update_delay: Option<i64>,
    /// Action on update failure (default pause)
    #[arg(long, value_name = "ACTION")]
    update_failure_action: Option<UpdateFailure>,
    /// Time to monitor each new task for failure (default 5s)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    update_monitor: Option<i64>,
    /// Fraction of tasks that may fail (default 0)
    #[arg(long, value_name = "RATIO")]
    update_max_failure_ratio: Option<f64>,
    /// Update order (default stop-first)
    #[arg(long, value_name = "ORDER")]
    update_order: Option<Order>,
}

#[derive(Debug, Clone, Default, Args)]
struct RollbackOptions {
    /// Number of tasks to roll back at once, 0 for all (default 1)
    #[arg(long, value_name = "COUNT")]
    rollback_parallelism: Option<u64>,
    /// Delay between batches (default 0s)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    rollback_delay: Option<i64>,
    /// Action on rollback failure (default pause)
    #[arg(long, value_name = "ACTION")]
    rollback_failure_action: Option<RollbackFailure>,
    /// Time to monitor each new task for failure (default 5s)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    rollback_monitor: Option<i64>,
    /// Fraction of tasks that may fail (default 0)
    #[arg(long, value_name = "RATIO")]
    rollback_max_failure_ratio: Option<f64>,
    /// Rollback order (default stop-first)
    #[arg(long, value_name = "ORDER")]
    rollback_order: Option<Order>,
}

#[derive(Debug, Clone, Default, Args)]
struct PlacementOptions {
    /// Number of tasks
    #[arg(long, value_name = "COUNT")]
    replicas: Option<u64>,
    /// Number of job tasks to run concurrently (default all)
    #[arg(long, value_name = "COUNT")]
    max_concurrent: Option<u64>,
    /// Maximum number of tasks per node
    #[arg(long, value_name = "COUNT")]
    replicas_max_per_node: Option<u64>,
    /// Endpoint mode for service discovery (default vip)
    #[arg(long, value_name = "MODE")]
    endpoint_mode: Option<Endpoint>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Condition {
    Any,
    OnFailure,
    None,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum UpdateFailure {
    Pause,
    Continue,
    Rollback,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum RollbackFailure {
    Pause,
    Continue,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Order {
    StopFirst,
    StartFirst,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Endpoint {
    Vip,
    Dnsrr,
}

/// The name of an enum value, which is the same on the command line and in the API.
fn value_name(choice: impl ValueEnum) -> String {
    choice.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Overwrites the field if the option was given.
fn set<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

/// Overwrites an optional field if the option was given.
fn set_some<T>(field: &mut Option<T>, value: Option<T>) {
    if value.is_some() {
        *field = value;
    }
}

impl Options {
    /// Applies the given options and leaves other fields unchanged.
    pub(super) fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        let task = &mut spec.task_template;
        self.container.apply(&mut task.container_spec)?;
        self.container.apply_log(task)?;
        self.health.apply(&mut task.container_spec)?;
        self.resources.apply(task);
        self.restart.apply(task);
        self.update.apply(&mut spec.update_config);
        self.rollback.apply(&mut spec.rollback_config);
        self.placement.apply(spec)
    }
}

impl ContainerOptions {
    fn apply(&self, container: &mut ContainerSpec) -> Result<()> {
        if let Some(entrypoint) = &self.entrypoint {
            container.command = split_arguments(entrypoint)?;
        }
        set(&mut container.hostname, self.hostname.clone());
        set(&mut container.user, self.user.clone());
        set(&mut container.dir, self.workdir.clone());
        set(&mut container.stop_signal, self.stop_signal.clone());
        set_some(&mut container.stop_grace_period, self.stop_grace_period);
        set(&mut container.tty, self.tty);
        set(&mut container.read_only, self.read_only);
        set_some(&mut container.init, self.init);
        set(&mut container.oom_score_adj, self.oom_score_adj);
        set(&mut container.shm_size, self.shm_size);
        set(&mut container.storage_size, self.storage_size.map(i64::unsigned_abs));
        Ok(())
    }

    fn apply_log(&self, task: &mut TaskSpec) -> Result<()> {
        if let Some(name) = &self.log_driver {
            let options = labels(&self.log_options);
            task.log_driver = Some(Driver { name: name.clone(), options });
        } else if !self.log_options.is_empty() {
            let Some(driver) = &mut task.log_driver else {
                bail!("--log-opt needs --log-driver");
            };
            driver.options.extend(labels(&self.log_options));
        }
        Ok(())
    }
}

impl HealthOptions {
    fn apply(&self, container: &mut ContainerSpec) -> Result<()> {
        let has_options = self.health_cmd.is_some()
            || self.health_interval.is_some()
            || self.health_timeout.is_some()
            || self.health_retries.is_some()
            || self.health_start_period.is_some()
            || self.health_start_interval.is_some();
        if self.no_healthcheck {
            if has_options {
                bail!("--no-healthcheck conflicts with the --health-* options");
            }
            let test = vec!["NONE".to_owned()];
            container.healthcheck = Some(Healthcheck { test, ..Healthcheck::default() });
            return Ok(());
        }
        if !has_options {
            return Ok(());
        }
        let check = container.healthcheck.get_or_insert_default();
        if let Some(command) = &self.health_cmd {
            check.test = vec!["CMD-SHELL".to_owned(), command.clone()];
        }
        set_some(&mut check.interval, self.health_interval);
        set_some(&mut check.timeout, self.health_timeout);
        set(&mut check.retries, self.health_retries);
        set_some(&mut check.start_period, self.health_start_period);
        set_some(&mut check.start_interval, self.health_start_interval);
        Ok(())
    }
}

impl ResourceOptions {
    fn apply(&self, task: &mut TaskSpec) {
        let resources = &mut task.resources;
        set(&mut resources.limits.nano_cpus, self.limit_cpu);
        set(&mut resources.limits.memory_bytes, self.limit_memory);
        set(&mut resources.limits.pids, self.limit_pids);
        set(&mut resources.reservations.nano_cpus, self.reserve_cpu);
        set(&mut resources.reservations.memory_bytes, self.reserve_memory);
    }
}

impl RestartOptions {
    fn apply(&self, task: &mut TaskSpec) {
        let mut policy = task.restart_policy.take().unwrap_or_default();
        set(&mut policy.condition, self.restart_condition.map(value_name));
        set_some(&mut policy.delay, self.restart_delay);
        set_some(&mut policy.max_attempts, self.restart_max_attempts);
        set_some(&mut policy.window, self.restart_window);
        task.restart_policy = (policy != RestartPolicy::default()).then_some(policy);
    }
}

impl UpdateOptions {
    fn apply(&self, config: &mut Option<UpdateConfig>) {
        let mut changed = config.clone().unwrap_or_else(default_update);
        set(&mut changed.parallelism, self.update_parallelism);
        set(&mut changed.delay, self.update_delay);
        set(&mut changed.failure_action, self.update_failure_action.map(value_name));
        set_some(&mut changed.monitor, self.update_monitor);
        set(&mut changed.max_failure_ratio, self.update_max_failure_ratio);
        set(&mut changed.order, self.update_order.map(value_name));
        *config = Some(changed);
    }
}

impl RollbackOptions {
    fn apply(&self, config: &mut Option<UpdateConfig>) {
        let mut changed = config.clone().unwrap_or_else(default_update);
        set(&mut changed.parallelism, self.rollback_parallelism);
        set(&mut changed.delay, self.rollback_delay);
        set(&mut changed.failure_action, self.rollback_failure_action.map(value_name));
        set_some(&mut changed.monitor, self.rollback_monitor);
        set(&mut changed.max_failure_ratio, self.rollback_max_failure_ratio);
        set(&mut changed.order, self.rollback_order.map(value_name));
        *config = Some(changed);
    }
}

fn default_update() -> UpdateConfig {
    UpdateConfig::from_cluster(&bramble_cluster::UpdateConfig::default())
}

impl PlacementOptions {
    fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        set(&mut spec.task_template.placement.max_replicas, self.replicas_max_per_node);
        if let Some(mode) = self.endpoint_mode {
            spec.endpoint_spec.get_or_insert_with(EndpointSpec::default).mode = value_name(mode);
        }
        if let Some(job) = &mut spec.mode.replicated_job {
            job.total_completions = self.replicas.or(job.total_completions).or(Some(1));
            let all = self.replicas.or(job.max_concurrent).or(job.total_completions);
            job.max_concurrent = self.max_concurrent.or(all);
            return Ok(());
        }
        if self.max_concurrent.is_some() {
            bail!("--max-concurrent requires --mode replicated-job");
        }
        if self.replicas.is_some() {
            if spec.mode.global.is_some() || spec.mode.global_job.is_some() {
                bail!(
                    "--replicas requires a replicated service: a global service runs one task on \
                     every node"
                );
            }
            spec.mode.replicated.get_or_insert_default().replicas = self.replicas;
        }
        Ok(())
    }
}
