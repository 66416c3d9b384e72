//! The demonstration: a cluster of virtual boards, a service, a lost board, recovery.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use bramble_client::{Query, load_image, write_whoami_image};
use clap::Args;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use crate::lab::{self, Board, LabFolder, LabKind};

/// Where the demonstration's lab lives.
const FOLDER: &str = "/run/bramble-demo";
/// How many replicas the service has.
const REPLICAS: usize = 6;
/// How long a step may take before the demonstration gives up.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often the table is drawn.
const REDRAW: Duration = Duration::from_millis(250);
/// How often recovery is looked at.
const GLANCE: Duration = Duration::from_millis(10);
/// For how long a table stands between two steps, on a terminal.
const PAUSE: Duration = Duration::from_secs(4);

/// Demonstrate failover on a cluster of virtual nodes
#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=20))]
    boards: u8,
    /// Exit after the recovery instead of waiting for Ctrl-C
    #[arg(long)]
    once: bool,
    /// Directory for the demo nodes' files
    #[arg(long, default_value = FOLDER, value_name = "DIR")]
    dir: PathBuf,
}

impl Demo {
    /// Runs the demonstration and leaves nothing behind.
    ///
    /// # Errors
    /// If a step fails; the boards are removed all the same.
    pub(crate) fn run(self) -> Result<()> {
        if !nix::unistd::geteuid().is_root() {
            bail!(
                "the demo needs root to create network namespaces and containers: run it with sudo"
            );
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(self.run_until_interrupted())
    }

    async fn run_until_interrupted(self) -> Result<()> {
        let folder = LabFolder::new(&self.dir);
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let result = tokio::select! {
            result = self.show(&folder) => result,
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
        };
        println!("\nremoving the nodes");
        lab::down(&folder).await?;
        result
    }

    async fn show(&self, folder: &LabFolder) -> Result<()> {
        println!("starting {} nodes, configured only with a shared cluster key", self.boards);
        let took = lab::up(folder, self.boards, LabKind::default()).await?;
        println!(
            "the nodes discovered each other and formed a cluster in {:.1} s",
            took.as_secs_f64()
        );
        let boards = folder.boards()?;
        let (_, witness) = boards.split_first().context("the demo has no nodes")?;
        let witness = witness.first().context("the demo needs at least two nodes")?;
        deploy(&boards, folder.path()).await?;
        println!("{REPLICAS} replicas of the built-in service `whoami`:");
        self.watch(&boards, &boards, PAUSE).await?;

        let leader = leader(witness).await?;
        let victim = find(&boards, leader)?;
        let rest: Vec<Board> =
            boards.iter().filter(|board| board.number() != leader).cloned().collect();
        println!("unplugging the network cable of {}, the leader", victim.hostname());
        let cut = Instant::now();
        victim.set_cable(false).await?;
        let recovered = recovery(&rest, victim).await?;
        let took = recovered.duration_since(cut).as_secs_f64();
        println!(
            "all {REPLICAS} replicas are running on the other nodes {took:.2} s after the cable \
             was unplugged"
        );
        self.watch(&boards, &rest, PAUSE).await?;

        println!("plugging the cable back in");
        victim.set_cable(true).await?;
        until("the node to rejoin", || async { boards_ready(&rest).await == Some(boards.len()) })
            .await?;
        println!("{} has rejoined the cluster; tasks are rebalanced gradually", victim.hostname());
        if self.once || !std::io::stdout().is_terminal() {
            return print_table(&boards, &boards).await;
        }
        println!("press Ctrl-C to stop the demo");
        self.watch(&boards, &boards, Duration::MAX).await
    }

    /// Shows the live table for a while; prints it once where there is no terminal.
    async fn watch(&self, boards: &[Board], witnesses: &[Board], pause: Duration) -> Result<()> {
        if !std::io::stdout().is_terminal() {
            return print_table(boards, witnesses).await;
        }
        let began = Instant::now();
        loop {
            let table = table(boards, witnesses).await?;
            print!("{table}");
            std::io::stdout().flush()?;
            if began.elapsed() >= pause {
                return Ok(());
            }
            tokio::time::sleep(REDRAW).await;
            // Back up to the table's first line and clear from there.
            print!("\x1b[{}A\x1b[J", table.lines().count());
        }
    }
}

/// Loads the image made of this very binary and creates the service.
async fn deploy(boards: &[Board], folder: &Path) -> Result<()> {
    let board = boards.first().context("the demo has no nodes")?;
    let client = board.client()?;
    let archive = folder.join("whoami.tar");
    write_whoami_image(&archive).context("cannot build the whoami image")?;
    load_image(&client, &archive).await.context("cannot load the whoami image")?;
    let service = json!({
        "Name": "whoami",
        "TaskTemplate": {
            "ContainerSpec": {"Image": "whoami"},
            "Networks": [{"Target": "host"}],
        },
        "Mode": {"Replicated": {"Replicas": REPLICAS}},
    });
    client.post::<Value>("/services/create", &Query::new(), &service).await?;
    until("the replicas to start", || async {
        running(board).await.is_some_and(|tasks| tasks.values().sum::<usize>() == REPLICAS)
    })
    .await
}

/// When all replicas run on boards other than `victim`.
async fn recovery(rest: &[Board], victim: &Board) -> Result<Instant> {
    let witness = rest.first().context("no node remains")?;
    until("the replicas to be rescheduled", || async {
        running(witness).await.is_some_and(|tasks| {
            !tasks.contains_key(&victim.hostname()) && tasks.values().sum::<usize>() == REPLICAS
        })
    })
    .await?;
    Ok(Instant::now())
}

async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) -> Result<()> {
    let began = Instant::now();
    while !holds().await {
        if began.elapsed() > PATIENCE {
            bail!("timed out waiting for {what} after {} s", PATIENCE.as_secs());
        }
        tokio::time::sleep(GLANCE).await;
    }
    Ok(())
}

