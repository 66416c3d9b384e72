//! `bramble folder`: the shared folders, and the SMB server for them.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use anyhow::{Result, bail};
use bramble_api_types::shared_folders::{
    AddSharedFolder, AddedSharedFolder, BackupChoice, SharedFolderList, SharedFolderStatus,
    SharingLogin, SharingRequest, StoragePlace,
};
use bramble_cluster::shared_folder::{FILE_SHARING_STACK, SHARED_ALIAS};
use clap::Subcommand;
use hyper::Method;

use super::{
    disk::read_password,
    human::decimal_size,
    output::{ListFormat, Table, print, warn},
    printable::printable,
    stack::{explain_missing_route, wait_until_running},
};
use crate::api::{Client, Query, escape, json_body};

const ROUTE: &str = "/bramble/shared-folders";
const SHARING_ROUTE: &str = "/bramble/file-sharing";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The subcommands of `bramble folder`.
#[derive(Debug, Subcommand)]
pub enum SharedFolder {
    /// List the shared folders
    #[command(alias = "list")]
    Ls(ListFormat),
    /// Create a shared folder, or choose where a standard one is stored
    Add {
        /// Its name, such as Media
        name: String,
        /// The disk, share or node that stores it
        #[arg(long, value_name = "PLACE")]
        on: String,
        /// Back it up (default: yes, except for Media and Downloads)
        #[arg(long, conflicts_with = "no_backup")]
        backup: bool,
        /// Do not back it up
        #[arg(long)]
        no_backup: bool,
    },
    /// Turn the backups of a shared folder on or off
    Backup {
        /// Shared folder name
        name: String,
        /// Backup target (default: the current one, or another node)
        #[arg(long, value_name = "TARGET", conflicts_with = "off")]
        to: Option<String>,
        /// Stop backing it up; its backups are kept
        #[arg(long)]
        off: bool,
    },
    /// Copy an application's own media directories to the shared folders, and switch it to them
    Adopt {
        /// The application's stack
        stack: String,
    },
    /// Serve the shared folders to other computers by SMB
    Share {
        /// Read a new password from standard input (default: the current one, or a generated one)
        #[arg(long, conflicts_with = "off")]
        password_stdin: bool,
        /// Stop serving them
        #[arg(long)]
        off: bool,
    },
    /// Print the password for SMB
    Password,
    /// Forget a shared folder; its files and backups are kept
    #[command(alias = "remove")]
    Rm {
        /// Shared folder name
        name: String,
    },
}

impl SharedFolder {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        self.execute(client).await.map_err(explain_missing_route)
    }

    async fn execute(self, client: &Client) -> Result<()> {
        let query = &Query::new();
        match self {
            Self::Ls(format) => print_list(list(client).await?, &format),
            Self::Add { name, on, backup, no_backup } => {
                let backup = (backup || no_backup).then_some(backup);
                let body = json_body(&AddSharedFolder { name, place: on, backup })?;
                let added: AddedSharedFolder =
                    client.call(Method::POST, ROUTE, query, body).await?;
                warn(&added.warnings);
                let name = added.path.rsplit('/').next().unwrap_or_default();
                print(&format!(
                    "Created {name} at {}. In a Compose file, mount {SHARED_ALIAS}/{name}\n",
                    added.path
                ))
            }
            Self::Backup { name, to, off } => {
                let path = format!("{ROUTE}/{}/backup", escape(&name));
                let body = json_body(&BackupChoice { is_enabled: !off, target: to })?;
                client.send(Method::PUT, &path, query, body).await?;
                print(&format!("The backups of {name} are {}\n", if off { "off" } else { "on" }))
            }
            Self::Adopt { stack } => adopt(client, &stack).await,
            Self::Share { off: true, .. } => client.delete(SHARING_ROUTE, query).await,
            Self::Share { password_stdin, .. } => {
                share(client, password_stdin.then(read_password).transpose()?).await
            }
            Self::Password => {
                let login: SharingLogin = client.get(SHARING_ROUTE, query).await?;
                print(&format!("{}\n", printable(&login.password)))
            }
            Self::Rm { name } => {
                client.delete(&format!("{ROUTE}/{}", escape(&name)), query).await?;
                print(&format!("Removed {name}. Its files and backups are kept.\n"))
            }
        }
    }
}

