//! `bramble volume files …`

mod edit;
mod remote;

use std::path::Path;

use anyhow::{Result, anyhow};
use bramble_api_types::{
    files::{FileEntry, FileKind, FilePage, PAGE_ENTRIES_MAX, RestoredFiles},
    trash::TrashItem,
};
use clap::Subcommand;
use hyper::{Method, Response, StatusCode, body::Incoming};

use self::remote::{BackupChoice, FileArgument, Remote};
use super::copy::print_warnings;
use crate::{
    api::{ApiError, Client, no_body},
    command::{
        human::{ago, decimal_size},
        output::{ListFormat, Table, warn},
        transfer::save,
        undo,
    },
};

/// Manage the files in a volume.
#[derive(Debug, Subcommand)]
pub enum Files {
    /// List a directory of a volume or backup
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        file: FileArgument,
        #[command(flatten)]
        backup: BackupChoice,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Print a file of a volume or backup; a directory is written as a tar archive
    Cat {
        #[command(flatten)]
        file: FileArgument,
        #[command(flatten)]
        backup: BackupChoice,
    },
    /// Edit or create a file of up to 1 MiB with $VISUAL or $EDITOR
    Edit(FileArgument),
    /// Create a directory and its parents
    Mkdir(FileArgument),
    /// Rename a file or directory within its volume
    #[command(alias = "rename")]
    Mv {
        #[command(flatten)]
        file: FileArgument,
        /// New path from the volume's root, which must not exist
        new_path: String,
    },
    /// Move a file or directory to the trash
    #[command(alias = "remove")]
    Rm {
        #[command(flatten)]
        file: FileArgument,
        /// Delete a directory with its contents
        #[arg(short, long)]
        recursive: bool,
        /// Bypass the trash and free the space at once; this cannot be undone
        #[arg(long)]
        permanent: bool,
    },
    /// Set the owner of a volume, directory or file
    Chown {
        /// Numeric UID or UID:GID
        owner: String,
        #[command(flatten)]
        file: FileArgument,
        /// Include everything in the directory
        #[arg(short = 'R', long)]
        recursive: bool,
    },
    /// Restore a file or directory from a backup (default: the latest stored one)
    Restore {
        #[command(flatten)]
        file: FileArgument,
        #[command(flatten)]
        backup: BackupChoice,
        /// Restore to another path in the volume
        #[arg(long, value_name = "PATH")]
        to: Option<String>,
        /// Replace files that differ from the backup; they go to the trash
        #[arg(long)]
        overwrite: bool,
        /// Restore only the files that are missing
        #[arg(long, conflicts_with = "overwrite")]
        skip_existing: bool,
    },
}

impl Files {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls { file, backup, format } => {
                list(client, &file.find_in(client, &backup).await?, &format).await
            }
            Self::Cat { file, backup } => cat(client, file.find_in(client, &backup).await?).await,
            Self::Edit(file) => {
                edit::edit(client, &file.find(client).await?.or_single_file(client).await?).await
            }
            Self::Mkdir(file) => {
                let file = file.find(client).await?;
                client.trigger(&file.route("/directory"), &file.query()).await.map(drop)
            }
            Self::Mv { file, new_path } => {
                let to = file.destination(&new_path)?;
                let file = file.find(client).await?;
                let query = file.query().with("to", to).with_flag("warnings", true);
                report(client.trigger(&file.route("/rename"), &query).await?).await
            }
            Self::Rm { file, recursive, permanent } => {
                remove(client, &file.find(client).await?, recursive, permanent).await
            }
            Self::Chown { owner, file, recursive } => {
                let file = file.find(client).await?;
                let query = file.query().with("owner", owner).with_flag("recursive", recursive);
                client.trigger(&file.route("/owner"), &query).await.map(drop)
            }
            Self::Restore { file, backup, to, overwrite, skip_existing } => {
                let to = to.map(|to| file.destination(&to)).transpose()?;
                let mut remote = file.find(client).await?;
                remote.backup = file.find_in(client, &backup.or_latest()).await?.backup;
                let existing =
                    if overwrite { Some("replace") } else { skip_existing.then_some("keep") };
                restore(client, &remote, to, existing).await
            }
        }
    }
}