/// How many tasks run on each board that should, by host name, as `board` sees it.
async fn running(board: &Board) -> Option<BTreeMap<String, usize>> {
    let client = board.client().ok()?;
    let cluster: Value = client.get("/bramble/cluster", &Query::new()).await.ok()?;
    let running = |node: &Value| {
        let count = usize::try_from(node["tasks_running"].as_u64()?).ok()?;
        Some((node["hostname"].as_str()?.to_owned(), count))
    };
    cluster["nodes"]
        .as_array()?
        .iter()
        .map(running)
        .filter(|it| !matches!(it, Some((_, 0))))
        .collect()
}

async fn boards_ready(witnesses: &[Board]) -> Option<usize> {
    witnesses.first()?.ready_nodes().await.ok()
}

/// The number of the board that leads.
async fn leader(witness: &Board) -> Result<u8> {
    let nodes: Value = witness.client()?.get("/nodes", &Query::new()).await?;
    let nodes = nodes.as_array().context("invalid response: expected a list")?;
    let leader = nodes.iter().find(|node| node["ManagerStatus"]["Leader"] == true);
    let hostname = leader.context("the cluster has no leader")?["Description"]["Hostname"].as_str();
    hostname
        .and_then(|name| name.strip_prefix("board")?.parse().ok())
        .context("the leader has no hostname")
}

fn find(boards: &[Board], number: u8) -> Result<&Board> {
    boards.iter().find(|board| board.number() == number).context("the leader is not a demo node")
}

async fn print_table(boards: &[Board], witnesses: &[Board]) -> Result<()> {
    print!("{}", table(boards, witnesses).await?);
    Ok(())
}

/// The cluster as the first board that answers sees it.
async fn table(boards: &[Board], witnesses: &[Board]) -> Result<String> {
    let mut lines = vec![format!(
        "  {:<10}{:<12}{:<10}{:<12}{:<8}TEMPERATURE",
        "NODE", "ADDRESS", "STATUS", "ROLE", "TASKS"
    )];
    for witness in witnesses {
        let client = witness.client()?;
        let nodes = client.get::<Value>("/nodes", &Query::new()).await;
        let (Ok(nodes), Some(tasks)) = (nodes, running(witness).await) else { continue };
        let vitals =
            client.get::<Value>("/bramble/vitals", &Query::new()).await.unwrap_or_default();
        for board in boards {
            lines.push(row(board, &nodes, &tasks, &vitals));
        }
        break;
    }
    Ok(lines.join("\n") + "\n")
}

fn row(board: &Board, nodes: &Value, tasks: &BTreeMap<String, usize>, vitals: &Value) -> String {
    let hostname = board.hostname();
    let is_it = |node: &&Value| node["Description"]["Hostname"] == hostname.as_str();
    let node = nodes.as_array().and_then(|nodes| nodes.iter().find(is_it));
    let node = node.cloned().unwrap_or_default();
    let status = node["Status"]["State"].as_str().unwrap_or("unknown").to_owned();
    let role = match (&node["ManagerStatus"]["Leader"], node["Spec"]["Role"].as_str()) {
        (Value::Bool(true), _) => "leader",
        (_, Some("manager")) => "manager",
        _ => "worker",
    };
    let id = node["ID"].as_str().unwrap_or_default();
    let temperature = match vitals[id]["temperature_celsius"].as_f64() {
        Some(degrees) => format!("{degrees:.1} °C"),
        None => "no sensor".to_owned(),
    };
    let count = tasks.get(&hostname).copied().unwrap_or(0);
    format!(
        "  {hostname:<10}{:<12}{status:<10}{role:<12}{count:<8}{temperature}",
        board.address().to_string()
    )
}
