//! An image's runtime configuration, and the instructions that change it.

use std::collections::{BTreeMap, BTreeSet};

use bramble_images::ConfigJson;
use bramble_workload::{
    Config, HealthConfig, Passthrough,
    json::{self, nullable},
};
use serde::{Deserialize, Serialize};

use crate::{
    dockerfile::{CommandLine, Healthcheck, Instruction, Step},
    substitution::{Substitution, SubstitutionError},
};

/// The `PATH` for images that set none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The instructions that `docker commit --change` accepts.
const CHANGES: &str =
    "CMD, ENTRYPOINT, ENV, EXPOSE, HEALTHCHECK, LABEL, ONBUILD, STOPSIGNAL, USER, VOLUME, WORKDIR";

/// The `config` of an image's configuration, as Docker writes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RunConfig {
    /// `user[:group]`
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The exposed ports.
    #[serde(with = "json::set", skip_serializing_if = "BTreeSet::is_empty")]
    pub exposed_ports: BTreeSet<String>,
    /// `NAME=value`
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// The entrypoint's arguments, or the command if there is no entrypoint.
    #[serde(deserialize_with = "nullable")]
    pub cmd: Vec<String>,
    /// The health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<HealthConfig>,
    /// Paths that get an anonymous volume.
    #[serde(with = "json::set", skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<String>,
    /// The working directory.
    #[serde(deserialize_with = "nullable")]
    pub working_dir: String,
    /// The program.
    #[serde(deserialize_with = "nullable")]
    pub entrypoint: Vec<String>,
    /// `ONBUILD` triggers.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub on_build: Vec<String>,
    /// Labels.
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    /// The stop signal.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    /// The shell for commands in shell form.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub shell: Vec<String>,
    /// All other fields.
    #[serde(flatten)]
    rest: Passthrough,
}

