//! `bramble app …`: the application catalogue.

mod entry;
mod install;
mod source;

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use bramble_api_types::apps::{Catalog, InstalledApp, UninstallRequest, Uninstalled};
use clap::Subcommand;
use hyper::Method;

use super::{
    operation,
    output::{ListFormat, Table, pretty, print},
    printable::printable,
    stack::explain_missing_route,
};
use crate::api::{Client, Query, escape, json_body};

/// The maximum length of a tagline in a table.
const TAGLINE_CHARACTERS: usize = 60;

/// The application catalogue.
#[derive(Debug, Subcommand)]
pub enum App {
    /// Search the stores for applications that the nodes can run
    Search {
        /// Word in the name, purpose or description (default: list all)
        #[arg(value_name = "WORD")]
        words: Vec<String>,
        /// List only this category
        #[arg(long)]
        category: Option<String>,
        /// Search only this store
        #[arg(long)]
        source: Option<String>,
        /// Read the stores again instead of using the cached lists
        #[arg(long)]
        refresh: bool,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Describe an application and the choices of its installation
    Show {
        /// Application: NAME or SOURCE/NAME
        app: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Install an application as a new stack
    Install(install::Install),
    /// Remove an installed application; its data and passwords are kept by default
    Uninstall {
        /// Stack name
        stack: String,
        /// Move its own data to the trash; shared folders and backups are kept
        #[arg(long)]
        trash: bool,
    },
    /// List the installed applications
    #[command(alias = "list")]
    Ls(ListFormat),
    /// Print the passwords of an installed application
    Passwords {
        /// Stack name
        stack: String,
        /// Print only the value of this password
        id: Option<String>,
    },
    /// Manage the stores
    #[command(subcommand)]
    Source(source::Source),
}

impl App {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let result = match self {
            Self::Search { words, category, source, refresh, format } => {
                let query = Query::new()
                    .with("search", words.join(" "))
                    .with_flag("descriptions", true)
                    .with_optional("category", category)
                    .with_optional("source", source)
                    .with_flag("refresh", refresh);
                search(client, &query, &format).await
            }
            Self::Show { app, json } => {
                entry::find(client, &app, None).await.and_then(|details| match json {
                    true => print(&(pretty(&serde_json::to_value(details)?)? + "\n")),
                    false => print(&entry::describe(&details)),
                })
            }
            Self::Install(verb) => verb.run(client).await,
            Self::Uninstall { stack, trash } => uninstall(client, &stack, trash).await,
            Self::Ls(format) => list(client, &format).await,
            Self::Passwords { stack, id } => passwords(client, &stack, id).await,
            Self::Source(verb) => verb.run(client).await,
        };
        result.map_err(explain_missing_route)
    }
}

async fn search(client: &Client, query: &Query, format: &ListFormat) -> Result<()> {
    let Catalog { apps, sources } = entry::search(client, query).await?;
    let mut table = Table::new(&[
        ("NAME", "ID"),
        ("TITLE", "Title"),
        ("CATEGORY", "Category"),
        ("INSTALLED", "Stacks"),
        ("DESCRIPTION", "Summary"),
    ]);
    for app in apps {
        let summary = match app.tagline.char_indices().nth(TAGLINE_CHARACTERS) {
            Some((end, _)) => format!("{}…", &app.tagline[..end]),
            None => app.tagline.clone(),
        };
        let fields = [
            ("ID", format!("{}/{}", app.source, app.name)),
            ("Name", app.name),
            ("Source", app.source),
            ("Title", app.title),
            ("Version", app.version),
            ("Category", app.category),
            ("Stacks", app.stacks.join(", ")),
            ("Summary", summary),
            ("Tagline", app.tagline),
        ];
        table.row(fields.map(|(key, value)| (key, printable(&value))));
    }
    table.print(format)?;
    if !format.quiet && format.format.is_none() {
        for source in sources.iter().filter(|source| source.error.is_none()) {
            eprintln!(
                "{}: {}; hidden: {} for other architectures, {} invalid",
                source.name,
                entry::credit(source),
                source.unsupported,
                source.broken
            );
        }
    }
    Ok(())
}

async fn uninstall(client: &Client, stack: &str, trash: bool) -> Result<()> {
    let installed: Vec<InstalledApp> = client.get("/bramble/installed-apps", &Query::new()).await?;
    let path = format!("/bramble/stacks/{}/uninstall", escape(stack));
    let body = json_body(&UninstallRequest { trash })?;
    let result: Uninstalled = client.call(Method::POST, &path, &Query::new(), body).await?;
    if let Some(started) = result.operation {
        return operation::follow(client, &started.id).await;
    }
    let mut text = format!("Uninstalled {stack}. Its volumes and backups are kept.\n");
    if trash {
        text = format!("Uninstalled {stack}. It had no data of its own to move to the trash.\n");
    } else if let Some(app) = installed.iter().find(|app| app.stack == stack) {
        let entry = printable(&format!("{}/{}", app.source, app.id));
        text += &format!("To use them again, run `bramble app install {entry} --name {stack}`\n");
    }
    print(&text)
}

async fn list(client: &Client, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("STACK", "ID"),
        ("TITLE", "Title"),
        ("VERSION", "Version"),
        ("SOURCE", "Source"),
        ("HOST", "Host"),
    ]);
    for app in client.get::<Vec<InstalledApp>>("/bramble/installed-apps", &Query::new()).await? {
        let fields = [
            ("ID", app.stack),
            ("Title", app.title),
            ("Version", app.version),
            ("Source", app.source),
            ("Host", app.host),
        ];
        table.row(fields.map(|(key, value)| (key, printable(&value))));
    }
    table.print(format)
}

async fn passwords(client: &Client, stack: &str, id: Option<String>) -> Result<()> {
    let path = format!("/bramble/stacks/{}/passwords", escape(stack));
    let all: BTreeMap<String, String> = client.get(&path, &Query::new()).await?;
    ensure!(!all.is_empty(), "stack {stack} has no stored passwords");
    let Some(id) = id else {
        return all.iter().try_for_each(|(id, it)| print(&format!("{id}={}\n", printable(it))));
    };
    let value = all.get(&id).with_context(|| format!("stack {stack} has no password `{id}`"))?;
    print(&(printable(value) + "\n"))
}
