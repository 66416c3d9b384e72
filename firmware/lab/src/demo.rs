//! The demo: a cluster of virtual nodes, a service, a lost node, recovery.

use std::{
    io::{IsTerminal, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use bramble_api_types::overview::ClusterOverview;
use bramble_client::{Query, load_image, write_whoami_image};
use clap::Args;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    command,
    directory::{LabDirectory, LabKind},
    node::Node,
    overview::{leader, ready_nodes},
};

const DIRECTORY: &str = "/run/bramble-demo";
const REPLICAS: usize = 6;
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a terminal shows the table between two steps.
const PAUSE: Duration = Duration::from_secs(4);

/// Demonstrate failover on a cluster of virtual nodes
#[derive(Debug, Args)]
pub struct Demo {
    /// Number of nodes
    #[arg(long, alias = "boards", value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=20))]
    nodes: u8,
    /// Exit after the recovery instead of waiting for Ctrl-C
    #[arg(long)]
    once: bool,
    /// Directory for the demo nodes' files
    #[arg(long, default_value = DIRECTORY, value_name = "DIR")]
    dir: PathBuf,
}

impl Demo {
    /// Runs the demo and leaves nothing behind.
    ///
    /// # Errors
    /// If a step fails; the nodes are still removed.
    pub fn run(self) -> Result<()> {
        if !nix::unistd::geteuid().is_root() {
            bail!(
                "the demo needs root to create network namespaces and containers: run it with sudo"
            );
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(self.run_until_interrupted())
    }

    async fn run_until_interrupted(self) -> Result<()> {
        let directory = LabDirectory::new(&self.dir);
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let result = tokio::select! {
            result = self.show(&directory) => result,
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
        };
        println!("\nremoving the nodes");
        command::down(&directory).await?;
        result
    }

    async fn show(&self, directory: &LabDirectory) -> Result<()> {
        println!("starting {} nodes, configured only with a shared cluster key", self.nodes);
        let took = command::up(directory, self.nodes, LabKind::default()).await?;
        println!(
            "the nodes discovered each other and formed a cluster in {:.1} s",
            took.as_secs_f64()
        );
        let nodes = directory.nodes()?;
        deploy(&nodes, directory.path()).await?;
        println!("{REPLICAS} replicas of the built-in service `whoami`:");
        watch(&nodes, &nodes, PAUSE).await?;

        let overview = nodes[0].overview().await?;
        let leader = &leader(&overview).context("the cluster has no leader")?.hostname;
        let (victims, rest): (Vec<_>, Vec<_>) =
            nodes.iter().cloned().partition(|node| node.hostname() == *leader);
        let victim = victims.first().context("the leader is not a demo node")?;
        println!("unplugging the network cable of {}, the leader", victim.hostname());
        let cut = Instant::now();
        victim.set_cable(false).await?;
        wait_for_replicas(&rest[0], Some(victim), "the replicas to be rescheduled").await?;
        let took = cut.elapsed().as_secs_f64();
        println!(
            "all {REPLICAS} replicas are running on the other nodes {took:.2} s after the cable \
             was unplugged"
        );
        watch(&nodes, &rest, PAUSE).await?;

        println!("plugging the cable back in");
        victim.set_cable(true).await?;
        wait_until("the node to rejoin", &rest[0], |overview| ready_nodes(overview) == nodes.len())
            .await?;
        println!("{} has rejoined the cluster; tasks are rebalanced gradually", victim.hostname());
        if self.once || !std::io::stdout().is_terminal() {
            return watch(&nodes, &nodes, Duration::ZERO).await;
        }
        println!("press Ctrl-C to stop the demo");
        watch(&nodes, &nodes, Duration::MAX).await
    }
}

/// Shows the live table for a while; prints it once where there is no terminal.
async fn watch(nodes: &[Node], observers: &[Node], pause: Duration) -> Result<()> {
    let started = Instant::now();
    loop {
        let table = table(nodes, observers).await;
        print!("{table}");
        std::io::stdout().flush()?;
        if started.elapsed() >= pause || !std::io::stdout().is_terminal() {
            return Ok(());
        }
        tokio::time::sleep(REDRAW_INTERVAL).await;
        // Back up to the table's first line and clear from there.
        print!("\x1b[{}A\x1b[J", table.lines().count());
    }
}

/// Loads the image built from this executable and creates the service.
async fn deploy(nodes: &[Node], directory: &Path) -> Result<()> {
    let node = nodes.first().context("the demo has no nodes")?;
    let client = node.client()?;
    let archive = directory.join("whoami.tar");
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
    client.post::<IgnoredAny>("/services/create", &Query::new(), &service).await?;
    wait_for_replicas(node, None, "the replicas to start").await
}

/// Waits until all replicas run, none of them on `excluded`.
async fn wait_for_replicas(
    observer: &Node,
    excluded: Option<&Node>,
    description: &str,
) -> Result<()> {
    let excluded = excluded.map(Node::hostname);
    wait_until(description, observer, |overview| {
        let nodes = overview.nodes.iter().filter(|node| Some(&node.hostname) != excluded.as_ref());
        nodes.map(|node| node.tasks_running).sum::<usize>() == REPLICAS
    })
    .await
}

async fn wait_until(
    description: &str,
    observer: &Node,
    condition: impl Fn(&ClusterOverview) -> bool,
) -> Result<()> {
    let started = Instant::now();
    while !observer.overview().await.is_ok_and(|overview| condition(&overview)) {
        if started.elapsed() > STEP_TIMEOUT {
            bail!("timed out waiting for {description} after {} s", STEP_TIMEOUT.as_secs());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The cluster as the first responding observer sees it.
async fn table(nodes: &[Node], observers: &[Node]) -> String {
    let mut table = line(["NODE", "ADDRESS", "STATUS", "ROLE", "TASKS", "TEMPERATURE"]);
    for observer in observers {
        if let Ok(overview) = observer.overview().await {
            table.extend(nodes.iter().filter_map(|node| row(node, &overview)));
            break;
        }
    }
    table
}

fn row(node: &Node, overview: &ClusterOverview) -> Option<String> {
    let (hostname, address) = (node.hostname(), node.address().to_string());
    let node = overview.nodes.iter().find(|node| node.hostname == hostname)?;
    let temperature =
        match node.sensor_readings.as_ref().and_then(|readings| readings.temperature_celsius) {
            Some(degrees) => format!("{degrees:.1} °C"),
            None => "no sensor".to_owned(),
        };
    let tasks = node.tasks_running.to_string();
    Some(line([&hostname, &address, node.state.as_str(), node.role.as_str(), &tasks, &temperature]))
}

fn line([node, address, status, role, tasks, temperature]: [&str; 6]) -> String {
    format!("  {node:<10}{address:<12}{status:<10}{role:<12}{tasks:<8}{temperature}\n")
}