/// The shared folders, and the places for new ones.
pub(super) async fn list(client: &Client) -> Result<SharedFolderList> {
    client.get(ROUTE, &Query::new()).await
}

/// A place for a prompt, such as `usb (disk, 1.8TB free)`.
pub(super) fn describe_place(place: &StoragePlace) -> String {
    let free = place.free.map(|bytes| format!(", {} free", decimal_size(bytes)));
    printable(&format!("{} ({}{})", place.name, place.kind, free.unwrap_or_default()))
}

fn print_list(list: SharedFolderList, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("NAME", "ID"),
        ("STORED ON", "Place"),
        ("BACKUP", "Backup"),
        ("APPLICATIONS", "Applications"),
        ("PATH", "Path"),
        ("STATE", "State"),
    ]);
    for shared in list.shared_folders {
        let fields = [
            ("State", state(&shared)),
            ("Backup", backup(&shared).to_owned()),
            ("Applications", shared.applications.join(", ")),
            ("ID", shared.name.clone()),
            ("Name", shared.name),
            ("Place", shared.place),
            ("Path", shared.path),
            ("Node", shared.node),
            ("Stack", shared.stack),
            ("Address", shared.address),
        ];
        table.row(fields.map(|(key, value)| (key, printable(&value))));
    }
    table.print(format)?;
    for private in list.private.iter().filter(|_| !format.quiet && format.format.is_none()) {
        eprintln!(
            "{} keeps {} to itself: see `bramble folder adopt {0}`",
            private.stack,
            printable(&private.targets.join(", "))
        );
    }
    Ok(())
}

fn state(shared: &SharedFolderStatus) -> String {
    match (shared.path.as_str(), shared.outage.as_str(), shared.address.as_str()) {
        ("", ..) => "no location yet".to_owned(),
        (_, "", "") => "ready".to_owned(),
        (_, "", address) => format!("ready at {address}"),
        (_, outage, _) => outage.to_owned(),
    }
}

fn backup(shared: &SharedFolderStatus) -> &'static str {
    match shared {
        _ if shared.path.is_empty() => "",
        SharedFolderStatus { has_backups: true, .. } => "on",
        _ => "off",
    }
}

async fn adopt(client: &Client, stack: &str) -> Result<()> {
    client
        .trigger(&format!("/bramble/stacks/{}/share-files", escape(stack)), &Query::new())
        .await?;
    eprintln!("Stopping {stack} and copying its files");
    while let Some(offer) =
        list(client).await?.private.into_iter().find(|offer| offer.stack == stack)
    {
        if offer.is_moving {
            tokio::time::sleep(POLL_INTERVAL).await;
        } else if offer.error.is_empty() {
            bail!(
                "the move was interrupted: run this command again, and then `bramble stack start {stack}`"
            );
        } else {
            bail!("{stack} keeps its own directories: {}", printable(&offer.error));
        }
    }
    print(&format!(
        "{stack} now uses the shared folders. Its earlier directories are kept until you remove \
         them: see `bramble volume ls`\n"
    ))
}

/// Standard output may be a script's log, so it gets the password only if it is a terminal.
async fn share(client: &Client, password: Option<String>) -> Result<()> {
    let body = json_body(&SharingRequest { password })?;
    let login: SharingLogin = client.call(Method::PUT, SHARING_ROUTE, &Query::new(), body).await?;
    wait_until_running(client, FILE_SHARING_STACK, true).await?;
    let served = list(client).await?.shared_folders.into_iter().map(|shared| shared.address);
    let mut lines = Vec::from_iter(served.filter(|address| !address.is_empty()));
    lines.push(format!("User name: {}", login.user));
    lines.push(match io::stdout().is_terminal() {
        true => format!("Password: {}", printable(&login.password)),
        false => "Show the password with `bramble folder password`".to_owned(),
    });
    print(&(lines.join("\n") + "\n"))
}
