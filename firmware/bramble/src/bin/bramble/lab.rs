//! The lab: a cluster of virtual boards on one Linux machine.
//!
//! A virtual board is a process tree in namespaces of its own (network, mounts, host name, process
//! ids), started with the very command that an appliance boots with, on a segment whose cables can
//! be pulled. As the board's keeper is process 1 of its namespace, killing it ends everything on
//! the board at once, as a power cut does.

mod board;
mod cgroup;
mod folder;
mod mounts;
mod power;
mod resolvers;
mod table;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail};
use bramble_network::Gateway;
use clap::{Args, Subcommand};

pub(crate) use board::Board;
pub(crate) use folder::{LabFolder, LabKind};

/// Where a lab lives unless it is told otherwise.
pub(crate) const DEFAULT_FOLDER: &str = "/run/bramble-lab";
/// How many boards a lab may have: its network has room for more, a machine hardly.
const BOARDS_MAX: u8 = 50;
/// How long `lab up` waits for the cluster before it says what is missing.
const UP_TIMEOUT: Duration = Duration::from_secs(60);

/// `bramble lab …`
#[derive(Debug, Args)]
pub(crate) struct Lab {
    /// Directory for the lab's files
    #[arg(long, global = true, default_value = DEFAULT_FOLDER, value_name = "DIR")]
    dir: PathBuf,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start a cluster of virtual nodes and wait until all are Ready
    Up {
        /// Number of nodes
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=i64::from(BOARDS_MAX)))]
        boards: u8,
        /// Disable external networking; reach nodes only through their sockets and `lab exec`
        #[arg(long)]
        isolated: bool,
        /// Start standalone nodes, for use with `docker swarm init` and `docker swarm join`
        #[arg(long)]
        by_hand: bool,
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
        board: u8,
    },
    /// Disconnect a node from the network
    Cut {
        /// Node number
        board: u8,
    },
    /// Reconnect a node to the network
    Heal {
        /// Node number
        board: u8,
    },
    /// Simulate a power cut: kill all of a node's processes and keep its data
    Kill {
        /// Node number
        board: u8,
    },
    /// Power a node back on
    Start {
        /// Node number
        board: u8,
    },
    /// Kill a node's daemon and leave its containers running
    Crash {
        /// Node number
        board: u8,
    },
    /// Run a command on a node's network (`bramble lab exec 1 -- curl http://10.67.0.2:8000`)
    Exec {
        /// Node number
        board: u8,
        /// Command and arguments
        #[arg(required = true, last = true)]
        command: Vec<String>,
    },
    /// Initialize a node as PID 1, then run the supervisor
    #[command(hide = true)]
    Boot {
        /// Node number
        board: u8,
    },
    /// Enter a node's namespaces and start its PID 1
    #[command(hide = true)]
    PowerOn {
        /// Node number
        board: u8,
    },
}

