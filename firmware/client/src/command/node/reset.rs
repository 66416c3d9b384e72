//! `bramble node reset`

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bramble_api_types::node::ResetPlan;
use clap::Args;
use tokio::time::{sleep, timeout};

use super::{fetch, own_id};
use crate::{
    api::{Client, Query, is_not_found},
    command::{output::print, prompt::is_confirmed},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of `bramble node reset`.
#[derive(Debug, Args)]
pub struct Reset {
    /// ID or hostname (`self` for the connected node)
    node: String,
    /// Reset it even if it has the only copy of data, or the cluster loses its quorum
    #[arg(long)]
    force: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Reset {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let (name, own) = (&self.node, own_id(client).await?);
        let id = if name == "self" { own.clone() } else { fetch(client, name).await?.id };
        // Without a plan, the node itself refuses unless the reset is forced.
        let plan = client.get(&format!("/bramble/nodes/{id}/reset-plan"), &Query::new()).await;
        let ResetPlan { obstacles } = plan.unwrap_or_default();
        for obstacle in &obstacles {
            eprintln!("{name}: {obstacle}");
        }
        ensure!(
            self.force || obstacles.is_empty(),
            "{name} was not reset: use --force to override"
        );
        let question = format!("Reset {name}? It leaves the cluster and starts as a new node.");
        ensure!(self.yes || is_confirmed(&question, "--yes")?, "{name} was not reset");
        let query = Query::new().with("node", &id).with_flag("force", self.force);
        client.trigger("/bramble/node/reset", &query).await?;
        if id == own {
            // The node stops accepting this cluster's credentials, so the result cannot be read.
            return print(&format!("{name} is resetting\n"));
        }
        let removed = async {
            while !fetch(client, &id).await.is_err_and(|error| is_not_found(&error)) {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(TIMEOUT, removed).await.ok().with_context(|| {
format!("{name} is resetting, but the cluster has not removed it: run `bramble node rm {id}`")
})?;
        print(&format!("{name} has left the cluster\n"))
    }
}
