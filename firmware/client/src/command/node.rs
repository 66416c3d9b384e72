//! `bramble node …`

mod pending;
mod reset;
mod retire;

use anyhow::Result;
use bramble_api_types as types;
use clap::{Subcommand, ValueEnum};

use super::{
    human::short_id,
    node_logs::NodeLogs,
    output::{InspectFormat, ListFormat, Table, print, warn},
    ps::{self, TaskFormat},
    suggestion,
    values::labels,
};
use crate::api::{Client, Query, escape, is_not_found};

/// Nodes of the cluster.
#[derive(Debug, Subcommand)]
pub enum Node {
    /// List nodes
    #[command(alias = "list")]
    Ls {
        /// Filter by id, name, role, membership, label, node.label (key=value)
        #[arg(short, long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Show detailed information on nodes
    Inspect {
        /// IDs or hostnames (`self` for the connected node)
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        format: InspectFormat,
    },
    /// List the tasks on nodes
    Ps {
        /// IDs or hostnames (default: the connected node)
        #[arg(value_name = "NODE", default_value = "self")]
        nodes: Vec<String>,
        #[command(flatten)]
        format: TaskFormat,
    },
    /// Show a node's daemon log or kernel log
    Logs(NodeLogs),
    /// Change a node's labels, availability or role
    Update {
        /// ID or hostname
        node: String,
        /// Availability of the node
        #[arg(long)]
        availability: Option<Availability>,
        /// Pin the node's role
        #[arg(long)]
        role: Option<Role>,
        /// Add or change a label
        #[arg(long = "label-add", value_name = "KEY=VALUE")]
        labels_added: Vec<String>,
        /// Remove a label
        #[arg(long = "label-rm", value_name = "KEY")]
        labels_removed: Vec<String>,
    },
    /// Approve pending nodes that have no cluster key, or list them if none is specified
    #[command(alias = "admit")]
    Approve(pending::Approve),
    /// Make a pending node flicker its LED for 30 seconds
    Blink {
        /// Hostname or address
        node: String,
    },
    /// Reject pending nodes, or list the rejected ones if none is specified
    Reject(pending::Reject),
    /// Rename a node; constraints and backup targets with its old name keep working
    Rename {
        /// ID or hostname (`self` for the connected node)
        node: String,
        /// New hostname
        name: String,
    },
    /// Make a node leave the cluster and start as a new node; its files stay on its disk
    Reset(reset::Reset),
    /// Move the data, backups and vote of a node to another, and then remove it
    Retire(retire::Retire),
    /// Pin nodes as managers
    Promote {
        /// IDs or hostnames
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Pin nodes as workers
    Demote {
        /// IDs or hostnames
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Reboot nodes gracefully, moving their tasks to other nodes first
    Reboot {
        /// IDs or hostnames (`self` for the connected node)
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Power off nodes gracefully, moving their tasks to other nodes first
    PowerOff {
        /// IDs or hostnames (`self` for the connected node)
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Remove nodes from the cluster permanently
    #[command(alias = "remove")]
    Rm {
        /// IDs or hostnames
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        /// Remove nodes even if they are not down
        #[arg(short, long)]
        force: bool,
    },
}

/// Whether a node accepts tasks.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Availability {
    /// Accepts tasks
    Active,
    /// Keeps its tasks but accepts no new ones
    Pause,
    /// Moves its tasks to other nodes
    Drain,
}

/// A node's role in the cluster.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Role {
    /// Runs tasks and does not vote
    Worker,
    /// Also votes and can become the leader
    Manager,
}

impl Node {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls { filters, format } => list(client, &filters, &format).await,
            Self::Approve(approve) => approve.run(client).await,
            Self::Blink { node } => pending::blink(client, &node).await,
            Self::Reject(reject) => reject.run(client).await,
            Self::Rename { node, name } => rename(client, &node, &name).await,
            Self::Reset(reset) => reset.run(client).await,
            Self::Retire(retire) => retire.run(client).await,
            Self::Logs(logs) => logs.run(client).await,
            Self::Inspect { nodes, format } => {
                let mut paths = Vec::new();
                for node in &nodes {
                    paths.push(path(&resolve(client, node).await?));
                }
                format.inspect(client, paths, &Query::new()).await
            }
            Self::Ps { nodes, format } => {
                let mut filters = Vec::new();
                for node in &nodes {
                    let node = resolve(client, node).await?;
                    // Only a warning, because a removed node can still have tasks.
                    let found =
                        client.open(&format!("/nodes/{}", escape(&node)), &Query::new()).await;
                    if let Some(error) = found.err().filter(is_not_found) {
                        warn(&[suggestion::add(client, error).await.to_string()]);
                    }
                    filters.push(format!("node={node}"));
                }
                ps::list(client, filters, &format).await
            }
            Self::Update { node, availability, role, labels_added, labels_removed } => {
                let change = |spec: &mut types::node::NodeSpec| {
                    if let Some(availability) = availability {
                        spec.availability = format!("{availability:?}").to_lowercase();
                    }
                    if let Some(role) = role {
                        spec.role = format!("{role:?}").to_lowercase();
                    }
                    spec.labels.extend(labels(&labels_added));
                    spec.labels.retain(|name, _| !labels_removed.contains(name));
                };
                update(client, &node, change).await?;
                print(&format!("{node}\n"))
            }
            Self::Promote { nodes } => pin(client, &nodes, "manager").await,
            Self::Demote { nodes } => pin(client, &nodes, "worker").await,
            Self::Reboot { nodes } => power(client, &nodes, "reboot").await,
            Self::PowerOff { nodes } => power(client, &nodes, "off").await,
            Self::Rm { nodes, force } => {
                for node in &nodes {
                    remove(client, node, force).await?;
                }
                Ok(())
            }
        }
    }
}

async fn remove(client: &Client, name: &str, is_forced: bool) -> Result<()> {
    let node = resolve(client, name).await?;
    // An earlier release lacks the route. The removal itself reports any other error.
    let plan =
        client.get(&format!("/bramble/nodes/{}/removal-plan", escape(&node)), &Query::new()).await;
    let types::retirement::RemovalPlan { losses } = plan.unwrap_or_default();
    client.delete(&path(&node), &Query::new().with_flag("force", is_forced)).await?;
    warn(&Vec::from_iter(losses.iter().map(|loss| format!("abandoned with {name}: {loss}"))));
    print(&format!("{name}\n"))
}

/// Acts on the nodes in argument order.
async fn power(client: &Client, nodes: &[String], action: &str) -> Result<()> {
    for name in nodes {
        // Requests name a node by ID. The connected node may be in no cluster.
        let id = if name == "self" { own_id(client).await? } else { fetch(client, name).await?.id };
        let query = Query::new().with("node", id);
        client.trigger(&format!("/bramble/power/{action}"), &query).await?;
        print(&format!("{name}\n"))?;
    }
    Ok(())
}

async fn pin(client: &Client, nodes: &[String], role: &str) -> Result<()> {
    for node in nodes {
        let mut had_role = false;
        update(client, node, |spec| {
            had_role = spec.role == role;
            role.clone_into(&mut spec.role);
        })
        .await?;
        let action =
            if role == "manager" { "promoted to a manager" } else { "demoted to a worker" };
        let text = if had_role { format!("is already a {role}") } else { action.to_owned() };
        print(&format!("Node {node} {text} in the swarm.\n"))?;
    }
    Ok(())
}

/// Updates a node's specification.
pub(super) async fn update(
    client: &Client,
    name: &str,
    change: impl FnOnce(&mut types::node::NodeSpec),
) -> Result<()> {
    let mut node = fetch(client, name).await?;
    change(&mut node.spec);
    let query = Query::new().with("version", node.version.index.to_string());
    client.submit(&format!("{}/update", path(&node.id)), &query, &node.spec).await
}

/// Fetches a node by ID, hostname or `self`.
pub(super) async fn fetch(client: &Client, name: &str) -> Result<types::node::Node> {
    client.get(&path(&resolve(client, name).await?), &Query::new()).await
}

fn path(node: &str) -> String {
    format!("/nodes/{}", escape(node))
}

/// Resolves `self` to the connected node.
pub(super) async fn resolve(client: &Client, name: &str) -> Result<String> {
    if name == "self" { own_id(client).await } else { Ok(name.to_owned()) }
}

pub(super) async fn own_id(client: &Client) -> Result<String> {
    Ok(client.get::<types::system::SystemInfo>("/info", &Query::new()).await?.swarm.node_id)
}

async fn rename(client: &Client, node: &str, name: &str) -> Result<()> {
    let path = format!("/bramble/nodes/{}/rename", escape(&resolve(client, node).await?));
    client.trigger(&path, &Query::new().with("name", name)).await?;
    print(&format!("{name}\n"))
}

async fn list(client: &Client, filters: &[String], format: &ListFormat) -> Result<()> {
    let query = Query::new().with_filters(filters)?;
    let mut nodes: Vec<types::node::Node> = client.get("/nodes", &query).await?;
    let own = own_id(client).await?;
    nodes.sort_by(|one, other| one.description.hostname.cmp(&other.description.hostname));
    let mut table = Table::new(&[
        ("ID", "Mark"),
        ("HOSTNAME", "Hostname"),
        ("STATUS", "Status"),
        ("AVAILABILITY", "Availability"),
        ("MANAGER STATUS", "ManagerStatus"),
        ("ADDRESS", "Address"),
        ("ENGINE VERSION", "EngineVersion"),
    ]);
    for node in nodes {
        let manager = node
            .manager_status
            .as_ref()
            .map(|status| if status.leader { "leader" } else { status.reachability.as_str() });
        let is_own = node.id == own;
        let availability = if node.witness { "witness" } else { node.spec.availability.as_str() };
        let id = if format.no_trunc { node.id.as_str() } else { short_id(&node.id) };
        table.row([
            ("Mark", format!("{id}{}", if is_own { " *" } else { "" })),
            ("ID", node.id.clone()),
            ("Self", is_own.to_string()),
            ("Hostname", node.description.hostname),
            ("Status", super::human::capitalized(node.status.state.as_str())),
            ("Availability", super::human::capitalized(availability)),
            ("ManagerStatus", super::human::capitalized(manager.unwrap_or_default())),
            ("Address", node.status.addr),
            ("EngineVersion", node.description.engine.engine_version),
        ]);
    }
    table.print(format)
}