impl Lab {
    /// Does what the command line says.
    ///
    /// # Errors
    /// In the words of the person at the keyboard.
    pub(crate) fn run(self) -> Result<()> {
        let folder = LabFolder::new(&self.dir);
        match self.verb {
            Verb::PowerOn { board } => return power::power_on(&folder, board),
            Verb::Boot { board } => return power::boot(&folder, board),
            _ => {}
        }
        if !nix::unistd::geteuid().is_root() {
            bail!(
                "the lab needs root to create network namespaces and containers: run it with sudo"
            );
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(dispatch(self.verb, &folder))
    }
}

async fn dispatch(verb: Verb, folder: &LabFolder) -> Result<()> {
    match verb {
        Verb::Up { boards, isolated, by_hand, no_dashboard } => {
            let kind = LabKind { is_isolated: isolated, is_by_hand: by_hand };
            let took = up(folder, boards, kind).await?.as_secs_f64();
            say(&[match by_hand {
                true => {
                    format!("{boards} nodes started in {took:.1} s and are not in a cluster yet")
                }
                false => format!("{boards} nodes formed a cluster in {took:.1} s"),
            }])?;
            if no_dashboard { Ok(()) } else { say(&ways(folder).await?) }
        }
        Verb::Ls { format } => say(&table::lines(folder, format).await?),
        Verb::Down => down(folder).await,
        Verb::Env { board } => {
            let socket = folder.board(board)?.socket();
            say(&[format!("export DOCKER_HOST=unix://{}", socket.display())])
        }
        Verb::Cut { board } => folder.board(board)?.set_cable(false).await,
        Verb::Heal { board } => folder.board(board)?.set_cable(true).await,
        Verb::Kill { board } => folder.board(board)?.kill().await,
        Verb::Start { board } => folder.board(board)?.start().await,
        Verb::Crash { board } => folder.board(board)?.crash(),
        Verb::Exec { board, command } => folder.board(board)?.exec(&command),
        Verb::Boot { .. } | Verb::PowerOn { .. } => Ok(()),
    }
}

fn say(lines: &[String]) -> Result<()> {
    lines.iter().try_for_each(|line| bramble_client::print(&format!("{line}\n")))
}

/// Where the boards are, and what keeps them from getting out.
async fn ways(folder: &LabFolder) -> Result<Vec<String>> {
    let mut lines = table::lines(folder, table::Format::Table).await?;
    lines.push("  eval $(bramble lab env 1) && docker node ls".to_owned());
    let Some(gateway) = folder.gateway()? else { return Ok(lines) };
    let (first, own) = (folder.board(1)?.address(), gateway.interface());
    lines.push(format!(
        "  https://{first}:7443 (dashboard) and published ports are reachable from this host"
    ));
    for chain in Gateway::closed_chains().await? {
        lines.extend([
            format!(
                "This host's firewall (`{chain}`) drops outbound traffic from the nodes. To \
                 allow it:"
            ),
            format!("  nft insert rule {chain} iifname {own} accept"),
            format!("  nft insert rule {chain} oifname {own} accept"),
        ]);
    }
    if resolvers::for_boards().is_none() {
        let text = "This host's DNS resolver is local only: nodes can reach IP addresses but cannot \
             resolve names.";
        lines.push(text.to_owned());
    }
    Ok(lines)
}

/// Starts a lab and waits until it is one cluster. Returns how long that took, from the start of
/// the boards' processes.
///
/// # Errors
/// If there is a lab already, or the cluster does not come up; what was started is then removed.
pub(crate) async fn up(folder: &LabFolder, boards: u8, kind: LabKind) -> Result<Duration> {
    if folder.exists() {
        bail!(
            "a lab already exists in {0}: remove it with `bramble lab down --dir {0}`",
            folder.path().display()
        );
    }
    let result = bring_up(folder, boards, kind).await;
    if result.is_err() {
        let kept = folder.keep_logs();
        down(folder).await.context("the lab failed to start and could not be removed")?;
        if let Some(logs) = kept {
            eprintln!("the nodes' logs are in {}", logs.display());
        }
    }
    result
}

async fn bring_up(folder: &LabFolder, count: u8, kind: LabKind) -> Result<Duration> {
    folder.create(count, kind).await?;
    let boards = folder.boards()?;
    let started = std::time::Instant::now();
    for board in &boards {
        board.start().await?;
    }
    wait_until_ready(&boards, kind, started).await?;
    Ok(started.elapsed())
}

/// Waits until every board answers and counts all of them Ready, if they are to be a cluster.
async fn wait_until_ready(
    boards: &[Board],
    kind: LabKind,
    started: std::time::Instant,
) -> Result<()> {
    for board in boards {
        loop {
            let ready = match kind.is_by_hand {
                true => board.answers().await.map(|()| boards.len()),
                false => board.ready_nodes().await,
            };
            if matches!(ready, Ok(ready) if ready == boards.len()) {
                break;
            }
            if started.elapsed() > UP_TIMEOUT {
                let seen = match ready {
                    Ok(ready) => format!("reports {ready} of {} nodes Ready", boards.len()),
                    Err(error) => format!("is not responding: {error:#}"),
                };
                bail!(
                    "no cluster after {} s: node {} {seen}",
                    UP_TIMEOUT.as_secs(),
                    board.number()
                );
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// Ends every board and removes all of the lab.
///
/// # Errors
/// If something cannot be removed; it is named.
pub(crate) async fn down(folder: &LabFolder) -> Result<()> {
    for board in folder.boards()? {
        board.kill().await?;
    }
    cgroup::remove(&folder.cgroup())?;
    folder.remove().await
}
