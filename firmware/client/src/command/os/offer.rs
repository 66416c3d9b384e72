//! The OS update that the leader offers.

use anyhow::{Context, Result, anyhow, bail};
use bramble_api_types::os::{OsProgress, OsUpdates};
use bramble_cluster::counted;
use hyper::Method;
use jiff::Timestamp;

use crate::{
    api::{Client, Query, no_body},
    command::{human::ago, output::print, transfer::follow},
};

/// Prints the result of a new check, or of the last one, and returns it unless the check failed.
pub(super) async fn check(client: &Client, is_cached: bool) -> Result<OsUpdates> {
    let updates: OsUpdates = match is_cached {
        true => client.get("/bramble/os/updates", &Query::new()).await?,
        false => {
            client.call(Method::POST, "/bramble/os/updates/check", &Query::new(), no_body()).await?
        }
    };
    if updates.source.is_none() {
        bail!("no update index is set: run `bramble settings set updates.url=URL`");
    }
    print(&describe(&updates).replace(|it: char| it.is_control() && it != '\n', " "))?;
    match &updates.error {
        Some(error) => bail!("failed to check for OS updates: {error}"),
        None => Ok(updates),
    }
}

/// Has the leader download the update to a node.
pub(super) async fn stage(client: &Client, node: &str, name: &str) -> Result<()> {
    eprintln!("{name}: downloading");
    let response =
        client.trigger(&format!("/bramble/os/offers/{node}/stage"), &Query::new()).await?;
    let outcome = follow(response.into_body(), |progress| match progress {
        OsProgress::Staged { version } => Some(Ok(version)),
        OsProgress::Failed(reason) => Some(Err(anyhow!("{name}: {reason}"))),
        _ => None,
    });
    let version = outcome.await?.context("lost the connection: run the command again")?;
    print(&format!("{name}: {version} staged and verified\n"))
}

fn describe(updates: &OsUpdates) -> String {
    let checked = updates.checked_at.as_ref().map(|at| ago(at, Timestamp::now()));
    let rows = [
        ("Index:", updates.url.as_deref().unwrap_or("[mqtt] updates in the leader's bramble.toml")),
        ("Daily check:", if updates.is_automatic { "on" } else { "off" }),
        ("Last successful check:", checked.as_deref().unwrap_or("none")),
        ("Latest version:", updates.version.as_deref().unwrap_or("unknown")),
        ("Offered for:", &counted(updates.nodes.len(), "node")),
    ];
    let text = rows.map(|(name, value)| format!("{name:23}{value}\n")).concat();
    match updates.notes.trim() {
        "" => text,
        notes => format!("{text}\n{notes}\n"),
    }
}
