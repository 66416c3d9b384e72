//! `bramble stack backup` and `bramble stack backups`

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    escape,
    stack_backup::{StackBackup, StackBackupEvent, StackBackupList},
};
use clap::Args;
use hyper::Method;

use crate::{
    api::{Client, Query, json_body, lines::Lines},
    command::{
        human::{ago, decimal_size, verification},
        output::{ListFormat, Table, print, warn},
    },
};

const LINE_BYTES: usize = 4 << 20;

/// Back up a stack.
#[derive(Debug, Args)]
pub struct Backup {
    /// Stack name. Its containers are paused while files are read; for an incremental backup, only
    /// the files that change during it
    stack: String,
    /// Backup target, such as pi-2/backups: (default: the stack's label bramble.backup.to)
    #[arg(long, value_name = "TARGET")]
    to: Option<String>,
}

/// List stack backups.
#[derive(Debug, Args)]
pub struct Backups {
    /// Only list the backups of this stack, which may have been removed
    stack: Option<String>,
    /// Only search this target, written as in the label bramble.backup.to
    #[arg(long, value_name = "TARGET")]
    from: Option<String>,
    #[command(flatten)]
    format: ListFormat,
}

impl Backup {
    /// A backup to the stack's own target.
    pub(super) const fn of(stack: String) -> Self {
        Self { stack, to: None }
    }

    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let Self { stack, to } = self;
        let path = format!("/bramble/stacks/{}/backups", escape(&stack));
        let query = Query::new().with_optional("to", to.as_deref());
        let response = client.send(Method::POST, &path, &query, json_body(&())?).await?;
        let mut lines = Lines::of(response.into_body(), LINE_BYTES);
        let lost = "the connection was lost: check `bramble stack backups` for the result";
        loop {
            match lines.next().await.context(lost)?.context(lost)? {
                StackBackupEvent::Progress(message) => eprintln!("{message}"),
                StackBackupEvent::Error(cause) => bail!("failed to back up stack {stack}: {cause}"),
                StackBackupEvent::Postponed {} => bail!("stack {stack} is busy: try again later"),
                StackBackupEvent::Done(backup) => {
                    let remark = match backup.snapshots.is_empty() {
                        true => "",
                        false => " of data; repositories store only what changed",
                    };
                    eprintln!(
                        "backed up stack {stack} to {} ({}{remark})",
                        location(&backup),
                        size(&backup)
                    );
                    return print(&format!("{}\n", backup.contents.name));
                }
            }
        }
    }
}

impl Backups {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let query = Query::new()
            .with_optional("stack", self.stack.as_deref())
            .with_optional("location", self.from.as_deref());
        let list: StackBackupList = client.get("/bramble/stack-backups", &query).await?;
        warn(&list.warnings);
        let mut table = Table::new(&[
            ("BACKUP", "Name"),
            ("STACK", "Stack"),
            ("REVISION", "Revision"),
            ("CREATED", "CreatedSince"),
            ("VOLUMES", "Volumes"),
            ("SIZE", "Size"),
            ("LOCATION", "Location"),
            ("FORMAT", "Format"),
            ("STATUS", "Status"),
        ]);
        for backup in &list.backups {
            let contents = &backup.contents;
            let snapshots = Vec::from_iter(backup.snapshots.values());
            let format = match snapshots.len() {
                0 => "archive",
                count if count < contents.volumes.len() => "mixed",
                _ => "repository",
            };
            let references =
                snapshots.iter().map(|found| format!("{}:{}", found.repository, found.id));
            table.row([
                ("ID", contents.name.clone()),
                ("Name", contents.name.clone()),
                ("Stack", contents.stack.clone()),
                (
                    "Revision",
                    contents.revision.map(|number| number.to_string()).unwrap_or_default(),
                ),
                ("CreatedAt", contents.created_at.clone()),
                ("CreatedSince", ago(&contents.created_at, jiff::Timestamp::now())),
                ("Volumes", contents.volumes.len().to_string()),
                ("Size", size(backup)),
                ("Location", location(backup)),
                ("Format", format.to_owned()),
                ("Status", verification(&snapshots)),
                ("Snapshots", Vec::from_iter(references).join(",")),
            ]);
        }
        table.print(&self.format)
    }
}

fn size(backup: &StackBackup) -> String {
    decimal_size(backup.contents.files().map(|(_, bytes)| bytes).sum())
}

/// The value for `--from`.
fn location(StackBackup { location, node, hostname, holders, .. }: &StackBackup) -> String {
    match location.starts_with('/') || holders.values().any(|holder| holder != node) {
        true => location.clone(),
        false => format!("{hostname}/{location}"),
    }
}
