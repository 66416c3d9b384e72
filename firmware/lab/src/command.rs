//! The `bramble lab` commands.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail};
use bramble_network::Gateway;
use clap::{Args, Subcommand};

use crate::{
    cgroup,
    directory::{DEFAULT_DIRECTORY, LabDirectory, LabKind},
    node::Node,
    overview::ready_nodes,
    power, resolvers, table,
};

/// The maximum number of nodes. The subnet has more addresses, but few hosts could run more.
const NODES_MAX: u8 = 50;
/// How long `lab up` waits for the cluster to form.
const UP_TIMEOUT: Duration = Duration::from_secs(60);

/// `bramble lab …`
#[derive(Debug, Args)]
pub struct Lab {
    /// Directory for the lab's files
    #[arg(long, global = true, default_value = DEFAULT_DIRECTORY, value_name = "DIR")]
    dir: PathBuf,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start a cluster of virtual nodes and wait until all are Ready
    Up {
        /// Number of nodes
        #[arg(long, alias = "boards", value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
        nodes: u8,
        /// Disable external networking; reach nodes only through their sockets and `lab exec`
        #[arg(long)]
        isolated: bool,
        /// Start standalone nodes, for use with `docker swarm init` and `docker swarm join`
        #[arg(long, alias = "by-hand")]
        standalone: bool,
        /// Do not print the dashboard address
        #[arg(long)]
        no_dashboard: bool,
    },
    /// List the nodes
    Ls {
        /// Output format
        #[arg(long, default_value = "table")]
        format: table::Format,
    },
    /// Stop all nodes and remove the lab and its data
    Down,
    /// Print the shell command that points `docker` at a node
    Env {
        /// Node number
        node: u8,
    },
    /// Disconnect a node from the network
    Cut {
        /// Node number
        node: u8,
    },
    /// Reconnect a node to the network
    Heal {
        /// Node number
        node: u8,
    },
    /// Simulate a power cut: kill all of a node's processes and keep its data
    Kill {
        /// Node number
        node: u8,
    },
    /// Power a node back on
    Start {
        /// Node number
        node: u8,
    },
    /// Kill a node's daemon and leave its containers running
    Crash {
        /// Node number
        node: u8,
    },
    /// Run a command on a node's network (`bramble lab exec 1 -- curl http://10.67.0.2:8000`)
    Exec {
        /// Node number
        node: u8,
        /// Command and arguments
        #[arg(required = true, last = true)]
        command: Vec<String>,
    },
    /// Initialize a node as PID 1, then run the supervisor
    #[command(hide = true)]
    Boot {
        /// Node number
        node: u8,
    },
    /// Enter a node's namespaces and start its PID 1
    #[command(hide = true)]
    PowerOn {
        /// Node number
        node: u8,
    },
}

