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
    /// The lab's folder
    #[arg(long, global = true, default_value = DEFAULT_FOLDER, value_name = "DIR")]
    dir: PathBuf,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start a cluster of virtual boards; returns when every board is Ready
    Up {
        /// How many boards
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=i64::from(BOARDS_MAX)))]
        boards: u8,
        /// Keep the boards in: no way out, and none to them but their sockets and `lab exec`
        #[arg(long)]
        isolated: bool,
        /// Boards that know nothing of each other: `docker swarm init` and `join` make them a cluster
        #[arg(long)]
        by_hand: bool,
        /// Do not print where the boards can be reached from this machine
        #[arg(long)]
        no_dashboard: bool,
    },
    /// List the boards
    Ls {
        /// `table` or `json`
        #[arg(long, default_value = "table")]
        format: table::Format,
    },
    /// Stop all boards and remove the lab with its data
    Down,
    /// Print the shell command that points `docker` at a board
    Env {
        /// Which board
        board: u8,
    },
    /// Pull a board's network cable
    Cut {
        /// Which board
        board: u8,
    },
    /// Plug a board's network cable in again
    Heal {
        /// Which board
        board: u8,
    },
    /// Cut a board's power: ends all its processes at once, keeps its data
    Kill {
        /// Which board
        board: u8,
    },
    /// Give a board power again
    Start {
        /// Which board
        board: u8,
    },
    /// Kill a board's daemon only; its containers stay up
    Crash {
        /// Which board
        board: u8,
    },
    /// Run a command on a board's network (`bramble lab exec 1 -- curl http://10.67.0.2:8000`)
    Exec {
        /// Which board
        board: u8,
        /// What to run
        #[arg(required = true, last = true)]
        command: Vec<String>,
    },
    /// What a board's process 1 does before it becomes the keeper
    #[command(hide = true)]
    Boot {
        /// Which board
        board: u8,
    },
    /// Enters the namespaces of a board and starts its process 1
    #[command(hide = true)]
    PowerOn {
        /// Which board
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
                "the lab makes network namespaces and containers, so it needs root: run it with sudo"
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
                true => format!("{boards} boards are up, after {took:.1} s, and in no cluster yet"),
                false => format!("{boards} boards are one cluster, after {took:.1} s"),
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
    lines.push(format!("  https://{first}:7443 and the services' ports, in a browser here"));
    for chain in Gateway::closed_chains().await? {
        lines.extend([
            format!(
                "This machine's firewall (`{chain}`) drops what boards send out. To let it pass:"
            ),
            format!("  nft insert rule {chain} iifname {own} accept"),
            format!("  nft insert rule {chain} oifname {own} accept"),
        ]);
    }
    if resolvers::for_boards().is_none() {
        let text = "This machine's resolver answers it alone: boards find addresses, but no names.";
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
            "there is a lab in {0}: `bramble lab down --dir {0}` removes it",
            folder.path().display()
        );
    }
    let result = bring_up(folder, boards, kind).await;
    if result.is_err() {
        let kept = folder.keep_logs();
        down(folder).await.context("the lab did not come up, and could not be removed")?;
        if let Some(logs) = kept {
            eprintln!("the boards' logs are in {}", logs.display());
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
                    Ok(ready) => format!("sees {ready} of {} boards Ready", boards.len()),
                    Err(error) => format!("does not answer: {error:#}"),
                };
                bail!(
                    "no cluster after {} s: board {} {seen}",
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
