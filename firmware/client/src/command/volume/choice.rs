//! `bramble volume use --all` and `bramble volume dismiss`

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use bramble_api_types::volume::{ListedVolume, VolumeStatus};

use super::{OnNode, lookup};
use crate::api::{Client, Query};

pub(super) async fn use_all(client: &Client, name: &str, on: &OnNode) -> Result<()> {
    let chosen = superseded(client, name, on).await?;
    let before = lookup::all(client, None).await?;
    let names = request(client, &chosen, "use-all").await?;
    eprintln!("services now use {} on {}", names.join(", "), chosen.hostname);
    let replaced: BTreeMap<_, _> = before
        .iter()
        .filter(|volume| names.contains(&volume.name) && !volume.services.is_empty())
        .map(|volume| (&volume.hostname, &volume.id))
        .collect();
    for (host, id) in replaced {
        eprintln!("the data on {host} is kept: switch back with `bramble volume use {id} --all`");
    }
    Ok(())
}

pub(super) async fn dismiss(client: &Client, name: &str, on: &OnNode) -> Result<()> {
    let chosen = superseded(client, name, on).await?;
    let names = request(client, &chosen, "dismiss").await?.join(", ");
    eprintln!(
        "the unused data on {} ({names}) is kept: switch to it with `bramble volume use {} --all`",
        chosen.hostname, chosen.id
    );
    Ok(())
}

async fn superseded(client: &Client, name: &str, on: &OnNode) -> Result<ListedVolume> {
    let found = lookup::named(client, name, on.node.as_deref()).await?;
    let unused =
        lookup::prefer(found.iter().collect(), |volume| volume.status == VolumeStatus::Superseded);
    lookup::only(&unused).cloned()
}

/// Returns the names of the affected volumes.
async fn request(client: &Client, volume: &ListedVolume, action: &str) -> Result<Vec<String>> {
    if volume.id.is_empty() {
        bail!("the cluster does not track this volume yet: update all nodes first");
    }
    let path = format!("/bramble/volumes/{}/{action}", volume.id);
    client.post(&path, &Query::new(), &()).await
}
