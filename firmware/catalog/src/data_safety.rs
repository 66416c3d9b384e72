//! Finds the changes after which an application would look healthy without its data.
//!
//! It compares whole models, so that the administrator's edits and override files count.

use bramble_cluster::database::{Hazard, Server};
use serde_json::Value;

use crate::{
    error::ConvertError,
    installed::mounts_of,
    mounts::{below, is_system},
    record::PlacedMount,
    text::{fields, line, string},
};

const ANONYMOUS: &str = "an anonymous volume";

pub(crate) fn risks(old: &Value, new: &Value) -> Vec<ConvertError> {
    let [before, after] = [old, new].map(|model| {
        let mut mounts = mounts_of(model);
        mounts.retain(|it| holds_data(&it.source));
        mounts
    });
    let mut risks = Vec::new();
    for (name, service) in fields(&old["services"]) {
        let own = Vec::from_iter(before.iter().filter(|it| it.service == *name));
        let from = string(&service["image"]);
        let current = server(service);
        if !current.is_database() {
            continue;
        }
        let successor = after.iter().find(|it| own.iter().any(|old| shares_source(old, it)));
        let successor =
            new["services"].get(name).or_else(|| new["services"].get(&successor?.service));
        let Some(successor) = successor else {
            risks.extend(own.is_empty().then(|| orphan(name, "its image's data directory", "")));
            continue;
        };
        let to = string(&successor["image"]);
        match current.hazard(&server(successor)) {
            Some(Hazard::Version { .. }) => {
                let [from, to] = [from, to].map(|it| it.split('@').next().unwrap_or(it).to_owned());
                risks.push(ConvertError::DatabaseVersion { service: name.clone(), from, to });
            }
            Some(Hazard::Directory { from, .. }) => risks.push(orphan(name, &from, "PGDATA")),
            None => {}
        }
    }
    let lost = before.iter().filter(|old| !is_kept(old, &after));
    risks.extend(lost.map(|it| orphan(&it.service, &it.target, &it.source)));
    for new in &after {
        let own = before.iter().filter(|old| old.service == new.service);
        let outer = own.filter_map(|old| Some((old, below(&old.target, &new.target)?)));
        // A new mount inside an existing one hides the files that are there.
        if let Some((old, rest)) = outer.min_by_key(|(_, rest)| rest.len())
            && !rest.is_empty()
            && format!("{}{rest}", old.source) != new.source
        {
            risks.push(orphan(&old.service, &new.target, &old.source));
        }
    }
    risks
}

fn holds_data(source: &str) -> bool {
    !is_system(source)
        || (source.starts_with("/var/lib/") && !source.starts_with("/var/lib/docker"))
}

fn is_kept(old: &PlacedMount, after: &[PlacedMount]) -> bool {
    let own = after.iter().filter(|it| it.service == old.service);
    let covering = own.filter_map(|it| Some((it, below(&it.target, &old.target)?)));
    match covering.min_by_key(|(_, rest)| rest.len()) {
        Some((new, rest)) if format!("{}{rest}", new.source) == old.source => true,
        // The files would appear at another path than the one that the program still reads.
        Some((new, rest)) if rest.is_empty() || new.source == old.source => false,
        _ => after.iter().any(|new| shares_source(old, new)),
    }
}

fn shares_source(one: &PlacedMount, other: &PlacedMount) -> bool {
    !one.source.is_empty() && one.source == other.source
}

/// The images are not read here. The update that installs the entry repeats the check with them.
fn server(service: &Value) -> Server {
    let directory = service["environment"]["PGDATA"].as_str();
    let environment = Vec::from_iter(directory.map(|path| format!("PGDATA={path}")));
    Server { environment, ..Server::named(string(&service["image"])) }
}

fn orphan(service: &str, target: &str, source: &str) -> ConvertError {
    let data = if source.is_empty() { ANONYMOUS } else { source }.to_owned();
    ConvertError::OrphanedData { service: service.to_owned(), target: line(target), data }
}
