//! `bramble daemon`: runs a Linux host as a node. This process becomes the supervisor, and starts
//! the daemon by running the same command with `--kept`. On an appliance, PID 1 is the supervisor.

mod node;
pub(crate) mod runtime;

use std::{ffi::OsString, path::PathBuf};

use anyhow::{Context, Result, bail};
use bramble_config::Config;
use bramble_containers::{
    Layout,
    supervisor::{self, ShutdownReason, SupervisorOptions, exit_code},
};
use bramble_host::{SystemPaths, boot::read_imager_script, consoles::Consoles};
use bramble_network::firewall::Firewall;
use bramble_node::{HealthWarnings, discovery::InvalidToken, status_file};
use clap::{
    Args,
    builder::{PathBufValueParser, TypedValueParser},
};

use crate::log;

/// The default directory for persistent data.
const DATA_DIR: &str = "/var/lib/bramble";
/// The default directory for files that must not survive a reboot.
const RUN_DIR: &str = "/run/bramble";
/// The default parent cgroup of all containers.
const CGROUP: &str = "/bramble";
/// Set to 1 by a systemd unit with `Delegate=yes`.
const DELEGATED: &str = "BRAMBLE_CGROUP_DELEGATED";

/// Run this host as a cluster node
#[derive(Debug, Clone, Args)]
pub struct Daemon {
    /// Configuration file (default: use the default settings)
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Directory for persistent data: node identity, Raft log, images and volumes
    #[arg(long, value_name = "DIR", default_value = DATA_DIR, value_parser = directory())]
    pub(crate) data_dir: PathBuf,
    /// Directory for runtime files such as sockets and container logs, preferably on a tmpfs
    #[arg(long, value_name = "DIR", default_value = RUN_DIR, value_parser = directory())]
    pub(crate) run_dir: PathBuf,
    /// Parent cgroup for containers, relative to the root of each hierarchy
    #[arg(long, value_name = "PATH", default_value = CGROUP)]
    pub(crate) cgroup: PathBuf,
    /// Run as the daemon, a child process of the supervisor
    #[arg(long, hide = true)]
    pub(crate) kept: bool,
    /// Quarantine corrupt cluster state and image indexes instead of failing, as an appliance does
    #[arg(long, hide = true, env = "BRAMBLE_RECOVER")]
    pub(crate) recover: bool,
    /// Serve the dashboard on ports 80 and 443 while they are free, as an appliance does
    #[arg(long, hide = true)]
    pub(crate) web_ports: bool,
    /// Whether this node is an appliance, where Bramble is PID 1
    #[arg(skip)]
    pub(crate) appliance: bool,
}

impl Daemon {
    /// Runs the node until it is shut down.
    ///
    /// # Errors
    /// If the configuration is invalid or the supervisor cannot start.
    pub fn run(mut self) -> Result<()> {
        log::start_in(&self.run_dir);
        let config = self.read_config()?;
        if self.kept {
            return self.run_supervised(config);
        }
        if !nix::unistd::geteuid().is_root() {
            bail!("the daemon needs root to create containers: run it with sudo");
        }
        if self.cgroup.as_os_str() == CGROUP && std::env::var(DELEGATED).is_ok_and(|it| it == "1") {
            let parent = bramble_containers::enter_delegated_cgroup();
            if let Some(parent) = parent.context("cannot use the delegated cgroup")? {
                self.cgroup = parent;
            }
        }
        let options = SupervisorOptions::new(self.layout(), self.daemon_command()?);
        let exit_reason = supervisor::run(options).context("the supervisor has stopped")?;
        bramble_storage::mirror::detach_all(&self.layout());
        bramble_storage::disks::detach_all(&self.layout());
        self.clean_network();
        match exit_reason {
            ShutdownReason::Signal | ShutdownReason::Daemon => Ok(()),
            ShutdownReason::Reboot | ShutdownReason::PowerOff => Ok(()),
            ShutdownReason::Refused => {
                bail!("the daemon cannot run on this host; see the errors above")
            }
        }
    }

