//! `bramble cluster …`

mod backup;
mod credential;
pub(super) mod recovery_key;

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use bramble_api_types::{
    node::NodeRole,
    overview::{ClusterOverview, NodeReport},
    swarm::{NewKey, Swarm},
};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;

use super::{
    human::{binary_size, capitalized, duration},
    output::{InspectFormat, ListFormat, Table, print},
};
use crate::api::{Client, Query, next_chunk, read};

/// The subcommands of `bramble cluster`.
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Show the leader, the managers and the status of each node
    Info {
        #[command(flatten)]
        format: InspectFormat,
    },
    /// Generate and print a cluster key; nodes with the same key form one cluster
    Key {
        /// Replace the cluster's key, join tokens and CA, invalidating the old ones. Current nodes
        /// keep running and receive the new ones automatically
        #[arg(long)]
        rotate: bool,
    },
    /// Stream cluster events, one JSON object per line
    Watch,
    /// Show the cluster's Swarm object
    Inspect {
        #[command(flatten)]
        format: InspectFormat,
    },
    /// Show or rotate the token for joining over a routed network
    JoinToken {
        /// Role of the joining node
        role: Role,
        /// Rotate the token, invalidating the old one
        #[arg(long)]
        rotate: bool,
        /// Print only the token
        #[arg(short, long)]
        quiet: bool,
    },
    /// Update the cluster's settings
    Update(Update),
    /// Manage client credentials
    #[command(subcommand, aliases = ["access", "credentials"])]
    Credential(credential::Credential),
    /// Generate the recovery key that encrypts backups
    RecoveryKey {
        /// File to create (default: print the key)
        file: Option<PathBuf>,
    },
    /// Write the cluster's state and own images to an encrypted file
    Backup(backup::Backup),
    /// Restore a cluster backup into an empty cluster
    Restore(backup::Restore),
    /// Remove this node from its cluster
    Leave {
        /// Leave even if this node is a manager
        #[arg(short, long)]
        force: bool,
    },
}

/// The settings to change.
#[derive(Debug, Default, PartialEq, Args)]
pub struct Update {
    /// Number of stopped tasks to keep per replica slot
    #[arg(long, value_name = "COUNT")]
    task_history_limit: Option<i64>,
    /// Address pool for new networks, in CIDR notation (repeatable, used in order)
    #[arg(long = "default-addr-pool", value_name = "SUBNET")]
    address_pools: Vec<String>,
    /// Subnet prefix length for new networks
    #[arg(long = "default-addr-pool-mask-length", value_name = "BITS")]
    subnet_size: Option<u8>,
    /// Floating IP, held by one node at a time, for your router's port forwarding ("" removes
    /// it)
    #[arg(long, alias = "shared-address", value_name = "ADDRESS")]
    floating_ip: Option<String>,
    /// Pause service and OS updates until this is set to `false`
    #[arg(long, value_name = "BOOL")]
    hold_updates: Option<bool>,
}

/// The role of a joining node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Runs tasks
    Worker,
    /// Also votes and can become the leader
    Manager,
}

