//! Finds and describes an entry of the catalogue.

use anyhow::{Result, bail, ensure};
use bramble_api_types::apps::{App, AppDetails, Catalog, Source};

use crate::{
    api::{Client, Query, escape},
    command::printable::{printable, printable_lines},
};

/// Searches the stores, and warns about those that cannot be read.
pub(super) async fn search(client: &Client, query: &Query) -> Result<Catalog> {
    let catalog: Catalog = client.get("/bramble/apps", query).await?;
    ensure!(!catalog.sources.is_empty(), "there are no stores: see `bramble app source add`");
    for source in &catalog.sources {
        if let Some(error) = &source.error {
            eprintln!("warning: source {}: {}", source.name, printable(error));
        }
        if source.unsearched > 0 {
            eprintln!(
                "warning: source {}: the descriptions of {} entries could not be searched: search again, with --refresh if the store has failed",
                source.name, source.unsearched
            );
        }
    }
    ensure!(catalog.sources.iter().any(|source| source.error.is_none()), "no store could be read");
    Ok(catalog)
}

/// The entry that `NAME` or `SOURCE/NAME` means, as it would be installed as `stack`.
pub(super) async fn find(client: &Client, word: &str, stack: Option<&str>) -> Result<AppDetails> {
    let (source, name) = word.split_once('/').map_or((None, word), |(it, name)| (Some(it), name));
    let query = Query::new().with("search", name).with_optional("source", source);
    let Catalog { mut apps, sources } = search(client, &query).await?;
    apps.retain(|app| app.id == name || app.name.eq_ignore_ascii_case(name));
    for source in sources {
        // An outage must not decide which store's entry is installed.
        ensure!(source.error.is_none(), "name the store while one is unavailable: SOURCE/{name}");
        match Vec::from_iter(apps.iter().filter(|app| app.source == source.name)).as_slice() {
            [] => {}
            [app] => {
                return client.get(&path(app), &Query::new().with_optional("stack", stack)).await;
            }
            several => {
                let ids = Vec::from_iter(several.iter().map(|app| app.id.as_str()));
                bail!("`{word}` is ambiguous: use one of {}", ids.join(", "));
            }
        }
    }
    bail!("no application `{word}` that the nodes can run: see `bramble app search --refresh`")
}

pub(super) fn path(app: &App) -> String {
    format!("/bramble/apps/{}/{}", escape(&app.source), escape(&app.id))
}

pub(super) fn credit(Source { title, maintainer, license, website, .. }: &Source) -> String {
    let parts = [title, maintainer, license, website].into_iter().filter(|part| !part.is_empty());
    Vec::from_iter(parts.map(|part| printable(part))).join(", ")
}

pub(super) fn describe(details: &AppDetails) -> String {
    let AppDetails { app, questions, .. } = details;
    let mut rows = vec![
        ("Name:", format!("{}/{}", app.source, app.name)),
        ("Title:", app.title.clone()),
        ("Version:", app.version.clone()),
        ("Updated:", details.updated_at.clone()),
        ("Category:", app.category.clone()),
        ("Developer:", app.developer.clone()),
        ("Website:", details.website.clone()),
        ("Store:", credit(&details.credit)),
        ("Installed:", app.stacks.join(", ")),
    ];
    let need = |is_required| if is_required { "required" } else { "optional" };
    rows.extend(details.images.iter().map(|image| ("Image:", image.clone())));
    for password in &questions.passwords {
        let default = if password.is_generated { "generated" } else { "the store's" };
        rows.push(("--set", format!("{} (default: {default})", password.id)));
    }
    for setting in &questions.settings {
        rows.push(("--set", format!("{} ({})", setting.id, need(setting.is_required))));
    }
    for location in &questions.locations {
        rows.push(("--location", format!("{} (default: {})", location.id, location.default)));
    }
    for it in &questions.consents {
        rows.push((
            "--allow",
            format!("{} ({}): {}", it.id, need(!it.is_optional), it.description),
        ));
    }
    rows.retain(|(_, value)| !value.is_empty());
    let rows = Vec::from_iter(rows.iter().map(|(key, value)| format!("{key:<12}{value}")));
    let rows = rows.join("\n");
    let parts = [&rows, &app.tagline, &details.description, &details.tips].map(|part| part.trim());
    printable_lines(&Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join("\n\n"))
}
