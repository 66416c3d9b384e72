//! `bramble offsite`

pub(super) mod connection;
mod environment;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::offsite::{
    OffsiteBackup, OffsiteEvent, OffsiteRequest, OffsiteSettings, OffsiteStatus,
};
use clap::{Args, Subcommand};
use hyper::Method;
use serde::Serialize;

use self::connection::Connection;
use super::{
    human::{ago, decimal_size, short_id},
    operation::Follower,
    output::{ListFormat, Table, print, warn},
    values,
};
use crate::api::{Client, Query, json_body, lines::Lines};

const ROUTE: &str = "/bramble/offsite";
const LINE_BYTES: usize = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the API may be unavailable while a backup runs, as during an election.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Manage encrypted off-site backups of the whole cluster
#[derive(Debug, Args)]
pub struct Offsite {
    #[command(subcommand)]
    verb: Box<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Schedule backups to a repository, replacing all earlier settings, and make the first one
    #[command(mut_arg("repository", |it| {
        it.required(true).help("restic repository, such as s3:HOST/BUCKET or sftp:USER@HOST:PATH")
    }))]
    Enable(Enable),
    /// Stop backups and remove the credentials from the cluster; the repository is kept
    Disable,
    /// Show the settings and the last backup
    Status,
    /// Make a backup now
    Run {
        /// Do not wait for the backup
        #[arg(short, long)]
        detach: bool,
    },
    /// List backups, newest first
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        connection: Connection,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Download a backup and check that it is intact
    Verify(Selection),
    /// Restore a cluster on blank nodes, or the lost volumes of this cluster
    Restore(Restore),
}

#[derive(Debug, Args)]
struct Enable {
    #[command(flatten)]
    connection: Connection,
    /// Cron schedule
    #[arg(long, default_value = "0 3 * * *")]
    schedule: String,
    /// Time zone of the schedule (default: the cluster's)
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Number of recent backups to keep
    #[arg(long, value_name = "N", default_value_t = 7)]
    keep: u32,
    /// Number of weeks whose last backup is kept as well
    #[arg(long, value_name = "N", default_value_t = 4)]
    keep_weekly: u32,
    /// Never delete backups, for credentials that cannot
    #[arg(long, conflicts_with_all = ["keep", "keep_weekly"])]
    append_only: bool,
    /// Resume a service and fail the backup after a pause of this length
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = values::duration)]
    max_pause: i64,
    /// Volume or bind source to leave out (repeatable)
    #[arg(long, value_name = "VOLUME")]
    exclude: Vec<String>,
    /// Do not wait for the first backup
    #[arg(short, long)]
    detach: bool,
}

#[derive(Debug, Args)]
struct Selection {
    #[command(flatten)]
    connection: Connection,
    /// Backup to read (default: the newest)
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
}

#[derive(Debug, Args)]
struct Restore {
    #[command(flatten)]
    selection: Selection,
    /// Restore only this volume, even if it was removed (repeatable)
    #[arg(long, value_name = "VOLUME")]
    volume: Vec<String>,
    /// Replace the data of the named volumes even if they are available, and restart their containers
    #[arg(long, requires = "volume")]
    overwrite: bool,
    /// Node for the lost volumes (default: one that suits their services)
    #[arg(long)]
    node: Option<String>,
    /// Restore the volume under another name
    #[arg(long = "as", value_name = "NAME", requires = "volume")]
    new_name: Option<String>,
    /// Load dumps into empty volumes, instead of on top of the current data
    #[arg(long, requires = "overwrite")]
    empty: bool,
    /// On blank nodes, start each application as soon as its own data is read; this also restores the
    /// intact applications of a damaged backup
    #[arg(long)]
    no_verify: bool,
}

impl Offsite {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match *self.verb {
            Verb::Enable(enable) => enable.run(client).await,
            Verb::Disable => {
                client.trigger(&format!("{ROUTE}/disable"), &Query::new()).await.map(drop)
            }
            Verb::Status => print(&describe(&status(client).await?)),
            Verb::Run { detach } => {
                let status = client.post(&format!("{ROUTE}/run"), &Query::new(), &()).await?;
                if detach { Ok(()) } else { wait(client, status).await }
            }
            Verb::Ls { connection, format } => {
                let request = Selection { connection, backup: None }.request()?;
                list(follow(client, "list", &request).await?, &format)
            }
            Verb::Verify(selection) => {
                follow(client, "verify", &selection.request()?).await?;
                print("the backup is intact\n")
            }
            Verb::Restore(Restore {
                selection,
                volume,
                overwrite,
                node,
                new_name,
                empty,
                no_verify,
            }) => {
                let mut follower = Follower::new(client)?;
                let request = OffsiteRequest {
                    volumes: volume,
                    overwrite,
                    node,
                    new_name,
                    empty,
                    operation: Some(follower.id.clone()),
                    skip_verification: no_verify,
                    ..selection.request()?
                };
                follower.during(follow(client, "restore", &request)).await?;
                print("restore finished\n")
            }
        }
    }
}