    /// Removes container networking from the host, which keeps running without Bramble.
    fn clean_network(&self) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let clean = |runtime: tokio::runtime::Runtime| {
            runtime.block_on(async {
                if let Err(error) = Firewall::read().await.reconcile(false).await {
                    Consoles::print(&error.to_string());
                }
                bramble_network::clean(&self.run_dir.join(bramble_engine::LINKS)).await?;
                bramble_network::clean(&self.run_dir.join(bramble_agent::LINKS)).await
            })
        };
        match runtime.map(clean) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => Consoles::print(&bramble_cluster::chain(&error)),
            Err(error) => Consoles::print(&error.to_string()),
        }
    }

    /// This node's directory layout.
    pub(crate) fn layout(&self) -> Layout {
        Layout::new(&self.run_dir, &self.data_dir, &self.cgroup)
    }

    /// The path of the API socket.
    pub(crate) fn socket(&self) -> PathBuf {
        self.layout().api_socket()
    }

    fn run_supervised(self, config: Config) -> Result<()> {
        let raft = runtime::raft().context("cannot start the Raft runtime")?;
        let runtime = runtime::general().context("cannot start the daemon's runtime")?;
        let result =
            runtime.block_on(node::run(&self, config, HealthWarnings::default(), raft.handle()));
        if let Err(error) = &result {
            log::record(&self.run_dir, &format!("ERROR the daemon failed: {error:#}"));
        }
        if let (true, Err(error)) = (self.appliance, &result) {
            status_file::save_error(&self.run_dir, &format!("{error:#}"));
        }
        match result {
            Ok(node::ExitReason::Shutdown) => exit(exit_code::SHUT_DOWN),
            Ok(node::ExitReason::Restart) => exit(exit_code::RESTART),
            Ok(node::ExitReason::Reboot) => exit(exit_code::REBOOT),
            Ok(node::ExitReason::PowerOff) => exit(exit_code::POWER_OFF),
            Err(error) if error.is::<InvalidToken>() => {
                Consoles::print(&format!("{error:#}"));
                exit(exit_code::REFUSED)
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the configuration. An appliance is unattended, so it continues with the valid
    /// settings; the boot report lists the others.
    fn read_config(&self) -> Result<Config> {
        match &self.config {
            Some(path) if self.appliance => {
                let file = std::fs::read(path)
                    .with_context(|| format!("cannot read {}", path.display()))?;
                let (mut config, _) = Config::read_lenient(&file);
                config.apply_imager_settings(&read_imager_script(&SystemPaths::default()));
                Ok(config)
            }
            Some(path) => Ok(Config::read(path)?),
            None => Ok(Config::default()),
        }
    }

    fn daemon_command(&self) -> Result<Vec<OsString>> {
        let program = std::env::current_exe().context("cannot locate the current executable")?;
        let mut command: Vec<OsString> = vec![program.into(), "daemon".into(), "--kept".into()];
        if let Some(config) = &self.config {
            command.extend(["--config".into(), config.into()]);
        }
        command.extend(["--data-dir".into(), (&self.data_dir).into()]);
        command.extend(["--run-dir".into(), (&self.run_dir).into()]);
        command.extend(["--cgroup".into(), (&self.cgroup).into()]);
        command.extend(self.recover.then(|| "--recover".into()));
        command.extend(self.web_ports.then(|| "--web-ports".into()));
        Ok(command)
    }
}

/// Parses a path and makes it absolute, because processes in other directories receive it.
fn directory() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(std::path::absolute)
}

/// Exits with a status that the supervisor interprets.
#[expect(clippy::exit, reason = "the supervisor interprets the daemon's exit code")]
fn exit(code: i32) -> ! {
    std::process::exit(code)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        daemon: Daemon,
    }

    #[test]
    fn relative_directories_are_made_absolute() {
        let line = ["bramble", "--data-dir", "watch", "--run-dir", "watch/run"];
        let daemon = Line::parse_from(line).daemon;
        let current_dir = std::env::current_dir().unwrap();
        assert_eq!(daemon.data_dir, current_dir.join("watch"));
        assert_eq!(daemon.run_dir, current_dir.join("watch/run"));
    }
}
