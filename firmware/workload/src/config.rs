//! Docker's container configuration, and its merge with an image's defaults.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_cluster::Healthcheck;
use bramble_images::ImageConfig;
use serde::{Deserialize, Deserializer, Serialize};

use crate::json::{self, Passthrough};

/// Docker's `Config`: what a container runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Config {
    /// The host name; empty selects the short ID.
    pub hostname: String,
    /// The domain name.
    pub domainname: String,
    /// `user[:group]`; empty selects the image's.
    pub user: String,
    /// Whether the client attaches to standard input.
    pub attach_stdin: bool,
    /// Whether the client attaches to standard output.
    pub attach_stdout: bool,
    /// Whether the client attaches to standard error.
    pub attach_stderr: bool,
    /// The exposed ports, such as `80/tcp`.
    #[serde(with = "json::set")]
    pub exposed_ports: BTreeSet<String>,
    /// Whether it has a terminal.
    pub tty: bool,
    /// Whether standard input is open.
    pub open_stdin: bool,
    /// Whether standard input closes when the first attached client leaves.
    pub stdin_once: bool,
    /// Environment variables, as `NAME=value`.
    pub env: Vec<String>,
    /// The arguments, or the whole command if there is no entrypoint.
    #[serde(deserialize_with = "string_or_list")]
    pub cmd: Option<Vec<String>>,
    /// The health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthConfig>,
    /// The image reference, as requested.
    pub image: String,
    /// Paths that get an anonymous volume.
    #[serde(with = "json::set")]
    pub volumes: BTreeSet<String>,
    /// The working directory.
    pub working_dir: String,
    /// The entrypoint. `None` selects the image's, and `[""]` clears it.
    #[serde(deserialize_with = "string_or_list")]
    pub entrypoint: Option<Vec<String>>,
    /// Whether networking is disabled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub network_disabled: bool,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// The stop signal.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    /// The requested MAC address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mac_address: String,
    /// Seconds between the stop signal and `SIGKILL`; negative is unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<i64>,
    /// `ONBUILD` triggers, for `docker commit`.
    #[serde(deserialize_with = "json::lenient", skip_serializing_if = "Option::is_none")]
    pub on_build: Option<Vec<String>>,
    /// The build shell, for `docker commit`.
    #[serde(deserialize_with = "json::lenient", skip_serializing_if = "Option::is_none")]
    pub shell: Option<Vec<String>>,
    /// All other fields.
    #[serde(flatten)]
    pub rest: Passthrough,
}

/// Docker's health check. Durations are nanoseconds, and 0 inherits the image's value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthConfig {
    /// `NONE`, `CMD` and a command, or `CMD-SHELL` and a shell command.
    #[serde(deserialize_with = "json::nullable")]
    pub test: Vec<String>,
    /// The time between checks.
    #[serde(deserialize_with = "json::nullable", skip_serializing_if = "is_zero")]
    pub interval: i64,
    /// The timeout of one check.
    #[serde(deserialize_with = "json::nullable", skip_serializing_if = "is_zero")]
    pub timeout: i64,
    /// The time after the start during which failures do not count.
    #[serde(deserialize_with = "json::nullable", skip_serializing_if = "is_zero")]
    pub start_period: i64,
    /// The time between checks during the start period.
    #[serde(deserialize_with = "json::nullable", skip_serializing_if = "is_zero")]
    pub start_interval: i64,
    /// The consecutive failures after which the container is unhealthy.
    #[serde(deserialize_with = "json::nullable", skip_serializing_if = "is_zero")]
    pub retries: i64,
}

