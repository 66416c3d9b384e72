//! The value of `apps.sources`: `NAME=URL` pairs and names of default stores, separated by spaces.

use super::{APP_SOURCES, Settings, default_value, is_index_url};

/// Describes a valid value.
pub(super) const SYNTAX: &str = "none, or up to 8 of casaos, bigbear and NAME=URL, each with its \
    own name of lowercase letters, digits and -, and the HTTP or HTTPS URL of an index without \
    credentials or a query";
const SOURCES: usize = 8;
const NAME_BYTES: usize = 32;
/// An empty value would restore the default.
const NONE: &str = "none";

/// A store of applications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppSource {
    /// Its name in this cluster.
    pub name: String,
    /// The URL of its index; `None` for the default store of that name.
    pub url: Option<String>,
}

impl AppSource {
    /// The setting's value for these stores.
    pub fn write(sources: &[Self]) -> String {
        let entries = sources.iter().map(|Self { name, url }| match url {
            Some(url) => format!("{name}={url}"),
            None => name.clone(),
        });
        if sources.is_empty() { NONE.to_owned() } else { Vec::from_iter(entries).join(" ") }
    }

    /// Whether the setting can hold it.
    pub fn is_valid(&self) -> bool {
        let Some(url) = &self.url else {
            return default_value(APP_SOURCES).split(' ').any(|name| name == self.name);
        };
        (1..=NAME_BYTES).contains(&self.name.len())
            && !self.name.starts_with('-')
            && self.name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '-'))
            && is_index_url(url)
    }
}

impl Settings {
    /// The stores of applications, in their order of precedence.
    pub fn app_sources(&self) -> Vec<AppSource> {
        let value = self.get(APP_SOURCES).unwrap_or_else(|| default_value(APP_SOURCES));
        split(value).filter(AppSource::is_valid).collect()
    }
}

pub(super) fn is_valid(value: &str) -> bool {
    let sources = Vec::from_iter(split(value));
    let is_unique = |one: &AppSource| sources.iter().filter(|it| it.name == one.name).count() == 1;
    value == NONE
        || ((1..=SOURCES).contains(&sources.len())
            && sources.iter().all(|source| source.is_valid() && is_unique(source)))
}

fn split(value: &str) -> impl Iterator<Item = AppSource> {
    value.split_whitespace().map(|entry| match entry.split_once('=') {
        Some((name, url)) => AppSource { name: name.to_owned(), url: Some(url.to_owned()) },
        None => AppSource { name: entry.to_owned(), url: None },
    })
}
