//! `bramble stack updates`, `auto-update`, `checkpoint` and `rollback --with-data`.

use std::time::Duration;

use anyhow::{Error, Result, anyhow, bail};
use bramble_api_types::{
    operation::OperationStatus,
    stack_update::{AutoUpdate, AvailableUpdate, Checkpoint},
};
use bramble_units::{DurationSyntax, format_duration, parse_duration};
use clap::Subcommand;
use hyper::Method;

use super::waiting::path;
use crate::{
    api::{Client, Query, is_unknown_route, json_body, no_body},
    command::{
        human::ago,
        operation::follow_unless_quiet,
        output::{ListFormat, Table, print, warn},
        printable::printable,
        prompt::is_confirmed,
        service::WaitOptions,
    },
};

/// The commands related to `stack update`.
#[derive(Debug, Subcommand)]
pub enum Updates {
    /// List the newer images and tags of all stacks, or of one
    #[command(name = "updates")]
    List {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: Option<String>,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Show or set when a stack is updated unattended, within its major versions
    AutoUpdate {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        /// Daily period in which an update may start, such as 02:00-05:00
        #[arg(long, value_name = "START-END")]
        window: Option<String>,
        /// Time zone of the window, such as Europe/Berlin (default: the cluster's)
        #[arg(long, value_name = "ZONE", requires = "window")]
        time_zone: Option<String>,
        /// Time for which an image must have been available (default: 72h)
        #[arg(long, value_name = "DURATION", value_parser = seconds, requires = "window")]
        delay: Option<u32>,
        /// Turn unattended updates off
        #[arg(long, conflicts_with_all = ["window", "time_zone", "delay"])]
        off: bool,
    },
    /// Show the checkpoint of a stack's last update
    Checkpoint {
        /// Stack name
        #[arg(value_name = "STACK")]
        name: String,
        /// Delete it to free its space; the files of failed updates are in `bramble trash`
        #[arg(long)]
        discard: bool,
    },
}

impl Updates {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let query = Query::new();
        match self {
            Self::List { name, format } => list(
                client.get("/bramble/stack-updates", &query.with_optional("stack", name)).await?,
                &format,
            ),
            Self::AutoUpdate { name, window, time_zone, delay, off } => {
                let path = path(&name, "auto-update");
                if let Some(window) = window {
                    let setting = AutoUpdate {
                        window,
                        time_zone: time_zone.unwrap_or_default(),
                        delay_seconds: delay,
                    };
                    client.send(Method::POST, &path, &query, json_body(&setting)?).await?;
                } else if off {
                    client.send(Method::DELETE, &path, &query, no_body()).await?;
                }
                let Some(AutoUpdate { window, time_zone, delay_seconds }) =
                    client.get(&path, &query).await?
                else {
                    return print(&format!("Unattended updates of {name} are off\n"));
                };
                let zone = crate::command::settings::zone_name(&time_zone);
                let delay = format_duration(Duration::from_secs(delay_seconds.unwrap_or(0).into()));
                print(&format!(
                    "Unattended updates of {name} start in {window} {zone}, {delay} after an image is first seen\n"
                ))
            }
            Self::Checkpoint { name, discard: true } => {
                client.send(Method::DELETE, &path(&name, "checkpoint"), &query, no_body()).await?;
                print(&format!("Discarded the checkpoint of {name}\n"))
            }
            Self::Checkpoint { name, .. } => {
                match client.get(&path(&name, "checkpoint"), &query).await? {
                    Some(checkpoint) => {
                        print(&describe(&checkpoint)).map(|()| warn(&checkpoint.warnings))
                    }
                    None => print(&format!("Stack {name} has no checkpoint\n")),
                }
            }
        }
    }
}

/// Returns a stack to its checkpoint, once the user has agreed.
pub(super) async fn roll_back(
    client: &Client,
    name: &str,
    yes: bool,
    wait: WaitOptions,
) -> Result<()> {
    let plan = client.get(&path(name, "checkpoint/rollback-plan"), &Query::new()).await;
    let checkpoint: Checkpoint = plan.map_err(explain_missing_route)?;
    eprint!("{}", describe(&checkpoint));
    warn(&checkpoint.warnings);
    let question = format!(
        "Stack {name} will lack everything written since then; the newer files are kept separately. Roll back?"
    );
    if !yes && !is_confirmed(&question, "--yes")? {
        bail!("cancelled: nothing was changed");
    }
    let (path, query) = (path(name, "checkpoint/rollback"), Query::new().with("id", checkpoint.id));
    let status: OperationStatus = client.call(Method::POST, &path, &query, no_body()).await?;
    if wait.detach {
        return print(&format!("{}\n", status.id));
    }
    follow_unless_quiet(client, &status.id, wait.quiet).await
}

/// Replaces the error of a node that lacks these routes.
pub(in crate::command) fn explain_missing_route(error: Error) -> Error {
    match is_unknown_route(&error) {
        true => anyhow!("the cluster runs an earlier release: update all nodes first"),
        false => error,
    }
}

pub(super) fn seconds(text: &str) -> Result<u32, &'static str> {
    let duration = parse_duration(text, DurationSyntax::Go);
    duration
        .and_then(|it| it.as_secs().try_into().ok())
        .ok_or("expected a duration such as 30s, 10m or 72h")
}

fn describe(Checkpoint { created_at, expires_at, revision, volumes, .. }: &Checkpoint) -> String {
    format!(
        "Taken:     {} ({created_at})\nExpires:   {expires_at}\nRevision:  {}\nVolumes:   {}\n",
        ago(created_at, jiff::Timestamp::now()),
        revision.map_or_else(|| "-".to_owned(), |number| number.to_string()),
        volumes.join(", ")
    )
}

fn list(all: Vec<AvailableUpdate>, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("SERVICE", "Service"),
        ("IMAGE", "Image"),
        ("STATE", "State"),
        ("NEWER TAG", "NewerTag"),
        ("NEW MAJOR", "MajorTag"),
        ("NOTES", "Notes"),
    ]);
    for AvailableUpdate { stack, image, newer_tag, major_tag, app_version, mut notes } in all {
        notes.extend(
            app_version.iter().map(|version| format!("the store has a new entry: {version}")),
        );
        table.row([
            ("Stack", stack),
            ("Service", image.service),
            ("Image", image.image),
            ("State", format!("{:?}", image.state).to_lowercase()),
            ("Running", image.running.unwrap_or_default()),
            ("Latest", image.latest.unwrap_or_default()),
            ("NewerTag", newer_tag.unwrap_or_default()),
            ("MajorTag", major_tag.unwrap_or_default()),
            ("AppVersion", app_version.unwrap_or_default()),
            ("Notes", printable(&notes.join("; "))),
        ]);
    }
    table.print(format)
}
