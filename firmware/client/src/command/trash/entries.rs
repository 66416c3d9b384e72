//! Finds and displays the entries of the trash.

use anyhow::{Error, Result, anyhow, bail};
use bramble_api_types::{
    escape_component,
    trash::{TrashEntry, TrashItem, TrashListing, describe_unlisted},
};
use clap::Args;

use crate::{
    api::{Client, Query, is_unknown_route},
    command::{
        human::{ago, decimal_size},
        output::{Table, warn},
        printable::printable,
    },
};

const ROUTE: &str = "/bramble/trash";

/// Names a path in an entry.
#[derive(Debug, Args)]
pub(super) struct TrashPath {
    /// Entry ID, and a path from the root of the volume (default: its root)
    #[arg(value_name = "ID[:PATH]")]
    target: String,
    /// Volume name or bind mount path, if the entry has several
    #[arg(long, value_name = "VOLUME")]
    volume: Option<String>,
}

impl TrashPath {
    pub(super) async fn item(&self, client: &Client) -> Result<TrashItem> {
        let id = self.target.split(':').next().unwrap_or_default();
        let listing = list(client, None).await?;
        let entry = choose_entry(&listing, id)?;
        let item = choose_item(entry, self.volume.as_deref(), &listing.warnings)?;
        warn(&listing.warnings);
        Ok(item.clone())
    }

    pub(super) fn path(&self) -> &str {
        self.target.split_once(':').map_or("", |(_, path)| path)
    }
}

/// The API path of an entry, followed by `suffix`.
pub(super) fn route(id: &str, suffix: &str) -> String {
    format!("{ROUTE}/{}{suffix}", escape_component(id))
}

pub(super) fn explain_missing_route(error: Error) -> Error {
    if is_unknown_route(&error) {
        return anyhow!("the node runs a release without a trash: update it");
    }
    error
}

/// The entries of one application, or of all.
pub(super) async fn list(client: &Client, application: Option<&str>) -> Result<TrashListing> {
    let mut listing: TrashListing =
        client.get(ROUTE, &Query::new()).await.map_err(explain_missing_route)?;
    if let Some(application) = application {
        listing.entries.retain(|entry| entry.applications.iter().any(|name| name == application));
    }
    Ok(listing)
}

/// The only entry whose ID starts with `id`.
pub(super) async fn find(client: &Client, id: &str) -> Result<TrashEntry> {
    let listing = list(client, None).await?;
    let entry = choose_entry(&listing, id)?;
    warn(&listing.warnings);
    Ok(entry.clone())
}

fn choose_entry<'a>(listing: &'a TrashListing, id: &str) -> Result<&'a TrashEntry> {
    let found = listing.entries.iter().filter(|entry| !id.is_empty() && entry.id.starts_with(id));
    let found = Vec::from_iter(found);
    match found.as_slice() {
        [] if listing.warnings.is_empty() => bail!("no such trash entry: {id}"),
        [] => bail!(describe_unlisted(&format!("entry {id}"), &listing.warnings)),
        [entry] => Ok(*entry),
        several => bail!("ID {id} is ambiguous: it matches {} trash entries", several.len()),
    }
}

pub(super) fn table(entries: &[TrashEntry]) -> Result<Table> {
    let mut table = Table::new(&[
        ("ID", "ID"),
        ("APPLICATION", "Application"),
        ("CAUSE", "Cause"),
        ("CREATED", "Created"),
        ("SIZE", "Size"),
        ("CONTENTS", "Contents"),
    ]);
    for entry in entries {
        let cause = serde_json::to_value(entry.cause)?;
        let missing = entry.missing.iter().map(|volume| format!("{volume} (unreachable)"));
        let contents = Vec::from_iter(entry.items.iter().map(describe).chain(missing));
        table.row([
            ("ID", entry.id.clone()),
            ("Application", entry.applications.join(", ")),
            ("Cause", cause.as_str().unwrap_or_default().to_owned()),
            ("Created", ago(&entry.created_at, jiff::Timestamp::now())),
            ("CreatedAt", entry.created_at.clone()),
            ("ExpiresAt", entry.expires_at.clone()),
            ("Size", entry.bytes.map_or_else(|| "-".to_owned(), decimal_size)),
            // A container chooses file names, and must not control the terminal.
            ("Contents", printable(&contents.join(", "))),
        ]);
    }
    Ok(table)
}

fn describe(item: &TrashItem) -> String {
    match &item.path {
        Some(path) => format!("{}:{path}", item.volume),
        None => item.volume.clone(),
    }
}

/// Selects an item by its volume, or by its own name where volumes have the same name.
fn choose_item<'a>(
    entry: &'a TrashEntry,
    volume: Option<&str>,
    warnings: &[String],
) -> Result<&'a TrashItem> {
    let id = &entry.id;
    let is_wanted = |name: &str| volume.is_none_or(|wanted| wanted.trim_end_matches('/') == name);
    let found = entry.items.iter().filter(|item| is_wanted(&item.volume) || is_wanted(&item.name));
    let found = Vec::from_iter(found);
    let missing = entry.missing.iter().find(|name| is_wanted(name));
    match (found.as_slice(), missing) {
        ([item], _) if missing.is_none() || volume.is_some() => Ok(*item),
        ([], Some(name)) => bail!("volume {name} of trash entry {id} cannot be reached"),
        ([], None) if !warnings.is_empty() => {
            let object = format!("that volume among those of entry {id} ({})", choices(entry));
            bail!(describe_unlisted(&object, warnings))
        }
        ([], None) => bail!("trash entry {id} has no such volume: it has {}", choices(entry)),
        _ => bail!("trash entry {id} has several volumes: use --volume with {}", choices(entry)),
    }
}

/// The values that `--volume` accepts.
fn choices(entry: &TrashEntry) -> String {
    let names = entry.items.iter().map(|item| {
        match entry.items.iter().filter(|other| other.volume == item.volume).count() {
            1 => item.volume.clone(),
            _ => format!("{} ({} on {})", item.name, describe(item), item.hostname),
        }
    });
    let missing = entry.missing.iter().map(|volume| format!("{volume} (unreachable)"));
    printable(&Vec::from_iter(names.chain(missing)).join(", "))
}
