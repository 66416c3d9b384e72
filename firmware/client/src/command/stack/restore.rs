//! `bramble stack restore`

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::{offsite::OffsiteEvent, stack_restore::StackRestore};
use clap::Args;
use hyper::Method;

use super::{stored::converge, waiting::path};
use crate::{
    api::{Client, Query, is_not_found, json_body, lines::Lines},
    command::{
        offsite::connection::Connection,
        operation::{self, Follower},
        output::print,
        service::WaitOptions,
    },
};

const LINE_BYTES: usize = 1 << 20;

/// Restore a stack.
#[derive(Debug, Args)]
pub struct Restore {
    /// Name of the stack when it was backed up
    stack: String,
    /// Name of a stack backup, or ID of an off-site backup (default: the newest)
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Only search this target, written as in the label bramble.backup.to
    #[arg(long, value_name = "TARGET", conflicts_with = "offsite")]
    from: Option<String>,
    /// Restore a separate copy with this name, and leave the original as it is
    #[arg(long = "as", value_name = "NAME")]
    copy: Option<String>,
    /// Node for the volumes that are lost or removed (default: one that suits their services)
    #[arg(long)]
    node: Option<String>,
    /// Replace the stack and its data even if they are available
    #[arg(long)]
    overwrite: bool,
    /// Also replace this volume or bind source, which the stack only reads or another application
    /// writes (repeatable)
    #[arg(long, value_name = "VOLUME", requires = "overwrite")]
    replace: Vec<String>,
    /// Load database dumps into empty volumes, and discard what the dumps do not contain
    #[arg(long)]
    empty: bool,
    #[command(flatten)]
    wait: WaitOptions,
    /// Read an off-site backup
    #[arg(long)]
    offsite: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Restore {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let Self {
            stack,
            backup,
            from,
            copy,
            node,
            overwrite,
            replace,
            empty,
            wait,
            offsite,
            connection,
        } = self;
        ensure!(
            offsite || !connection.has_repository(),
            "a repository needs --offsite; to choose a backup, use --backup"
        );
        let name = copy.as_ref().unwrap_or(&stack).clone();
        let id = Follower::new(client)?.id;
        let request = StackRestore {
            backup,
            location: from,
            offsite,
            repository: connection.read()?,
            copy,
            node,
            overwrite,
            replace,
            empty,
            operation: Some(id.clone()),
        };
        start(client, &stack, &request).await?;
        if wait.detach {
            return print(&format!("{id}\n"));
        }
        eprintln!("started operation {id:.12}; it continues if this command is interrupted");
        operation::follow(client, &id).await?;
        print(&format!("Restored {name}\n"))?;
        converge(client, name, wait).await.context("the stack was restored, but it is not running")
    }
}

/// Returns once the operation has started.
async fn start(client: &Client, stack: &str, request: &StackRestore) -> Result<()> {
    let (path, body) = (path(stack, "restore"), json_body(request)?);
    let response = match client.send(Method::POST, &path, &Query::new(), body).await {
        Err(error) if is_not_found(&error) => {
            bail!("the cluster runs a release without `bramble stack restore`: update it")
        }
        response => response?,
    };
    let mut lines = Lines::of(response.into_body(), LINE_BYTES);
    let lost = "the connection was lost: `bramble operation ls` shows whether the restore started";
    loop {
        match lines.next().await.context(lost)?.context(lost)? {
            OffsiteEvent::Progress(message) => eprintln!("{message}"),
            OffsiteEvent::Error(message) => bail!("{message}"),
            OffsiteEvent::Done {} => return Ok(()),
            OffsiteEvent::Backup(_) => {}
        }
    }
}
