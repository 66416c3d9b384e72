//! `bramble stack ls`, `history`, `rollback`, `stop`, `start` and `restart`.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, anyhow};
use bramble_api_types::{
    enum_names::{NodeState, TaskState},
    node::Node,
    service::STACK_LABEL,
    stack::{Accepted, ListedStack, Revision},
};
use clap::Subcommand;
use hyper::Method;

use super::{
    updates,
    waiting::{Deployment, path},
};
use crate::{
    api::{Client, Query, no_body},
    command::{
        human,
        output::{ListFormat, Table, print, warn},
        ps,
        service::WaitOptions,
        suggestion,
    },
};

/// Commands for stored stacks.
#[derive(Debug, Subcommand)]
pub enum Stored {
    /// List the stored revisions of a stack
    History {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Restore an earlier revision with its images, secrets and configs; volumes only with --with-data
    Rollback {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        /// Revision number (default: the newest earlier revision that did not fail)
        revision: Option<u64>,
        /// Return to the checkpoint of the last update, with its data; the newer files are kept
        #[arg(long, conflicts_with = "revision")]
        with_data: bool,
        /// Do not prompt for confirmation
        #[arg(short, long, requires = "with_data")]
        yes: bool,
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Stop all tasks of a stack, and keep its services, ports and data
    Stop {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Restart the services of a stack in dependency order, with the same images and settings
    Restart {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Start a stopped stack
    Start {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        #[command(flatten)]
        wait: WaitOptions,
    },
}

impl Stored {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::History { name, format } => history(client, &name, &format).await,
            Self::Rollback { name, with_data: true, yes, wait, .. } => {
                updates::roll_back(client, &name, yes, wait).await?;
                converge(client, name, wait)
                    .await
                    .context("the stack was rolled back, but it is not running")
            }
            Self::Rollback { name, revision, wait, .. } => {
                let query =
                    Query::new().with_optional("revision", revision.map(|it| it.to_string()));
                let accepted: Accepted =
                    client.call(Method::POST, &path(&name, "rollback"), &query, no_body()).await?;
                warn(&accepted.warnings);
                print(&format!("Rolled back {name} as revision {}\n", accepted.revision))?;
                let (operation, is_quiet) = (accepted.operation, wait.quiet);
                let rollback = Deployment { name, operation, is_quiet, ..Deployment::default() };
                if wait.detach { Ok(()) } else { rollback.finish(client).await }
            }
            Self::Stop { name, wait } => {
                client.trigger(&path(&name, "stop"), &Query::new()).await?;
                if !wait.detach {
                    until_stopped(client, &name).await?;
                }
                print(&format!("{name}\n"))
            }
            Self::Restart { name, wait } => {
                let response = client.trigger(&path(&name, "restart"), &Query::new()).await;
                response.map_err(updates::explain_missing_route)?;
                print(&format!("{name}\n"))?;
                converge(client, name, wait).await
            }
            Self::Start { name, wait } => {
                client.trigger(&path(&name, "start"), &Query::new()).await?;
                print(&format!("{name}\n"))?;
                converge(client, name, wait).await
            }
        }
    }
}

pub(super) async fn list(client: &Client, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("NAME", "Name"),
        ("SERVICES", "Services"),
        ("REVISION", "Revision"),
        ("STATE", "State"),
    ]);
    for stack in client.get::<Vec<ListedStack>>("/bramble/stacks", &Query::new()).await? {
        table.row([
            ("Name", stack.name),
            ("Services", stack.services.to_string()),
            ("Revision", stack.revision.map_or_else(|| "-".to_owned(), |it| it.to_string())),
            ("State", if stack.stopped { "stopped" } else { "active" }.to_owned()),
        ]);
    }
    table.print(format)
}

/// Listing an unknown stack is not an error, because scripts wait for a removed one to be empty.
pub(super) async fn warn_if_missing(client: &Client, name: &str) {
    let stacks = client.get::<Vec<ListedStack>>("/bramble/stacks", &Query::new()).await;
    if stacks.is_ok_and(|all| all.iter().all(|stack| stack.name != name)) {
        warn(&[suggestion::add(client, anyhow!("no such stack: {name}")).await.to_string()]);
    }
}

async fn history(client: &Client, name: &str, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("REVISION", "Revision"),
        ("CREATED", "CreatedSince"),
        ("ACTION", "Action"),
        ("OUTCOME", "Outcome"),
        ("IMAGES", "Images"),
    ]);
    for it in client.get::<Vec<Revision>>(&path(name, "history"), &Query::new()).await? {
        let images: BTreeSet<_> =
            it.images.values().map(|it| human::image_without_digest(it)).collect();
        table.row([
            ("Revision", it.revision.to_string()),
            ("CreatedSince", human::ago(&it.created_at, jiff::Timestamp::now())),
            ("CreatedAt", it.created_at),
            (
                "Action",
                it.restores.map_or_else(|| "deploy".to_owned(), |it| format!("rollback to {it}")),
            ),
            ("Outcome", it.outcome.to_string()),
            ("Error", it.error.unwrap_or_default()),
            ("Images", Vec::from_iter(images).join(", ")),
        ]);
    }
    table.print(format)
}

pub(super) async fn converge(client: &Client, name: String, wait: WaitOptions) -> Result<()> {
    if wait.detach {
        return Ok(());
    }
    Deployment { name, is_quiet: wait.quiet, ..Deployment::default() }.wait(client).await
}

/// Waits for the tasks on ready nodes. A node that is down stops its tasks when it returns.
async fn until_stopped(client: &Client, name: &str) -> Result<()> {
    loop {
        let nodes: Vec<Node> = client.get("/nodes", &Query::new()).await?;
        let is_ready =
            |id: &str| nodes.iter().any(|it| it.id == id && it.status.state == NodeState::Ready);
        let tasks = ps::tasks(client, &[format!("label={STACK_LABEL}={name}")]).await?;
        if !tasks.iter().any(|it| {
            matches!(it.status.state, TaskState::Starting | TaskState::Running)
                && is_ready(&it.node_id)
        }) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
