//! `bramble operation`, and following an operation that another command has started.

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail};
use bramble_api_types::{
    escape,
    operation::{OperationState, OperationStatus},
};
use bramble_cluster::OperationId;
use clap::Subcommand;
use hyper::Method;
use serde::Serialize;
use tokio::time::sleep;

use super::{
    human::{ago, short_id},
    output::{ListFormat, Table},
    prompt::typed,
    undo,
};
use crate::api::{ApiError, Client, Query, is_not_found, json_body};

const ROUTE: &str = "/bramble/operations";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the API may be unavailable, as during an election or a reboot.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long an operation whose request got no response may take to appear.
const APPEAR_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a response may take once its operation has ended.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Follow or cancel updates, restores and rollbacks.
#[derive(Debug, Subcommand)]
pub enum Operation {
    /// List running and recent operations, newest first
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        format: ListFormat,
    },
    /// Show an operation's progress until it ends; exit with status 1 if it failed
    Wait {
        /// Operation ID (default: all running operations)
        id: Option<String>,
    },
    /// Keep the new version of an update, whatever its checks show
    Accept {
        /// Operation ID
        id: String,
    },
    /// Stop an operation and undo it
    Cancel {
        /// Operation ID
        id: String,
        /// Abandon an undo that cannot finish; the stack stays stopped, with data of either version
        #[arg(long)]
        force: bool,
    },
}

/// Prints each message of one operation once.
#[derive(Debug)]
pub(super) struct Follower<'a> {
    client: &'a Client,
    /// The operation's ID.
    pub(super) id: String,
    printed: BTreeSet<String>,
    is_quiet: bool,
    /// Whether the cluster has reported the operation.
    pub(super) exists: bool,
}

impl Operation {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls { format } => list(client.get(ROUTE, &Query::new()).await?, &format),
            Self::Wait { id: Some(id) } => {
                let mut follower = Follower::of(client, &id);
                follower.poll().await?;
                succeeded(follower.wait().await?)
            }
            Self::Wait { id: None } => {
                let (all, mut result): (Vec<OperationStatus>, _) =
                    (client.get(ROUTE, &Query::new()).await?, Ok(()));
                for running in all.iter().filter(|status| status.state == OperationState::Running) {
                    result = result.and(follow(client, &running.id).await);
                }
                result
            }
            Self::Accept { id } => {
                client.trigger(&format!("{ROUTE}/{}/accept", escape(&id)), &Query::new()).await?;
                follow(client, &id).await
            }
            Self::Cancel { id, force } => {
                let path = format!("{ROUTE}/{}/cancel", escape(&id));
                client.trigger(&path, &Query::new().with_flag("force", force)).await?;
                let status = Follower::of(client, &id).wait().await?;
                eprintln!("{}", status.error.unwrap_or_default());
                Ok(())
            }
        }
    }
}

/// Prints an operation's progress until it ends. Fails unless it has succeeded.
pub(super) async fn follow(client: &Client, id: &str) -> Result<()> {
    succeeded(Follower::of(client, id).wait().await?)
}

/// [`follow`], but `is_quiet` prints only warnings and undo advice.
pub(super) async fn follow_unless_quiet(client: &Client, id: &str, is_quiet: bool) -> Result<()> {
    succeeded(Follower { is_quiet, ..Follower::of(client, id) }.wait().await?)
}

impl<'a> Follower<'a> {
    /// Chooses the ID for an operation that a request may start.
    pub(super) fn new(client: &'a Client) -> Result<Self> {
        let mut bits = [0; 16];
        getrandom::fill(&mut bits).map_err(|error| anyhow!("failed to generate an ID: {error}"))?;
        let id = OperationId::from_random(u128::from_le_bytes(bits)).to_string();
        Ok(Self { exists: false, ..Self::of(client, &id) })
    }

    fn of(client: &'a Client, id: &str) -> Self {
        Self { client, id: id.to_owned(), printed: BTreeSet::new(), is_quiet: false, exists: true }
    }

    /// Prints progress during a request that responds when its operation has ended. If the response
    /// is lost, the operation's own outcome counts, and the result is `None`.
    pub(super) async fn during<T>(
        &mut self,
        request: impl Future<Output = Result<T>>,
    ) -> Result<Option<T>> {
        let polling = async {
            // The operation may not exist yet.
            while !self.poll().await.is_ok_and(|status| status.state != OperationState::Running) {
                sleep(POLL_INTERVAL).await;
            }
            sleep(RESPONSE_TIMEOUT).await;
        };
        let response = tokio::select! {
            response = request => response,
            () = polling => Err(anyhow!("the node did not respond")),
        };
        match response {
            Err(error) if !is_refusal(&error) => match self.wait().await {
                Err(_) if !self.exists => Err(error),
                status => succeeded(status?).map(|()| None),
            },
            response => {
                // Prints the last messages, if there was an operation.
                let _ = self.poll().await;
                response.map(Some)
            }
        }
    }