impl Enable {
    async fn run(self, client: &Client) -> Result<()> {
        let max_pause = self.max_pause.try_into().context("invalid --max-pause")?;
        let settings = OffsiteSettings {
            repository: self.connection.read()?.context("specify a repository")?,
            schedule: self.schedule,
            time_zone: self.time_zone.unwrap_or_default(),
            keep: self.keep,
            keep_weekly: self.keep_weekly,
            append_only: self.append_only,
            max_pause_seconds: Duration::from_nanos(max_pause).as_secs(),
            exclude: self.exclude.into_iter().collect(),
        };
        follow(client, "enable", &settings).await?;
        eprintln!(
            "enabled; keep the address, its credentials and the recovery key outside the cluster"
        );
        if self.detach { Ok(()) } else { wait(client, status(client).await?).await }
    }
}

impl Selection {
    fn request(self) -> Result<OffsiteRequest> {
        let (repository, backup) = (self.connection.read()?, self.backup.unwrap_or_default());
        Ok(OffsiteRequest { repository, backup, ..OffsiteRequest::default() })
    }
}

async fn status(client: &Client) -> Result<OffsiteStatus> {
    client.get(ROUTE, &Query::new()).await
}

/// Runs a streamed operation, prints its progress and returns the backups that it lists.
async fn follow(
    client: &Client,
    operation: &str,
    request: &impl Serialize,
) -> Result<Vec<OffsiteBackup>> {
    let (path, body) = (format!("{ROUTE}/{operation}"), json_body(request)?);
    let response = client.send(Method::POST, &path, &Query::new(), body).await?;
    let (mut lines, mut backups) = (Lines::of(response.into_body(), LINE_BYTES), Vec::new());
    let interrupted = "the operation was interrupted and can be repeated";
    loop {
        match lines.next().await.context(interrupted)?.context(interrupted)? {
            OffsiteEvent::Progress(message) => eprintln!("{message}"),
            OffsiteEvent::Backup(backup) => backups.push(backup),
            OffsiteEvent::Error(message) => bail!("{message}"),
            OffsiteEvent::Done {} => return Ok(backups),
        }
    }
}

/// Waits for the backup that was last requested, and prints its ID.
async fn wait(client: &Client, mut last: OffsiteStatus) -> Result<()> {
    eprintln!("backing up; the backup continues if this command is interrupted");
    let (request, mut reached) = (last.requested, Instant::now());
    while last.settings.is_some() && last.answered < request {
        tokio::time::sleep(POLL_INTERVAL).await;
        match status(client).await {
            Ok(status) => (last, reached) = (status, Instant::now()),
            Err(error) if reached.elapsed() > OUTAGE_TIMEOUT => return Err(error),
            Err(_) => {}
        }
    }
    ensure!(last.settings.is_some(), "off-site backups were disabled");
    if let Some(error) = last.error {
        bail!("the backup failed and will be retried: {error}");
    }
    warn(&last.warnings);
    eprintln!("added {} to the repository", decimal_size(last.added_bytes));
    print(&format!("{:.8}\n", last.last_backup))?;
    ensure!(!last.incomplete, "the backup is incomplete; the missing parts will be retried");
    Ok(())
}

fn describe(status: &OffsiteStatus) -> String {
    let Some(settings) = &status.settings else {
        return "off-site backups are disabled\n".to_owned();
    };
    let retention = match settings.append_only {
        true => "append-only".to_owned(),
        false => format!("{} recent, {} weekly", settings.keep, settings.keep_weekly),
    };
    let last = status.succeeded_at.as_ref().map(|at| {
        let (age, added) = (ago(at, jiff::Timestamp::now()), decimal_size(status.added_bytes));
        format!("{:.8}, {age}, {added} added", status.last_backup)
    });
    let mut rows = vec![
        ("Repository:", settings.repository.address.clone()),
        ("Image:", settings.repository.image.clone()),
        (
            "Schedule:",
            format!("{} {}", settings.schedule, super::settings::zone_name(&settings.time_zone)),
        ),
        ("Retention:", retention),
        ("State:", if status.running { "running" } else { "idle" }.to_owned()),
        ("Last backup:", last.unwrap_or_else(|| "none".to_owned())),
    ];
    rows.extend(settings.exclude.iter().map(|name| ("Excluded:", name.clone())));
    rows.extend(status.warnings.iter().map(|warning| ("Warning:", warning.clone())));
    rows.iter().map(|(name, value)| format!("{name:13}{value}\n")).collect()
}

fn list(backups: Vec<OffsiteBackup>, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("ID", "ID"),
        ("CREATED", "CreatedSince"),
        ("CLUSTER", "Cluster"),
        ("VOLUMES", "Volumes"),
        ("STATUS", "Status"),
    ]);
    for OffsiteBackup { id, cluster, created_at, volumes, damaged } in backups {
        table.row([
            ("ID", if format.no_trunc { id } else { format!("{id:.8}") }),
            ("CreatedSince", ago(&created_at, jiff::Timestamp::now())),
            ("CreatedAt", created_at),
            ("Cluster", if format.no_trunc { &cluster } else { short_id(&cluster) }.to_owned()),
            ("Volumes", volumes.to_string()),
            ("Status", if damaged { "damaged" } else { "finished" }.to_owned()),
        ]);
    }
    table.print(format)
}