impl Config {
    /// Fills in what is unset from an image's configuration, or a container's for a commit. The rules
    /// are those of `merge` in moby's `daemon/commit.go`.
    pub fn merge(&mut self, defaults: Self) {
        // An entrypoint also discards the default command, which was meant for another program.
        if self.entrypoint.as_ref().is_none_or(Vec::is_empty) {
            self.cmd = self.cmd.take().and_then(non_empty).or(defaults.cmd);
            self.entrypoint = self.entrypoint.take().or(defaults.entrypoint);
        }
        self.entrypoint.take_if(|arguments| *arguments == [""]);
        // A bare `NAME` also counts: it unsets the variable.
        let names: BTreeSet<&str> = self.env.iter().map(|entry| variable_name(entry)).collect();
        let mut inherited = defaults.env;
        inherited.retain(|entry| !names.contains(variable_name(entry)));
        self.env.append(&mut inherited);
        inherit(&mut self.user, defaults.user);
        inherit(&mut self.working_dir, defaults.working_dir);
        inherit(&mut self.stop_signal, defaults.stop_signal);
        inherit(&mut self.on_build, defaults.on_build);
        inherit(&mut self.shell, defaults.shell);
        for (key, value) in defaults.labels {
            self.labels.entry(key).or_insert(value);
        }
        self.volumes.extend(defaults.volumes);
        self.exposed_ports.extend(defaults.exposed_ports);
        if let Some(defaults) = defaults.healthcheck {
            let check = self.healthcheck.get_or_insert_default();
            inherit(&mut check.test, defaults.test);
            inherit(&mut check.interval, defaults.interval);
            inherit(&mut check.timeout, defaults.timeout);
            inherit(&mut check.start_period, defaults.start_period);
            inherit(&mut check.start_interval, defaults.start_interval);
            inherit(&mut check.retries, defaults.retries);
        }
        self.healthcheck.take_if(|check| *check == HealthConfig::default());
    }

    /// The entrypoint followed by the command.
    pub fn command_line(&self) -> Vec<String> {
        self.entrypoint.iter().chain(&self.cmd).flatten().cloned().collect()
    }

    /// The time between the stop signal and `SIGKILL`; `None` selects the default.
    pub fn stop_grace_period(&self) -> Option<Duration> {
        self.stop_timeout.map(|it| u64::try_from(it).map_or(Duration::MAX, Duration::from_secs))
    }
}

impl From<ImageConfig> for Config {
    fn from(image: ImageConfig) -> Self {
        Self {
            entrypoint: non_empty(image.entrypoint),
            cmd: non_empty(image.command),
            env: image.env,
            user: image.user,
            working_dir: image.working_dir,
            labels: image.labels,
            stop_signal: image.stop_signal.unwrap_or_default(),
            volumes: image.volumes,
            exposed_ports: image.exposed_ports,
            healthcheck: image.healthcheck.map(HealthConfig::from),
            ..Self::default()
        }
    }
}

impl From<Healthcheck> for HealthConfig {
    fn from(check: Healthcheck) -> Self {
        let nanoseconds = |duration: Option<Duration>| {
            duration.map_or(0, |it| i64::try_from(it.as_nanos()).unwrap_or(i64::MAX))
        };
        Self {
            test: check.test,
            interval: nanoseconds(check.interval),
            timeout: nanoseconds(check.timeout),
            start_period: nanoseconds(check.start_period),
            start_interval: nanoseconds(check.start_interval),
            retries: check.retries.into(),
        }
    }
}

impl From<HealthConfig> for Healthcheck {
    fn from(check: HealthConfig) -> Self {
        let duration = |nanoseconds: i64| {
            u64::try_from(nanoseconds).ok().filter(|it| *it != 0).map(Duration::from_nanos)
        };
        Self {
            test: check.test,
            interval: duration(check.interval),
            timeout: duration(check.timeout),
            retries: u32::try_from(check.retries).unwrap_or(0),
            start_period: duration(check.start_period),
            start_interval: duration(check.start_interval),
        }
    }
}

pub(crate) fn non_empty(arguments: Vec<String>) -> Option<Vec<String>> {
    (!arguments.is_empty()).then_some(arguments)
}

fn inherit<T: Default + PartialEq>(value: &mut T, default: T) {
    if *value == T::default() {
        *value = default;
    }
}

fn variable_name(entry: &str) -> &str {
    entry.split_once('=').map_or(entry, |(name, _)| name)
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

/// Reads a command: a list of words, or a string that stands for a list of one.
fn string_or_list<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum StringOrList {
        One(String),
        List(Vec<String>),
    }
    Ok(Option::<StringOrList>::deserialize(deserializer)?.map(|arguments| match arguments {
        StringOrList::One(argument) => vec![argument],
        StringOrList::List(list) => list,
    }))
}

#[cfg(test)]
mod tests;