    /// Sends a request that responds once its operation has started, and follows that to its end.
    pub(super) async fn start(&mut self, path: &str, request: &impl Serialize) -> Result<()> {
        let client = self.client;
        self.during(client.send(Method::POST, path, &Query::new(), json_body(request)?)).await?;
        self.finish().await
    }

    /// Follows an operation that has started to its end. Fails unless it has succeeded.
    pub(super) async fn finish(&mut self) -> Result<()> {
        self.exists = true;
        succeeded(self.wait().await?)
    }

    /// Prints the command that restores a trash entry, unless the operation's progress had it.
    pub(super) fn advise(&self, entry: Option<&str>) {
        undo::advise(entry.filter(|entry| {
            !self.printed.iter().any(|line| undo::is_advice(line) && line.contains(*entry))
        }));
    }

    /// Awaits a request that responds once its operation has started. The result is `None` if the
    /// response was lost, but the operation exists.
    pub(super) async fn launch<T>(
        &mut self,
        request: impl Future<Output = Result<T>>,
    ) -> Result<Option<T>> {
        let error = match request.await {
            Err(error) if !is_refusal(&error) => error,
            response => return response.map(Some),
        };
        let lost = Instant::now();
        while self.poll().await.is_err() {
            if lost.elapsed() > APPEAR_TIMEOUT {
                bail!("{error:#}; see whether it has started with `bramble operation ls`");
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Has the user decide about an update. Without a terminal, fails and names the commands.
    async fn ask(&self, question: &str) -> Result<()> {
        if !io::stdin().is_terminal() {
            bail!(
                "the update needs a decision: {question}\nKeep the new version:                  bramble operation accept {0:.12}\nRestore the previous images and data:  bramble operation cancel {0:.12}",
                self.id
            );
        }
        eprintln!("The update needs a decision: {question}");
        let prompt = "Type `accept` to keep the new version, `rollback` to restore the previous images and data, or nothing to wait:";
        let action = loop {
            match typed(prompt, "`bramble operation`")?.as_str() {
                "accept" => break "accept",
                "rollback" => break "cancel",
                "" => return Ok(()),
                _ => {}
            }
        };
        self.client
            .trigger(&format!("{ROUTE}/{}/{action}", escape(&self.id)), &Query::new())
            .await
            .map(drop)
    }

    async fn poll(&mut self) -> Result<OperationStatus> {
        let path = format!("{ROUTE}/{}", escape(&self.id));
        let status: OperationStatus = self.client.get(&path, &Query::new()).await?;
        self.exists = true;
        for line in status.progress.iter().chain(&status.activity) {
            let is_essential = line.starts_with("warning") || undo::is_advice(line);
            if self.printed.insert(line.clone()) && (!self.is_quiet || is_essential) {
                eprintln!("{line}");
            }
        }
        Ok(status)
    }

    async fn wait(&mut self) -> Result<OperationStatus> {
        let (mut reached, mut requested) = (Instant::now(), None);
        loop {
            match self.poll().await {
                Ok(status) if status.state != OperationState::Running => return Ok(status),
                Ok(status) => {
                    if let Some(question) =
                        status.question.as_ref().filter(|_| status.question != requested)
                    {
                        self.ask(question).await?;
                    }
                    (reached, requested) = (Instant::now(), status.question);
                }
                Err(error)
                    if !self.exists
                        && (is_not_found(&error) || reached.elapsed() > APPEAR_TIMEOUT) =>
                {
                    return Err(error);
                }
                Err(error) if reached.elapsed() > OUTAGE_TIMEOUT => {
                    bail!(
                        "{error:#}; the operation continues: see `bramble operation wait {:.12}`",
                        self.id
                    )
                }
                Err(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|refused| refused.status.as_u16() <= 501)
}

fn succeeded(status: OperationStatus) -> Result<()> {
    status.error.map_or(Ok(()), |error| Err(anyhow!(error)))
}

fn list(all: Vec<OperationStatus>, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("ID", "ID"),
        ("KIND", "Kind"),
        ("SUBJECT", "Subject"),
        ("STARTED", "CreatedSince"),
        ("STATE", "State"),
        ("DETAILS", "Details"),
    ]);
    for status in all {
        let subjects = if status.stacks.is_empty() { &status.volumes } else { &status.stacks };
        let question = status.question.as_ref().map(|text| format!("accept or cancel it: {text}"));
        let details: Vec<_> = question
            .iter()
            .chain(&status.activity)
            .chain(&status.error)
            .map(String::as_str)
            .collect();
        table.row([
            ("ID", if format.no_trunc { &status.id } else { short_id(&status.id) }.to_owned()),
            ("Subject", subjects.join(", ")),
            ("Details", details.join("; ")),
            ("CreatedSince", ago(&status.created_at, jiff::Timestamp::now())),
            ("CreatedAt", status.created_at),
            ("State", format!("{:?}", status.state).to_lowercase()),
            ("Kind", status.kind.to_string()),
            ("Question", status.question.unwrap_or_default()),
            ("Phase", status.phase.to_string()),
            ("Error", status.error.unwrap_or_default()),
        ]);
    }
    table.print(format)
}