/// Lists a directory in an item of the trash.
pub(in crate::command) async fn list_trashed(
    client: &Client,
    item: &TrashItem,
    path: &str,
    format: &ListFormat,
) -> Result<()> {
    list(client, &Remote::in_trash(item, path), format).await
}

/// Prints a file in an item of the trash.
pub(in crate::command) async fn cat_trashed(
    client: &Client,
    item: &TrashItem,
    path: &str,
) -> Result<()> {
    cat(client, Remote::in_trash(item, path)).await
}

async fn cat(client: &Client, file: Remote) -> Result<()> {
    let file = file.or_single_file(client).await?;
    save(client.open(&file.route("/content"), &file.query()).await?, Path::new("-")).await
}

async fn list(client: &Client, directory: &Remote, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("MODE", "Mode"),
        ("OWNER", "Owner"),
        ("SIZE", "Size"),
        ("MODIFIED", "ModifiedSince"),
        ("NAME", "Display"),
    ]);
    let mut next = Some(String::new());
    while let Some(after) = next {
        let query =
            directory.query().with("limit", PAGE_ENTRIES_MAX.to_string()).with("after", after);
        let page: FilePage = client.get(&directory.route(""), &query).await?;
        next = page.next;
        let own = Some(page.entry).filter(|entry| entry.kind != FileKind::Directory);
        for entry in own.into_iter().chain(page.entries) {
            let FileEntry { name, kind, size, mode, uid, gid, modified_at, target } = entry;
            let (display, size) = match kind {
                FileKind::Directory => (format!("{name}/"), "-".to_owned()),
                FileKind::Link => (format!("{name} -> {target}"), "-".to_owned()),
                FileKind::Special => (name.clone(), "-".to_owned()),
                FileKind::File => (name.clone(), decimal_size(size)),
            };
            table.row([
                // A container chooses the names, and must not control the terminal.
                ("ID", name.replace(char::is_control, "?")),
                ("Display", display.replace(char::is_control, "?")),
                ("Name", name),
                ("Kind", format!("{kind:?}").to_lowercase()),
                ("Mode", format!("{mode:04o}")),
                ("Owner", format!("{uid}:{gid}")),
                ("Size", size),
                ("ModifiedSince", ago(&modified_at, jiff::Timestamp::now())),
                ("ModifiedAt", modified_at),
            ]);
        }
    }
    table.print(format)
}

async fn remove(
    client: &Client,
    file: &Remote,
    is_recursive: bool,
    is_permanent: bool,
) -> Result<()> {
    let route = file.route("");
    let query = file
        .query()
        .with_flag("recursive", is_recursive)
        .with_flag("permanent", is_permanent)
        .with_flag("warnings", true);
    let error = match client.send(Method::DELETE, &route, &query, no_body()).await {
        Ok(response) => return report(response).await,
        Err(error) => error,
    };
    if !is_recursive
        && error.downcast_ref::<ApiError>().is_some_and(|it| it.status == StatusCode::CONFLICT)
        && client.get::<FilePage>(&route, &file.query()).await.is_ok_and(|it| it.total > 0)
    {
        return Err(anyhow!("{error:#}; use -r to delete a directory with its contents"));
    }
    Err(error)
}

/// Prints the warnings about a change, and how to undo it.
async fn report(response: Response<Incoming>) -> Result<()> {
    let entry = undo::entry_of(&response);
    print_warnings(response).await?;
    undo::advise(entry.as_deref());
    Ok(())
}

async fn restore(
    client: &Client,
    file: &Remote,
    to: Option<String>,
    existing: Option<&str>,
) -> Result<()> {
    let query = file.query().with_optional("to", to).with_optional("existing", existing);
    let result = client.call(Method::POST, &file.route("/restore"), &query, no_body()).await;
    let RestoredFiles { restored, kept, warnings, trash } =
        result.map_err(|error| match error.downcast_ref::<ApiError>() {
            Some(refused) if refused.status == StatusCode::PRECONDITION_FAILED => {
                anyhow!("{refused}; use --overwrite, --skip-existing or --to PATH")
            }
            _ => error,
        })?;
    warn(&warnings);
    eprintln!("files restored: {restored}; left as they are: {kept}");
    undo::advise(trash.as_deref());
    Ok(())
}