impl Cluster {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Info { format } => info(client, &format).await,
            Self::Key { rotate } => {
                let key = generate_key()?;
                if rotate {
                    replace_keys(client, &key).await?;
                }
                print(&format!("{key}\n"))
            }
            Self::Watch => watch(client).await,
            Self::Inspect { format } => {
                format.inspect(client, ["/swarm".to_owned()], &Query::new()).await
            }
            Self::JoinToken { role, rotate, quiet } => {
                join_token(client, role, rotate, quiet).await
            }
            Self::Update(changes) if changes == Update::default() => {
                print("Nothing was changed: see `bramble cluster update --help` for options.\n")
            }
            Self::Update(changes) => {
                let mut swarm: Swarm = client.get("/swarm", &Query::new()).await?;
                let spec = &mut swarm.spec;
                if changes.task_history_limit.is_some() {
                    spec.orchestration.task_history_retention_limit = changes.task_history_limit;
                }
                spec.default_addr_pool = Some(changes.address_pools).filter(|it| !it.is_empty());
                spec.subnet_size = changes.subnet_size;
                spec.floating_ip = changes.floating_ip;
                spec.hold_updates = changes.hold_updates;
                update(client, &swarm, Query::new()).await?;
                print("Cluster updated.\n")
            }
            Self::Credential(verb) => verb.run(client).await,
            Self::RecoveryKey { file } => recovery_key::create(file.as_deref()),
            Self::Backup(verb) => verb.run(client).await,
            Self::Restore(verb) => verb.run(client).await,
            Self::Leave { force } => {
                let query = Query::new().with_flag("force", force);
                client.submit("/swarm/leave", &query, &()).await?;
                print("The node left the cluster.\n")
            }
        }
    }
}

/// Generates 32 random bytes, hex-encoded for `bramble.toml`.
pub(super) fn generate_key() -> Result<String> {
    let mut key = [0; 32];
    getrandom::fill(&mut key)
        .map_err(|error| anyhow!("failed to generate a cluster key: {error}"))?;
    Ok(hex::encode(key))
}

async fn replace_keys(client: &Client, key: &str) -> Result<()> {
    client.submit("/bramble/keys", &Query::new(), &NewKey { key: key.to_owned() }).await?;
    eprintln!(
        "Rotated the cluster key, join tokens and CA. Put the new key in each node's \
         bramble.toml: a node needs it to rejoin after losing its data."
    );
    Ok(())
}

async fn update(client: &Client, swarm: &Swarm, query: Query) -> Result<()> {
    let query = query.with("version", swarm.version.index.to_string());
    client.submit("/swarm/update", &query, &swarm.spec).await
}

async fn join_token(client: &Client, role: Role, rotate: bool, quiet: bool) -> Result<()> {
    let mut swarm: Swarm = client.get("/swarm", &Query::new()).await?;
    if rotate {
        let parameter = match role {
            Role::Worker => "rotateWorkerToken",
            Role::Manager => "rotateManagerToken",
        };
        update(client, &swarm, Query::new().with(parameter, "true")).await?;
        swarm = client.get("/swarm", &Query::new()).await?;
    }
    let tokens = swarm.join_tokens.context(
        "permission denied: this client credential is read-only and cannot read join tokens",
    )?;
    let token = match role {
        Role::Worker => tokens.worker,
        Role::Manager => tokens.manager,
    };
    if quiet {
        return print(&format!("{token}\n"));
    }
    let overview: ClusterOverview = client.get("/bramble/cluster", &Query::new()).await?;
    let leader = overview.nodes.iter().find(|node| node.role == NodeRole::Leader);
    let address = leader.and_then(|node| node.addresses.first()).map_or("ADDRESS:7420", |it| it);
    let role = if role == Role::Worker { "worker" } else { "manager" };
    print(&format!(
        "To add a {role} to this cluster, put this in its bramble.toml:\n\n    [cluster]\n    \
         token = \"{token}\"\n    join = [\"{address}\"]\n\n"
    ))
}

async fn watch(client: &Client) -> Result<()> {
    let mut body = client.open("/bramble/events", &Query::new()).await?.into_body();
    while let Some(chunk) =
        next_chunk(&mut body).await.context("the event stream was interrupted")?
    {
        print(&String::from_utf8_lossy(&chunk))?;
    }
    Ok(())
}

