//! The configured stores, which the setting `apps.sources` holds.

use std::sync::Arc;

use bramble_api_types::apps::{NewSource, Source};
use bramble_cluster::{
    ClusterState, Labels,
    settings::{APP_SOURCES, AppSource},
};

use crate::{Control, ControlError, app_stores::Store, settings};

/// The name, title, GitHub repository and licence of each default store.
const DEFAULTS: [[&str; 4]; 2] = [
    ["casaos", "CasaOS App Store", "IceWhaleTech/CasaOS-AppStore", "Apache-2.0"],
    ["bigbear", "BigBearCasaOS", "bigbeartechworld/big-bear-casaos", "MIT"],
];

/// Lists the stores without contacting them.
pub fn list(state: &ClusterState) -> Vec<Source> {
    state.settings().app_sources().into_iter().filter_map(describe).collect()
}

/// Adds a store if its index can be read, or brings a default one back.
pub async fn add(control: &Control, new: NewSource) -> Result<(), ControlError> {
    let url = match new.url.trim() {
        "" => None,
        url if url.ends_with(".json") => Some(url.to_owned()),
        url if url.ends_with(".zip") => {
            let message = "ZIP stores are not supported: use the URL of the store's index.json";
            return Err(ControlError::BadRequest(message.to_owned()));
        }
        url => Some(format!("{}/index.json", url.trim_end_matches('/'))),
    };
    let source = AppSource { name: new.name, url };
    if !source.is_valid() {
        let message = "invalid source: expected a name of up to 32 lowercase letters, digits and \
                       -, and an HTTP or HTTPS URL without credentials or a query";
        return Err(ControlError::BadRequest(message.to_owned()));
    }
    if let Some(url) = &source.url {
        open(control, url, true).await?;
    }
    let mut sources = control.cluster.state().settings().app_sources();
    match sources.iter().find(|other| other.name == source.name) {
        Some(other) if *other == source => return Ok(()),
        Some(_) => {
            let message = format!("source {} already exists: remove it first", source.name);
            return Err(ControlError::Conflict(message));
        }
        None => sources.push(source),
    }
    save(control, &sources).await
}

/// Removes a store. Its installed applications stay.
pub async fn remove(control: &Control, name: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    find(&state, name)?;
    let mut sources = state.settings().app_sources();
    sources.retain(|source| source.name != name);
    save(control, &sources).await
}

pub(super) fn find(state: &ClusterState, name: &str) -> Result<Source, ControlError> {
    let found = list(state).into_iter().find(|source| source.name == name);
    found.ok_or_else(|| ControlError::NotFound { kind: "source", name: name.to_owned() })
}

/// Reads a store's index, with the proxies and CAs of the registries.
pub(super) async fn open(
    control: &Control,
    url: &str,
    refreshes: bool,
) -> Result<Arc<Store>, ControlError> {
    let default = DEFAULTS.into_iter().find(|[_, _, repository, _]| index_url(repository) == url);
    let fallback = default.map(|[_, _, repository, _]| {
        format!("https://raw.githubusercontent.com/{repository}/gh-pages")
    });
    control.stores.get(control.images.registries().connector(), url, fallback, refreshes).await
}

fn index_url(repository: &str) -> String {
    format!("https://cdn.jsdelivr.net/gh/{repository}@gh-pages/index.json")
}

async fn save(control: &Control, sources: &[AppSource]) -> Result<(), ControlError> {
    let changes = Labels::from([(APP_SOURCES.to_owned(), AppSource::write(sources))]);
    settings::change(control, &changes).await
}

fn describe(AppSource { name, url }: AppSource) -> Option<Source> {
    if let Some(url) = url {
        return Some(Source { title: name.clone(), name, url, ..Source::default() });
    }
    let [_, title, repository, license] = DEFAULTS.into_iter().find(|store| store[0] == name)?;
    Some(Source {
        name,
        url: index_url(repository),
        title: title.to_owned(),
        maintainer: repository.split('/').next()?.to_owned(),
        website: format!("https://github.com/{repository}"),
        license: license.to_owned(),
        ..Source::default()
    })
}
