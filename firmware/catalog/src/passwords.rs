//! Finds the fixed passwords of an entry, and replaces them with markers.
//!
//! Equal values are one password, so that a server and its clients still agree. A value such as
//! `postgres` also names users and hosts, so it is replaced only where a password belongs.

mod names;
mod occurrences;

use std::collections::{BTreeMap, BTreeSet};

use bramble_cluster::database::Server;
use percent_encoding::percent_decode_str;
use serde_json::Value;

pub(crate) use self::names::{Role, is_for_backend};
use self::occurrences::{Search, url_passwords, words};
use crate::{
    error::ReadError,
    markers::{self, IN_URL, MARK, Site, TIME_ZONE, marker, sites},
    text::{fields, line, map_strings, numbered, slug, string},
};

/// The maximum number of passwords and unset variables.
pub(crate) const VARIABLES: usize = 128;
pub(crate) const VALUE_BYTES: usize = 1_024;
const ID_BYTES: usize = 64;
/// From this length, a value with letters and digits is not also an ordinary word.
const DISTINCTIVE_BYTES: usize = 12;

/// A password, or a variable that the entry leaves unset.
#[derive(Debug, Clone, Default)]
pub(crate) struct Variable {
    pub(crate) id: String,
    /// The entry's value.
    pub(crate) original: String,
    pub(crate) role: Role,
    /// The names of the sites that have its marker.
    pub(crate) uses: BTreeSet<String>,
    pub(crate) services: BTreeSet<String>,
    pub(crate) is_generated: bool,
    pub(crate) is_required: bool,
    /// Whether it is part of a script or file, whose quoting is unknown.
    pub(crate) is_embedded: bool,
}

pub(crate) fn extract(
    document: &mut Value,
    unset: &BTreeMap<String, bool>,
) -> Result<Vec<Variable>, ReadError> {
    let services = document["services"].clone();
    let is_backend = |name: &str| is_backend(&services, name);
    let mut sites = sites(document);
    let mut all = Vec::from_iter(unset.iter().map(|(name, is_required)| {
        let role = Role::of(name);
        let is_generated = role < Role::Foreign;
        Variable {
            id: name.clone(),
            role,
            is_generated,
            is_required: *is_required,
            ..Variable::default()
        }
    }));
    let found = discover(&sites, is_backend);
    ReadError::check(all.len() + found.len(), VARIABLES, "passwords and variables")?;
    let hosts = String::from_iter(
        fields(&services).map(|(name, it)| format!("{name} {} {}", it["networks"], it["hostname"])),
    );
    for (role, key, original) in found {
        let id = slug(&key, ID_BYTES).replace('-', "_").to_uppercase();
        let id = numbered(&id, '_', |id| id == TIME_ZONE || all.iter().any(|it| it.id == id));
        let mut variable = Variable { id, original, role, ..Variable::default() };
        variable.is_generated = mark(&mut sites, &variable, &key, &hosts) && role < Role::Foreign;
        all.push(variable);
    }
    sites.iter_mut().for_each(|site| note_uses(site, &mut all));
    all.retain(|variable| !variable.uses.is_empty());
    for variable in all.iter_mut().filter(|it| !it.original.is_empty()) {
        // The client is not given the password, so it may have the entry's value built in.
        let is_server_only = variable.services.iter().all(|it| is_backend(it));
        variable.is_generated &=
            !is_server_only || variable.uses.iter().all(|it| it.contains("ROOT"));
    }
    Ok(all)
}

/// Whether a service is the database of the others.
pub(crate) fn is_backend(services: &Value, name: &str) -> bool {
    fields(services).count() > 1 && Server::named(string(&services[name]["image"])).is_database()
}

/// The role, name and value of each password. Longer values come first, as they may contain others.
fn discover(sites: &[Site<'_>], is_backend: impl Fn(&str) -> bool) -> Vec<(Role, String, String)> {
    let mut found = Vec::new();
    for site in sites {
        let (key, value) = (site.key, unquoted(site.value));
        let role = match Role::of(key) {
            Role::Login if value.starts_with(['[', '<']) => Role::Foreign,
            Role::Login if is_backend(site.owner) || is_for_backend(key) => Role::Backend,
            role => role,
        };
        if site.is_variable && role != Role::Plain && names::is_secret_value(key, value) {
            found.push((role, key.to_owned(), value.to_owned()));
        }
        for span in url_passwords(value) {
            let password = percent_decode_str(&value[span]).decode_utf8_lossy();
            found.push((Role::Foreign, format!("{key}_PASSWORD"), password.into_owned()));
        }
        for pair in words(site.value).windows(2).filter(|it| it[0] == "--requirepass") {
            if !pair[1].starts_with(['$', '-']) && !pair[1].is_empty() {
                found.push((Role::Backend, "REDIS_PASSWORD".to_owned(), pair[1].to_owned()));
            }
        }
    }
    found.retain(|(_, _, value)| !value.contains([MARK, '\n']) && value.len() <= VALUE_BYTES);
    found.sort_by(|one, other| (other.2.len(), &one.2, one).cmp(&(one.2.len(), &other.2, other)));
    found.dedup_by(|one, other| one.2 == other.2 && (!one.2.is_empty() || one.1 == other.1));
    found
}

/// Replaces a password with its marker. Returns whether every occurrence was understood.
fn mark(sites: &mut [Site<'_>], variable: &Variable, key: &str, hosts: &str) -> bool {
    let Variable { id, original: value, .. } = variable;
    let is_whole = |site: &Site<'_>| site.is_variable && unquoted(site.value) == value;
    let is_distinctive = value.len() >= DISTINCTIVE_BYTES
        && value.contains(|it: char| it.is_ascii_digit())
        && !hosts.contains(value.as_str())
        && !sites.iter().any(|it| is_whole(it) && names::is_identifier(it.key));
    let (search, mut is_certain) = (Search { id, value, is_distinctive }, true);
    for site in sites {
        if is_whole(site)
            && Role::of(site.key) != Role::Plain
            && (!value.is_empty() || site.key == key)
        {
            *site.value = marker(id).into();
        } else if !value.is_empty() {
            search.replace(site.value);
            // A positional argument may be the password, or a user of the same name.
            is_certain &= site.is_variable
                || site.key == "healthcheck"
                || !words(site.value)
                    .windows(2)
                    .any(|it| it[1] == value && !it[0].starts_with('-'));
        }
    }
    is_certain
}

fn note_uses(site: &mut Site<'_>, variables: &mut [Variable]) {
    let (name, owner) = (line(&site.name()), site.owner);
    map_strings(site.value, &mut |text| {
        markers::replace(text, |id| {
            if let Some(it) = variables.iter_mut().find(|it| it.id == id.trim_end_matches(IN_URL)) {
                it.uses.insert(name.clone());
                it.services.insert(owner.to_owned());
                it.is_embedded |= !id.ends_with(IN_URL) && text != marker(id);
            }
            marker(id)
        })
    });
}

/// Entries write `- KEY="value"`, and mean the value without its quotes.
fn unquoted(value: &Value) -> &str {
    let text = string(value);
    ['"', '\''].iter().find_map(|it| text.strip_prefix(*it)?.strip_suffix(*it)).unwrap_or(text)
}
