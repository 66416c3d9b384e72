//! Decides where the data of each mount lives.
//!
//! Paths inside one another stay so: only the outermost, their *root*, is placed. The exception is
//! a root on a node. The application could replace a path inside it with a symbolic link, which a
//! bind mount follows, so only the very path that the administrator named is ever bound. Shared
//! folders are safe, because nodes follow no link in them.

use std::collections::BTreeMap;

use bramble_compose::looks_like_file;

use crate::{
    error::ConvertError,
    installed::{Installed, mounts_of},
    mounts::{APP_DATA, Mount, Source, below, check_path, normalize},
    questions::{Facts, Location, SharedLocation},
    service_names::Names,
    shared_folders::may_nest,
    text::{numbered, slug},
};

const NAME_BYTES: usize = 40;

/// The source of each mount, in order, and the locations that are open to choice.
pub(crate) fn assign(
    mounts: &[Mount],
    names: &Names,
    installed: &Installed,
    answers: &BTreeMap<String, String>,
    facts: &Facts,
) -> (Vec<String>, Vec<Location>) {
    let current = mounts_of(&installed.model).into_iter().map(|it| it.source);
    let mut taken =
        Vec::from_iter(current.chain(installed.record.mounts.iter().map(|it| it.source.clone())));
    let mut sources = inherit(mounts, names, installed);
    let mut order = Vec::from_iter(0..mounts.len());
    order.sort_by_key(|at| (mounts[*at].source == Source::Location, &mounts[*at].path));
    let mut locations = Vec::new();
    for at in order {
        let root = &mounts[at];
        if sources[at].is_some() {
            continue;
        }
        let is_location = root.source == Source::Location;
        let private = free_path(&default_path(root), &taken);
        taken.push(private.clone());
        let shared = SharedLocation::of(&root.path, facts);
        let available = shared.as_ref().filter(|shared| shared.is_available(facts));
        let default = available.map_or_else(|| private.clone(), |shared| shared.alias.clone());
        let answer = answers.get(&root.path).map(|it| it.trim()).filter(|it| !it.is_empty());
        let (chosen, mut uses) = (answer.map_or_else(|| default.clone(), normalize), Vec::new());
        for (mount, source) in mounts.iter().zip(&mut sources).filter(|it| it.1.is_none()) {
            if let Some(rest) = below(&root.path, &mount.path)
                && (mount.source == Source::Location) == is_location
                && (rest.is_empty() || may_nest(&chosen))
            {
                *source = Some(if rest.is_empty() {
                    chosen.clone()
                } else {
                    normalize(&format!("{chosen}{rest}"))
                });
                uses.push(format!("{}:{}", mount.service, mount.target));
            }
        }
        let id = root.path.clone();
        locations.extend(is_location.then_some(Location { id, uses, default, private, shared }));
    }
    (sources.into_iter().map(Option::unwrap_or_default).collect(), locations)
}

/// Validates the answer for a location.
pub(crate) fn check_answer(id: &str, path: &str) -> Result<(), ConvertError> {
    let path = path.trim();
    check_path(path).map_err(|reason| ConvertError::answer(id, reason))?;
    let is_managed = path.starts_with("./") && !normalize(path).starts_with("./.");
    if path.is_empty() || path.starts_with('/') || is_managed {
        return Ok(());
    }
    let reason = "expected an absolute path such as /mnt/media, or a directory such as ./media";
    Err(ConvertError::answer(id, reason))
}

/// The sources that are already decided. Data is identified by service and target, and else by the
/// entry's path.
fn inherit(mounts: &[Mount], names: &Names, installed: &Installed) -> Vec<Option<String>> {
    let (current, earlier) = (mounts_of(&installed.model), &installed.record.mounts);
    // The administrator may have moved the data since.
    let actual = |at: usize| {
        let old = &earlier[at];
        let now = current.iter().find(|it| it.service == old.service && it.target == old.target);
        now.map_or(&old.source, |it| &it.source)
    };
    let same = |mount: &Mount| {
        earlier
            .iter()
            .position(|it| it.service == names[&mount.service] && it.target == mount.target)
    };
    let join = |at: usize, rest: &str| {
        (rest.is_empty() || may_nest(actual(at))).then(|| format!("{}{rest}", actual(at)))
    };
    let kept = Vec::from_iter(mounts.iter().filter_map(|it| Some((&it.path, same(it)?))));
    // A path that the entry has given up for another one may now mean other data.
    let moved = (0..earlier.len()).filter(|at| kept.iter().all(|it| it.1 != *at));
    let known =
        Vec::from_iter(moved.map(|at| (&earlier[at].entry, at)).chain(kept.iter().copied()));
    let source = |mount: &Mount| {
        if !mount.holds_data() {
            return Some(mount.path.clone());
        }
        if let Some(at) = same(mount) {
            return Some(earlier[at].source.clone());
        }
        let shared = known
            .iter()
            .filter(|it| it.0.starts_with(APP_DATA) == mount.path.starts_with(APP_DATA));
        let shared = shared.filter_map(|(path, at)| Some((*at, below(path, &mount.path)?)));
        // A new directory inside a mounted one would hide the files that are there.
        let outer = kept.iter().map(|it| it.1).filter(|at| {
            mount.source == Source::Directory && earlier[*at].service == names[&mount.service]
        });
        let outer = outer.filter_map(|at| Some((at, below(&earlier[at].target, &mount.target)?)));
        let nearest =
            shared.min_by_key(|it| it.1.len()).or_else(|| outer.min_by_key(|it| it.1.len()));
        let volume = || (mount.source == Source::Volume).then(|| mount.path.clone());
        nearest.and_then(|(at, rest)| join(at, rest)).or_else(volume)
    };
    mounts.iter().map(source).collect()
}

/// A path without its leading `./`.
fn default_path(root: &Mount) -> String {
    let last = root.path.rsplit('/').next().unwrap_or_default();
    match root.path.strip_prefix(APP_DATA).map(|it| it.split_once('/')) {
        // A deployment would take it for a file, which could be one of the stack's own.
        Some(Some((_, rest))) if root.source != Source::File && looks_like_file(rest) => {
            format!("{rest}-data")
        }
        Some(Some((_, rest))) => rest.to_owned(),
        Some(None) => "data".to_owned(),
        None => slug(last, NAME_BYTES),
    }
}

fn free_path(wanted: &str, taken: &[String]) -> String {
    let (first, rest) = wanted.split_at(wanted.find('/').unwrap_or(wanted.len()));
    let first = numbered(first, '-', |first| {
        let path = format!("./{first}{rest}");
        taken.iter().any(|it| {
            it.starts_with("./") && below(it, &path).or_else(|| below(&path, it)).is_some()
        })
    });
    format!("./{first}{rest}")
}