async fn info(client: &Client, format: &InspectFormat) -> Result<()> {
    let node: NodeReport = client.get("/bramble/board", &Query::new()).await?;
    let (raw, error) = match client.get("/bramble/cluster", &Query::new()).await {
        Ok(raw) => (raw, None),
        Err(error) if !node.is_member => return print(&format!("{error}\n")),
        Err(error) => (Value::Null, Some(error)),
    };
    let list = if error.is_none() { super::problems::fetch(client).await? } else { None };
    format.print(&raw, || {
        let overview = error.map_or_else(|| read(&raw), Err)?;
        print(&headline(&overview))?;
        nodes(&overview).print(&ListFormat::default())?;
        print(&super::problems::describe(
            &list.unwrap_or_default().problems,
            jiff::Timestamp::now(),
        ))
    })
}

fn headline(overview: &ClusterOverview) -> String {
    let consensus = &overview.consensus;
    let leader = overview.nodes.iter().find(|node| Some(&node.id) == consensus.leader.as_ref());
    let mut text = format!(
        "Cluster: {}\nLeader: {} (term {})\nManagers: {}, {} of them reachable\n",
        overview.id.as_deref().unwrap_or("none"),
        leader.map_or("none", |node| &node.hostname),
        consensus.term,
        consensus.voters.len(),
        consensus.reachable.len(),
    );
    if !consensus.has_quorum {
        let age = consensus.state_age_seconds;
        let age = duration(std::time::Duration::try_from_secs_f64(age).unwrap_or_default());
        text.push_str(&format!("No quorum. The state below is {} old.\n", age.to_lowercase()));
    }
    text.push('\n');
    text
}

fn nodes(overview: &ClusterOverview) -> Table {
    let mut table = Table::new(&[
        ("NODE", "Hostname"),
        ("STATUS", "Status"),
        ("ROLE", "Role"),
        ("AVAILABILITY", "Availability"),
        ("TASKS", "Tasks"),
        ("CPU", "Cpu"),
        ("MEMORY", "Memory"),
        ("TEMPERATURE", "Temperature"),
    ]);
    for node in &overview.nodes {
        let readings = node.sensor_readings.as_ref();
        let number = |value: Option<f64>, unit: &str| {
            value.map_or_else(|| "-".to_owned(), |value| format!("{value:.1}{unit}"))
        };
        let memory = readings.map(|it| {
            format!(
                "{} / {}",
                binary_size(it.memory_used_bytes),
                binary_size(it.memory_total_bytes)
            )
        });
        table.row([
            ("ID", node.id.clone()),
            ("Hostname", node.hostname.clone()),
            ("Status", capitalized(node.state.as_str())),
            ("Role", capitalized(node.role.as_str())),
            ("Availability", capitalized(node.availability.as_str())),
            ("Tasks", node.tasks_running.to_string()),
            ("Cpu", number(readings.map(|it| it.cpu_percent), "%")),
            ("Memory", memory.unwrap_or_else(|| "-".to_owned())),
            ("Temperature", number(readings.and_then(|it| it.temperature_celsius), " °C")),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_overview_names_the_leader_and_what_is_missing() -> Result<()> {
        let overview = json!({
            "id": "c",
            "consensus": {
                "leader": "n", "term": 4, "voters": ["n", "m", "o"], "reachable": ["n"],
                "has_quorum": false, "state_age_seconds": 61.5,
            },
            "nodes": [{
                "id": "n", "hostname": "pi-1", "state": "ready", "role": "leader",
                "availability": "active", "tasks_running": 3,
                "vitals": {"cpu_percent": 12.5, "temperature_celsius": null},
            }],
        });
        let overview: ClusterOverview = read(&overview)?;
        assert_eq!(
            headline(&overview),
            "Cluster: c\nLeader: pi-1 (term 4)\nManagers: 3, 1 of them reachable\nNo quorum. The \
             state below is about a minute old.\n\n"
        );
        let format = ListFormat {
            format: Some("{{.Hostname}} {{.Role}} {{.Tasks}} {{.Cpu}} {{.Temperature}}".into()),
            ..ListFormat::default()
        };
        assert_eq!(nodes(&overview).render(&format)?, "pi-1 Leader 3 12.5% -\n");
        Ok(())
    }
}
