//! `bramble protection`: what a loss would cost, and the backups of all applications.

mod encryption;

use std::collections::BTreeSet;

use anyhow::Result;
use bramble_api_types::protection::{
    BackupFormat, BackupSettings, EffectiveBackups, ProtectionStatus,
};
use clap::{Args, Subcommand};

use super::output::{ListFormat, Table, warn};
use crate::api::{Client, Query};

const ROUTE: &str = "/bramble/protection";

/// The subcommands of `bramble protection`.
#[derive(Debug, Subcommand)]
pub enum Protection {
    /// List what each application would lose with its node
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: ListFormat,
    },
    /// Back up every application that has no schedule, including those deployed later
    Enable(BackupOptions),
    /// End those backups; protected stacks, labels and existing backups are not affected
    Disable,
    /// Encrypt new volume and stack backups with the recovery key, except archives
    Encrypt(encryption::Encrypt),
    /// Add a recovery key for reading the backups of another cluster
    Unlock(encryption::Unlock),
}

/// The settings of scheduled backups. An omitted one keeps its value.
#[derive(Debug, Args)]
pub struct BackupOptions {
    /// Backup schedule in cron syntax (default: "auto", which is hourly to a disk or share if pauses
    /// are short, and otherwise "0 3 * * *")
    #[arg(long, value_name = "SCHEDULE")]
    schedule: Option<String>,
    /// Time zone of the schedule (default: the cluster's)
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Backup target, such as nas:home (default, or "": a disk or volume of another node)
    #[arg(long, value_name = "TARGET")]
    to: Option<String>,
    /// Number of backups to keep (default: as with --keep-tiered, or 7 archives)
    #[arg(long, value_name = "N")]
    keep: Option<u32>,
    /// Keep 24 hourly, 7 daily, 4 weekly and 12 monthly backups instead of an earlier number
    #[arg(long, conflicts_with = "keep")]
    keep_tiered: bool,
    /// Store only the changes in a repository, or a full archive each time (default: repository)
    #[arg(long, value_name = "FORMAT", value_parser = ["repository", "archive"])]
    backup_format: Option<String>,
}

impl From<BackupOptions> for BackupSettings {
    fn from(options: BackupOptions) -> Self {
        let BackupOptions { schedule, time_zone, to, keep, keep_tiered, backup_format } = options;
        Self { schedule, time_zone, target: to, keep, keep_tiered, format: backup_format }
    }
}

impl Protection {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls { format } => list(client, &format).await,
            Self::Enable(options) => {
                let is_automatic = options.schedule.as_deref() == Some("auto");
                let body = crate::api::json_body(&BackupSettings::from(options))?;
                client.send(hyper::Method::POST, ROUTE, &Query::new(), body).await?;
                eprintln!(
                    "enabled; backups of healthy applications start within a minute: see `bramble \
                     protection ls`"
                );
                if is_automatic && let Ok(status) = status(client).await {
                    warn(status.default_backups.as_ref().and_then(count_warning).as_slice());
                }
                Ok(())
            }
            Self::Encrypt(command) => command.run(client).await,
            Self::Unlock(command) => command.run(client).await,
            Self::Disable => {
                client.delete(ROUTE, &Query::new()).await?;
                eprintln!("disabled; the existing backups were kept");
                Ok(())
            }
        }
    }
}

pub(super) async fn status(client: &Client) -> Result<ProtectionStatus> {
    client.get(ROUTE, &Query::new()).await
}

/// A warning if a plain count applies to a schedule that is, or may become, hourly.
pub(super) fn count_warning(backups: &EffectiveBackups) -> Option<String> {
    let count: usize = backups.retention.parse().ok()?;
    (backups.is_automatic && backups.format == BackupFormat::Repository).then(|| {
        format!("with hourly backups, a count of {count} covers only {count} h: use --keep-tiered")
    })
}

async fn list(client: &Client, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("APPLICATION", "Name"),
        ("STACK POLICY", "StackPolicy"),
        ("FAILS OVER", "FailsOver"),
        ("LOSS", "Loss"),
        ("SCHEDULE", "Schedule"),
        ("DETAILS", "Message"),
    ]);
    let yes_no = |value: bool| if value { "yes" } else { "no" }.to_owned();
    let status = status(client).await?;
    for application in status.applications {
        let column = |text: fn(&EffectiveBackups) -> String| {
            Vec::from_iter(BTreeSet::from_iter(application.backups.iter().map(text))).join("; ")
        };
        let schedule = column(|backups| match backups.is_automatic {
            true => format!("{} ({})", backups.schedule, backups.reason),
            false => backups.schedule.clone(),
        });
        table.row([
            ("Schedule", schedule),
            ("BackupFormat", column(|backups| backups.format.to_string())),
            ("Retention", column(|backups| backups.retention.clone())),
            ("ID", application.name.clone()),
            ("Name", application.name),
            ("StackPolicy", yes_no(application.is_protected)),
            ("FailsOver", yes_no(application.fails_over)),
            ("Loss", application.loss.as_str().replace('_', " ")),
            ("Message", application.message),
            ("Obstacle", application.obstacle),
        ]);
    }
    table.print(format)?;
    if format.format.is_none() && !format.quiet {
        encryption::report(&status.encryption);
    }
    Ok(())
}