/// A configuration change is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeConfigError {
    /// The instruction could not be parsed.
    #[error(transparent)]
    Syntax(#[from] crate::DockerfileError),
    /// Variable expansion failed.
    #[error(transparent)]
    Substitution(#[from] SubstitutionError),
    /// The instruction is not allowed, or has an invalid value.
    #[error("{0}")]
    Invalid(String),
}

/// The part of a container's configuration that `docker commit` stores in the image.
impl From<Config> for RunConfig {
    fn from(config: Config) -> Self {
        Self {
            user: config.user,
            exposed_ports: config.exposed_ports,
            env: config.env,
            cmd: config.cmd.unwrap_or_default(),
            healthcheck: config.healthcheck,
            volumes: config.volumes,
            working_dir: config.working_dir,
            entrypoint: config.entrypoint.unwrap_or_default(),
            on_build: config.on_build.unwrap_or_default(),
            labels: config.labels,
            stop_signal: config.stop_signal,
            shell: config.shell.unwrap_or_default(),
            rest: Passthrough::default(),
        }
    }
}

impl RunConfig {
    /// Reads the `config` of an image's configuration document.
    pub(crate) fn of_image(document: &str) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct Document {
            config: Option<RunConfig>,
        }
        Ok(serde_json::from_str::<Document>(document)?.config.unwrap_or_default())
    }

    /// Applies the instructions of `docker commit --change`.
    ///
    /// # Errors
    /// If an instruction is invalid or not allowed in a commit.
    pub fn change(&mut self, changes: &[String]) -> Result<(), ChangeConfigError> {
        if changes.iter().all(|change| change.trim().is_empty()) {
            return Ok(());
        }
        let mut has_command = false;
        for step in Step::parse_all(&changes.join("\n"))? {
            let mut instruction = step.instruction;
            let env = self.variables();
            let value = |name: &str| env.get(name).cloned();
            instruction.substitute(&Substitution { escape: '\\', value: &value })?;
            let is_for_builds = matches!(
                instruction,
                Instruction::Arg(_) | Instruction::Maintainer(_) | Instruction::Shell(_)
            );
            if is_for_builds || self.apply(&instruction, &mut has_command)?.is_none() {
                let reason =
                    format!("`{}` is not a valid change: expected one of {CHANGES}", step.text);
                return Err(ChangeConfigError::Invalid(reason));
            }
        }
        Ok(())
    }

    /// The environment variables by name.
    pub(crate) fn variables(&self) -> BTreeMap<String, String> {
        let pair = |entry: &String| {
            let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
            (name.to_owned(), value.to_owned())
        };
        self.env.iter().map(pair).collect()
    }

    /// Sets the default `PATH` if there is none.
    pub(crate) fn ensure_default_path(&mut self) {
        if !self.env.iter().any(|entry| entry.starts_with("PATH=")) {
            self.env.push(format!("PATH={DEFAULT_PATH}"));
        }
    }

    /// A command's argument vector. The shell form is wrapped in the configured shell.
    pub(crate) fn arguments(&self, command: &CommandLine) -> Vec<String> {
        match command {
            CommandLine::Exec(arguments) => arguments.clone(),
            CommandLine::Shell(text) => [self.shell(), vec![text.clone()]].concat(),
        }
    }

    /// The shell and its options.
    pub(crate) fn shell(&self) -> Vec<String> {
        let default = || ["/bin/sh", "-c"].map(str::to_owned).to_vec();
        if self.shell.is_empty() { default() } else { self.shell.clone() }
    }

    /// Resolves a path against the working directory.
    pub(crate) fn absolute(&self, path: &str) -> String {
        let start = if path.starts_with('/') { "" } else { &self.working_dir };
        bramble_cluster::normalize_path(&format!("{start}/{path}"))
    }

    /// Applies an expanded instruction and returns its history entry. Returns `None`, and changes
    /// nothing, for an instruction that operates on files.
    pub(crate) fn apply(
        &mut self,
        instruction: &Instruction,
        has_command: &mut bool,
    ) -> Result<Option<String>, ChangeConfigError> {
        Ok(Some(match instruction {
            Instruction::Env(pairs) => {
                pairs.iter().for_each(|(name, value)| self.set_variable(name, value));
                format!("ENV {}", joined(pairs))
            }
            Instruction::Label(pairs) => {
                self.labels.extend(pairs.iter().cloned());
                format!("LABEL {}", joined(pairs))
            }
            Instruction::Cmd(command) => {
                self.cmd = self.arguments(command);
                *has_command = true;
                format!("CMD {}", quoted(&self.cmd))
            }
            Instruction::Entrypoint(command) => {
                self.entrypoint = self.arguments(command);
                // The base image's arguments were for its own program.
                if !*has_command {
                    self.cmd.clear();
                }
                format!("ENTRYPOINT {}", quoted(&self.entrypoint))
            }
            Instruction::Expose(ports) => {
                for port in ports {
                    self.expose(port).map_err(ChangeConfigError::Invalid)?;
                }
                format!("EXPOSE {}", ports.join(" "))
            }
            Instruction::Volume(paths) => {
                self.add_volumes(paths)?;
                format!("VOLUME [{}]", paths.join(" "))
            }
            Instruction::Healthcheck(healthcheck) => {
                let value = health_config(healthcheck);
                let comment = format!("HEALTHCHECK {}", ConfigJson::of(&value));
                self.healthcheck = Some(value);
                comment
            }
            Instruction::User(user) => {
                self.user.clone_from(user);
                format!("USER {user}")
            }
            Instruction::Workdir(path) => {
                self.working_dir = self.absolute(path);
                format!("WORKDIR {}", self.working_dir)
            }
            Instruction::StopSignal(signal) => {
                self.stop_signal.clone_from(signal);
                format!("STOPSIGNAL {signal}")
            }
            Instruction::Shell(arguments) => {
                self.shell.clone_from(arguments);
                format!("SHELL [{}]", arguments.join(" "))
            }
            Instruction::Onbuild(text) => {
                self.on_build.push(text.clone());
                format!("ONBUILD {text}")
            }
            Instruction::Maintainer(name) => format!("MAINTAINER {name}"),
            Instruction::Arg(names) => {
                format!("ARG {}", names.iter().map(declared).collect::<Vec<_>>().join(" "))
            }
            Instruction::Add(_) | Instruction::Copy(_) | Instruction::Run(_) => return Ok(None),
        }))
    }

    fn add_volumes(&mut self, paths: &[String]) -> Result<(), ChangeConfigError> {
        if paths.iter().any(String::is_empty) {
            let reason = "VOLUME specified can not be an empty string";
            return Err(ChangeConfigError::Invalid(reason.to_owned()));
        }
        self.volumes.extend(paths.iter().cloned());
        Ok(())
    }

    fn set_variable(&mut self, name: &str, value: &str) {
        let entry = format!("{name}={value}");
        let is_same = |other: &&mut String| other.split('=').next() == Some(name);
        match self.env.iter_mut().find(is_same) {
            Some(other) => *other = entry,
            None => self.env.push(entry),
        }
    }

    /// Exposes `80`, `53/udp` or `8000-8010/tcp`.
    fn expose(&mut self, text: &str) -> Result<(), String> {
        let failed =
            || format!("invalid containerPort: {text}: expected a port such as 80 or 53/udp");
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = protocol.to_ascii_lowercase();
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
        let (first, last) = port(first).zip(port(last)).ok_or_else(failed)?;
        if first > last || !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
            return Err(failed());
        }
        for port in first..=last {
            self.exposed_ports.insert(format!("{port}/{protocol}"));
        }
        Ok(())
    }
}

fn declared((name, value): &(String, Option<String>)) -> String {
    value.as_ref().map_or_else(|| name.clone(), |value| format!("{name}={value}"))
}

fn joined(pairs: &[(String, String)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

fn quoted(arguments: &[String]) -> String {
    format!(
        "[{}]",
        arguments.iter().map(|argument| format!("{argument:?}")).collect::<Vec<_>>().join(" ")
    )
}

fn health_config(healthcheck: &Healthcheck) -> HealthConfig {
    let test = match &healthcheck.command {
        None => vec!["NONE".to_owned()],
        Some(CommandLine::Exec(arguments)) => [&["CMD".to_owned()][..], arguments].concat(),
        Some(CommandLine::Shell(text)) => vec!["CMD-SHELL".to_owned(), text.clone()],
    };
    let ([interval, timeout, start_period, start_interval], retries) =
        (healthcheck.times, healthcheck.retries);
    bramble_cluster::Healthcheck { test, interval, timeout, retries, start_period, start_interval }
        .into()
}

#[cfg(test)]
mod tests;
