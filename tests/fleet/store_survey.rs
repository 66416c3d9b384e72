//! Converts every arm64 entry of real stores, and plans it on a lab. No application is started.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use bramble_catalog::{
    Answers, Entry, Facts, Listing, Origin, install, read_details, read_index, recommendation,
    relevance, searchable, update,
};
use bramble_cluster::ImageName;
use serde_json::json;

use crate::{http::request, lab::Lab};

const REQUIRED_PERCENT: usize = 97;
const TIMEOUT: Duration = Duration::from_secs(120);

#[tier::deep]
fn the_entries_of_real_stores_convert_and_pass_a_dry_run() {
    let stores = env::var_os("BRAMBLE_STORE_SURVEY_STORES").expect("run `tests/run store-survey`");
    let lab = Lab::with_whoami(1);
    for store in env::split_paths(&stores) {
        let index = read_index(&fs::read(store.join("index.json")).expect("an index"))
            .expect("a valid index");
        let (mut refusals, mut counts) = (index.hidden, BTreeMap::<_, usize>::new());
        let mut accepted = 0;
        for listing in index.listings.iter().filter(|it| it.runs_on("arm64")) {
            match survey(&lab, &store, listing) {
                Ok(traits) => {
                    accepted += 1;
                    traits.into_iter().for_each(|it| *counts.entry(it).or_default() += 1);
                }
                Err(error) => refusals.push((listing.id.clone(), format!("{error:#}"))),
            }
        }
        let total = accepted + refusals.len();
        println!("{}: {accepted} of {total} arm64 entries accepted: {counts:?}", store.display());
        refusals.iter().for_each(|(id, cause)| println!("refused {id}: {cause}"));
        assert!(total > 0 && accepted * 100 >= total * REQUIRED_PERCENT, "{refusals:#?}");
    }
}

#[tier::deep]
fn everyday_words_find_the_expected_application_among_the_first_three_entries() {
    let stores = env::var_os("BRAMBLE_STORE_SURVEY_STORES").expect("run `tests/run store-survey`");
    let mut entries = Vec::new();
    for store in env::split_paths(&stores) {
        let index = read_index(&fs::read(store.join("index.json")).unwrap()).unwrap();
        for listing in index.listings.into_iter().filter(|listing| listing.runs_on("arm64")) {
            let details = read_details(&fs::read(store.join(&listing.meta_path)).unwrap()).unwrap();
            entries.push((listing, searchable(&details.description)));
        }
    }
    for [words, expected] in [
        ["photo", "immich"],
        ["password", "vaultwarden"],
        ["ad blocker", "adguardhome"],
        ["movies", "jellyfin"],
        ["music", "navidrome"],
        ["documents", "paperless-ngx"],
        ["smart home", "homeassistant"],
        ["recipes", "mealie"],
        ["notes", "memos"],
        ["calendar", "nextcloud"],
    ] {
        let mut found = Vec::from_iter(entries.iter().filter_map(|(listing, description)| {
            Some((relevance(words, listing, description)?, listing.name()))
        }));
        found.sort();
        let first = Vec::from_iter(found.iter().take(3).map(|(_, name)| name.as_str()));
        println!("{words}: {first:?} of {}", found.len());
        assert!(first.contains(&expected), "{words}: {first:?}");
    }
    let recommended = entries.iter().filter_map(|(listing, _)| recommendation(&listing.id));
    let positions = BTreeSet::from_iter(recommended.map(|found| found.position));
    assert!(positions.into_iter().eq(0..20), "a recommended application has left the stores");
}

/// Returns what is counted about an accepted entry.
fn survey(lab: &Lab, store: &Path, listing: &Listing) -> Result<Vec<&'static str>> {
    let entry = Entry::read(&fs::read(store.join(&listing.compose_path))?)?;
    let (name, facts) =
        (listing.name(), Facts { devices: vec![entry.devices()], ..Facts::default() });
    let queries = entry.questions(&facts);
    let consents = queries.consents.iter().map(|it| it.id.clone()).collect();
    let origin = Origin { id: listing.id.clone(), ..Origin::default() };
    let stack = install(
        &entry,
        &name,
        origin.clone(),
        &Answers { consents, ..Answers::default() },
        &facts,
    )?;
    stack.notes.iter().for_each(|note| println!("note {}: {note}", listing.id));

    let later = Facts { seed: [1; 32], ..Facts::default() };
    let again = update(&entry, &name, origin, &stack.sources, &Answers::default(), &later)?;
    ensure!(again.sources == stack.sources, "an update to the same version changes its files");

    // The lab has no registry, and each lookup would wait for its timeout.
    let mut sources = stack.sources.clone();
    for image in entry.images() {
        image.parse::<ImageName>().ok().with_context(|| format!("invalid image {image}"))?;
        for written in [format!("image: {image}\n"), format!("image: \"{image}\"\n")] {
            sources.compose = sources.compose.replace(&written, "image: whoami\n");
        }
    }
    let path = format!("/bramble/stacks/{name}?dry-run=1");
    let plan = request(&lab.socket(1), "POST", &path, Some(&json!(sources)), TIMEOUT)
        .context("no response")?;
    ensure!(plan.status == 200 && plan.body["Changes"][0].is_object(), "dry run: {}", plan.body);
    let traits = [
        ("route", stack.url.is_some()),
        ("generated passwords", queries.passwords.iter().any(|it| it.is_generated)),
        ("fixed passwords", queries.passwords.iter().any(|it| !it.is_generated)),
        ("locations", !queries.locations.is_empty()),
        ("consent", queries.consents.iter().any(|it| !it.is_optional)),
    ];
    Ok(traits.into_iter().filter(|it| it.1).map(|it| it.0).collect())
}