impl Lab {
    /// Runs the command.
    ///
    /// # Errors
    /// If the user is not root, or the command fails.
    pub fn run(self) -> Result<()> {
        let directory = LabDirectory::new(&self.dir);
        match self.verb {
            Verb::PowerOn { node } => return power::power_on(&directory, node),
            Verb::Boot { node } => return power::boot(&directory, node),
            _ => {}
        }
        if !nix::unistd::geteuid().is_root() {
            bail!(
                "the lab needs root to create network namespaces and containers: run it with sudo"
            );
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(dispatch(self.verb, &directory))
    }
}

async fn dispatch(verb: Verb, directory: &LabDirectory) -> Result<()> {
    match verb {
        Verb::Up { nodes, isolated, standalone, no_dashboard } => {
            let kind = LabKind { is_isolated: isolated, is_standalone: standalone };
            let took = up(directory, nodes, kind).await?.as_secs_f64();
            print_lines(&[match standalone {
                true => {
                    format!("{nodes} nodes started in {took:.1} s and are not in a cluster yet")
                }
                false => format!("{nodes} nodes formed a cluster in {took:.1} s"),
            }])?;
            if no_dashboard { Ok(()) } else { print_lines(&connection_hints(directory).await?) }
        }
        Verb::Ls { format } => print_lines(&table::lines(directory, format)?),
        Verb::Down => down(directory).await,
        Verb::Env { node } => {
            let socket = directory.node(node)?.socket();
            // Without the second variable, buildx leaves built images in its own cache.
            print_lines(&[format!(
                "export DOCKER_HOST=unix://{} DOCKER_BUILDKIT=0",
                socket.display()
            )])
        }
        Verb::Cut { node } => directory.node(node)?.set_cable(false).await,
        Verb::Heal { node } => directory.node(node)?.set_cable(true).await,
        Verb::Kill { node } => directory.node(node)?.kill().await,
        Verb::Start { node } => directory.node(node)?.start().await,
        Verb::Crash { node } => directory.node(node)?.crash(),
        Verb::Exec { node, command } => directory.node(node)?.exec(&command),
        Verb::Boot { .. } | Verb::PowerOn { .. } => Ok(()),
    }
}

fn print_lines(lines: &[String]) -> Result<()> {
    lines.iter().try_for_each(|line| bramble_client::print(&format!("{line}\n")))
}

/// How to reach the nodes, and any host settings that block their outbound traffic.
async fn connection_hints(directory: &LabDirectory) -> Result<Vec<String>> {
    let mut lines = table::lines(directory, table::Format::Table)?;
    let option = match directory.path().to_string_lossy().as_ref() {
        DEFAULT_DIRECTORY => String::new(),
        path => format!(" --dir {}", shlex::try_quote(path)?),
    };
    lines.push(format!("  eval $(bramble lab env 1{option}) && docker node ls"));
    let Some(gateway) = directory.gateway()? else { return Ok(lines) };
    let (first, interface) = (directory.node(1)?.address(), gateway.interface());
    lines.push(format!(
        "  https://{first}:7443 (dashboard) and published ports are reachable from this host"
    ));
    for chain in Gateway::dropping_chains().await? {
        lines.extend([
            format!(
                "This host's firewall (`{chain}`) drops outbound traffic from the nodes. To \
                 allow it:"
            ),
            format!("  nft insert rule {chain} iifname {interface} accept"),
            format!("  nft insert rule {chain} oifname {interface} accept"),
        ]);
    }
    if resolvers::for_nodes().is_none() {
        let text = "This host's DNS resolver is local only: nodes can reach IP addresses but cannot \
             resolve names.";
        lines.push(text.to_owned());
    }
    Ok(lines)
}

/// Starts a lab and waits until it is one cluster. Returns how long that took, from the start of
/// the nodes' processes.
///
/// # Errors
/// If a lab already exists, or the cluster does not form. The new lab is then removed.
pub(crate) async fn up(directory: &LabDirectory, nodes: u8, kind: LabKind) -> Result<Duration> {
    if directory.exists() {
        bail!(
            "a lab already exists in {0}: remove it with `bramble lab down --dir {0}`",
            directory.path().display()
        );
    }
    let result = bring_up(directory, nodes, kind).await;
    if result.is_err() {
        let saved_logs = directory.save_logs();
        down(directory).await.context("the lab failed to start and could not be removed")?;
        if let Some(logs) = saved_logs {
            eprintln!("the nodes' logs are in {}", logs.display());
        }
    }
    result
}

async fn bring_up(directory: &LabDirectory, count: u8, kind: LabKind) -> Result<Duration> {
    directory.create(count, kind).await?;
    let nodes = directory.nodes()?;
    let started = std::time::Instant::now();
    for node in &nodes {
        node.start().await?;
    }
    wait_until_ready(&nodes, kind, started).await?;
    Ok(started.elapsed())
}

/// Waits until every node responds and, unless they are standalone, reports all nodes Ready.
async fn wait_until_ready(
    nodes: &[Node],
    kind: LabKind,
    started: std::time::Instant,
) -> Result<()> {
    for node in nodes {
        loop {
            let ready = match kind.is_standalone {
                true => node.ping().await.map(|()| nodes.len()),
                false => node.overview().await.map(|overview| ready_nodes(&overview)),
            };
            if matches!(ready, Ok(ready) if ready == nodes.len()) {
                break;
            }
            if started.elapsed() > UP_TIMEOUT {
                let status = match ready {
                    Ok(ready) => format!("reports {ready} of {} nodes Ready", nodes.len()),
                    Err(error) => format!("is not responding: {error:#}"),
                };
                bail!(
                    "no cluster after {} s: node {} {status}",
                    UP_TIMEOUT.as_secs(),
                    node.number()
                );
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// Kills every node and removes the lab.
///
/// # Errors
/// If a process, cgroup, namespace or file cannot be removed.
pub(crate) async fn down(directory: &LabDirectory) -> Result<()> {
    for node in directory.nodes()? {
        // Not `kill`: a lab that failed to start may have no switch.
        node.kill_processes().await?;
    }
    cgroup::remove(&directory.cgroup())?;
    directory.remove().await
}
