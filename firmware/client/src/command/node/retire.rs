//! `bramble node retire`

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use bramble_api_types::retirement::{RetirementPlan, RetirementRequest, RetirementStatus};
use clap::Args;
use tokio::time::{sleep, timeout};

use super::{fetch, own_id};
use crate::{
    api::{Client, Query, is_not_found},
    command::{output::print, prompt::is_confirmed},
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the cluster may be unreachable. Handing over the vote takes an election.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a node that has been asked to leave, and then refuses this cluster's credentials.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments of `bramble node retire`.
#[derive(Debug, Args)]
pub struct Retire {
    /// ID or hostname (`self` for the connected node)
    node: String,
    /// Node that takes over, and gets the labels of the retired one (default: the least busy node)
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Remove the node even though the plan lists data that cannot move
    #[arg(long)]
    abandon: bool,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Keep the node in the cluster; what has already moved stays moved
    #[arg(long, conflicts_with_all = ["to", "abandon", "dry_run"])]
    cancel: bool,
    /// Return once the retirement has started
    #[arg(short, long)]
    detach: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Retire {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let node = fetch(client, &self.node).await?;
        let name = &node.description.hostname;
        let path = format!("/bramble/nodes/{}/retirement", node.id);
        if self.cancel {
            client.delete(&path, &Query::new()).await?;
            return print(&format!("{name} stays in the cluster\n"));
        }
        let is_own = node.id == own_id(client).await?;
        let status: RetirementStatus = client.get(&path, &Query::new()).await?;
        if let Some(activity) = status.activity {
            print(&format!("{name} is already being retired: {activity}\n"))?;
        } else if !self.start(client, &path, name, is_own).await? {
            return Ok(());
        }
        if self.detach || self.dry_run {
            return Ok(());
        }
        follow(client, &path, name, is_own).await
    }

    /// Returns false after a dry run.
    async fn start(&self, client: &Client, path: &str, name: &str, is_own: bool) -> Result<bool> {
        let mut request = RetirementRequest { to: self.to.clone(), abandon: Vec::new() };
        let plan: RetirementPlan =
            client.post(path, &Query::new().with_flag("dry-run", true), &request).await?;
        print(&describe(&plan, name, is_own))?;
        if self.dry_run {
            return Ok(false);
        }
        ensure!(
            self.abandon || plan.obstacles.is_empty(),
            "{name} was not retired: deal with what cannot move, or leave it behind with --abandon"
        );
        let question = format!("Retire {name}? Applications stop while their volumes move.");
        ensure!(self.yes || is_confirmed(&question, "--yes")?, "{name} was not retired");
        request.abandon = plan.obstacles.into_iter().map(|obstacle| obstacle.item).collect();
        client.submit(path, &Query::new(), &request).await?;
        Ok(true)
    }
}

fn describe(plan: &RetirementPlan, name: &str, is_own: bool) -> String {
    let mut lines = vec![format!("Plan for {name}:")];
    lines.extend(plan.steps.iter().map(|step| format!("  {step}")));
    if !plan.obstacles.is_empty() {
        lines.push("Cannot move:".to_owned());
        lines.extend(plan.obstacles.iter().map(|kept| format!("  {}: {}", kept.item, kept.reason)));
    }
    if is_own {
        let RetirementPlan { successor, successor_address, .. } = plan;
        lines.push(format!(
            "You are connected to {name}. Afterwards, connect to {successor} at {successor_address}."
        ));
    }
    lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}

async fn follow(client: &Client, path: &str, name: &str, is_own: bool) -> Result<()> {
    let mut shown = String::new();
    let mut reached_at = Instant::now();
    loop {
        let status =
            timeout(REQUEST_TIMEOUT, client.get::<RetirementStatus>(path, &Query::new())).await;
        match status.map_err(anyhow::Error::from).flatten() {
            Ok(RetirementStatus { activity: Some(activity), .. }) => {
                reached_at = Instant::now();
                if activity != shown {
                    eprintln!("{name}: {activity}");
                    shown = activity;
                }
            }
            Ok(RetirementStatus { error: Some(error), .. }) => {
                bail!("{name} was not retired: {error}")
            }
            Ok(_) => bail!("the retirement of {name} was cancelled"),
            Err(error) if is_not_found(&error) => {
                return print(&format!("{name} has been retired, and can be switched off\n"));
            }
            Err(_)
                if is_own
                    && shown.starts_with("removing")
                    && reached_at.elapsed() > DEPARTURE_TIMEOUT =>
            {
                return print(&format!(
                    "{name} has handed everything over and no longer answers for the cluster: check \
                     with `bramble node ls` on another node, then switch it off\n"
                ));
            }
            Err(error) if reached_at.elapsed() > OUTAGE_TIMEOUT => {
                return Err(error.context(format!(
                    "the retirement continues without this command: run `bramble node retire {name}` \
                     to follow it"
                )));
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}
