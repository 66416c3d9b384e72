//! `bramble trash …`

mod entries;
#[cfg(test)]
mod tests;

use anyhow::{Context, Result, ensure};
use bramble_api_types::{
    operation::OperationStatus,
    stack::ListedStack,
    trash::{TrashDeleted, TrashRestore, TrashRestored},
};
use clap::{Args, Subcommand};
use hyper::Method;

use self::entries::TrashPath;
use super::{
    operation::Follower,
    output::{InspectFormat, ListFormat, print, print_objects, warn},
    prompt::is_confirmed,
    stack::wait_until_running,
    undo,
    volume::{cat_trashed, list_trashed},
};
use crate::api::{Client, Query, is_not_found, no_body};

/// List and restore replaced or deleted data
#[derive(Debug, Args)]
pub struct Trash {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the entries, newest first (the default command)
    #[command(visible_alias = "list")]
    Ls {
        /// Stack or service name (default: all)
        application: Option<String>,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Display detailed information on an entry
    Inspect {
        /// Entry ID
        id: String,
        #[command(flatten)]
        format: InspectFormat,
    },
    /// List a directory of an entry
    Files {
        #[command(flatten)]
        file: TrashPath,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Print a file of an entry; a directory is written as a tar archive
    Cat {
        #[command(flatten)]
        file: TrashPath,
    },
    /// Put the data of an entry back; the data that it replaces goes to the trash
    Restore {
        /// Entry ID
        id: String,
        /// Keep the stack's current images and settings
        #[arg(long)]
        data_only: bool,
        /// Restore the entry even if some of its volumes cannot be reached, or if its definition of the
        /// stack may not suit volumes that are not in the entry
        #[arg(long)]
        partial: bool,
        /// With --data-only, restore the data even if the passwords that belong to it are lost
        #[arg(long, requires = "data_only")]
        discard_passwords: bool,
        /// Volume or bind mount path for files that a file system repair has found
        #[arg(long, value_name = "VOLUME")]
        to: Option<String>,
        /// Print the operation's ID, if the restore needs one, instead of waiting for it
        #[arg(short, long)]
        detach: bool,
    },
    /// Delete entries permanently
    #[command(alias = "remove")]
    Rm {
        /// Entry IDs
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Delete all entries permanently; exit with status 1 if a node did not respond
    Empty {
        /// Stack or service name (default: all)
        application: Option<String>,
        /// Do not prompt for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

impl Trash {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let default = || Verb::Ls { application: None, format: ListFormat::default() };
        match self.verb.unwrap_or_else(default) {
            Verb::Ls { application, format } => {
                let listing = entries::list(client, application.as_deref()).await?;
                warn(&listing.warnings);
                entries::table(&listing.entries)?.print(&format)
            }
            Verb::Inspect { id, format } => {
                let entry = entries::find(client, &id).await?;
                print_objects(&[serde_json::to_value(entry)?], &format)
            }
            Verb::Files { file, format } => {
                list_trashed(client, &file.item(client).await?, file.path(), &format).await
            }
            Verb::Cat { file } => cat_trashed(client, &file.item(client).await?, file.path()).await,
            Verb::Restore { id, data_only, partial, discard_passwords, to, detach } => {
                let request =
                    TrashRestore { data_only, partial, discard_passwords, operation: None, to };
                restore(client, &id, request, detach).await
            }
            Verb::Rm { ids } => remove(client, &ids, false).await,
            Verb::Empty { application, yes } => empty(client, application.as_deref(), yes).await,
        }
    }
}

async fn restore(
    client: &Client,
    id: &str,
    mut request: TrashRestore,
    is_detached: bool,
) -> Result<()> {
    let mut follower = Follower::new(client)?;
    request.operation = Some(follower.id.clone());
    let route = entries::route(id, "/restore");
    let query = Query::new();
    let response = follower.launch(client.post::<TrashRestored>(&route, &query, &request)).await;
    if let Some(restored) = response.map_err(entries::explain_missing_route)? {
        warn(&restored.warnings);
        let Some(operation) = restored.operation else {
            // With `--detach`, standard output has only an operation's ID.
            if !is_detached {
                print(&format!("Restored {id}\n"))?;
            }
            undo::advise(restored.trash.as_deref());
            return Ok(());
        };
        follower.id = operation.id;
    }
    if is_detached {
        return print(&format!("{}\n", follower.id));
    }
    eprintln!("started operation {:.12}; it continues if this command is interrupted", follower.id);
    follower.finish().await?;
    print(&format!("Restored {id}\n"))?;
    converge(client, &follower.id).await
}

/// Waits until the stacks of a finished operation run, except for those that are stopped.
async fn converge(client: &Client, operation: &str) -> Result<()> {
    let query = Query::new();
    let status: OperationStatus =
        client.get(&format!("/bramble/operations/{operation}"), &query).await?;
    for stack in client.get::<Vec<ListedStack>>("/bramble/stacks", &query).await? {
        if status.stacks.contains(&stack.name) && !stack.stopped {
            wait_until_running(client, &stack.name, false).await.with_context(|| {
                format!("the entry was restored, but stack {} is not running", stack.name)
            })?;
        }
    }
    Ok(())
}

/// Tries every entry, even after a failure.
async fn remove(client: &Client, ids: &[String], may_be_gone: bool) -> Result<()> {
    let query = Query::new();
    let mut failures = Vec::new();
    for id in ids {
        let route = entries::route(id, "");
        match client.call::<TrashDeleted>(Method::DELETE, &route, &query, no_body()).await {
            Ok(deleted) => {
                warn(&deleted.warnings);
                print(&format!("{id}\n"))?;
            }
            Err(error) if may_be_gone && is_not_found(&error) => {}
            Err(error) => {
                let error = entries::explain_missing_route(error);
                failures.push(format!("failed to delete {id}: {error:#}"));
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Deletes by ID, so that an entry which appears during the prompt stays.
async fn empty(client: &Client, application: Option<&str>, skips_prompt: bool) -> Result<()> {
    let listing = entries::list(client, application).await?;
    warn(&listing.warnings);
    let mut is_complete = listing.warnings.is_empty();
    if listing.entries.is_empty() {
        let scope = if is_complete { "" } else { " in the reachable part of the trash" };
        eprintln!("found no entries to delete{scope}");
    } else {
        if !skips_prompt {
            eprint!("{}", entries::table(&listing.entries)?.render(&ListFormat::default())?);
            let question = "Delete these entries permanently?";
            ensure!(is_confirmed(question, "--yes")?, "cancelled: nothing was deleted");
        }
        let ids = Vec::from_iter(listing.entries.iter().map(|entry| entry.id.clone()));
        remove(client, &ids, true).await?;
        // A node may have stopped responding since the first listing.
        let mut rest = entries::list(client, application).await?;
        rest.warnings.retain(|warning| !listing.warnings.contains(warning));
        warn(&rest.warnings);
        is_complete &= rest.warnings.is_empty();
        is_complete &= !rest.entries.iter().any(|entry| ids.contains(&entry.id));
    }
    ensure!(is_complete, "data may remain in the trash: repeat the command when all nodes respond");
    Ok(())
}
