//! Maps the paths below `/DATA`, which all applications of a CasaOS machine share, to shared folders.

use bramble_api_types::stack::StackSources;
use bramble_cluster::shared_folder::{
    DOWNLOADS, SHARED_ALIAS, STANDARD_SHARED_FOLDERS, SharedPath,
};
use bramble_compose::read_yaml;
use serde_json::Value;

use crate::{
    error::ConvertError,
    installed::{self, Installed, mounts_of},
    mounts::{below, normalize},
    questions::{Facts, SharedLocation},
    record,
    text::string,
    yaml,
};

const DATA: &str = "/DATA";

/// A directory of an installed application that a new installation would find in a shared folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrivateDirectory {
    /// The service, by its key in the Compose file.
    pub service: String,
    /// The path in the container.
    pub target: String,
    /// Where it would be.
    pub shared: SharedLocation,
}

impl SharedLocation {
    /// Returns `None` if the path has no counterpart.
    pub(crate) fn of(entry_path: &str, facts: &Facts) -> Option<Self> {
        let rest = below(DATA, entry_path)?.trim_start_matches('/');
        if rest.is_empty() {
            let names = ["Media", DOWNLOADS].map(str::to_owned).into();
            return Some(Self { alias: SHARED_ALIAS.to_owned(), names });
        }
        let (first, inside) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let first = if first.eq_ignore_ascii_case("Gallery") { "Photos" } else { first };
        let added = facts.shared_folders.iter().map(String::as_str);
        let name =
            added.chain(STANDARD_SHARED_FOLDERS).find(|name| name.eq_ignore_ascii_case(first))?;
        Some(Self { alias: format!("{SHARED_ALIAS}/{name}{inside}"), names: vec![name.to_owned()] })
    }

    /// Whether all of its shared folders have a location.
    pub fn is_available(&self, facts: &Facts) -> bool {
        self.names.iter().all(|name| facts.shared_folders.contains(name))
    }
}

/// Whether a path below this source can be mounted too. An application could replace it with a
/// symbolic link, which nodes refuse to follow only in these two places.
pub(crate) fn may_nest(source: &str) -> bool {
    source.starts_with("./")
        || SharedPath::parse(source).is_some_and(|shared| shared.name.is_some())
}

/// The directories that an application keeps to itself, although they have a shared counterpart.
pub fn private_directories(sources: &StackSources, facts: &Facts) -> Vec<PrivateDirectory> {
    let Installed { record, model, .. } = Installed::read(sources).unwrap_or_default();
    let current = mounts_of(&model);
    let private = record.mounts.into_iter().filter(|placed| {
        current.iter().any(|now| {
            (&now.service, &now.target, &now.source)
                == (&placed.service, &placed.target, &placed.source)
                && now.source.starts_with("./")
        })
    });
    let directories = private.filter_map(|placed| {
        let shared = SharedLocation::of(&placed.entry, facts)?;
        Some(PrivateDirectory { service: placed.service, target: placed.target, shared })
    });
    directories.collect()
}

/// The files of a stack after these directories have moved to the shared folders.
///
/// # Errors
/// If another file than the main Compose file defines one of the mounts.
pub fn share_directories(
    current: &StackSources,
    directories: &[PrivateDirectory],
) -> Result<StackSources, ConvertError> {
    let mut record = Installed::read(current)?.record;
    let main = installed::main_file(current);
    let text = installed::text(current, main);
    let before = read_yaml(&text)?;
    let mut after = before.clone();
    for PrivateDirectory { service, target, shared } in directories {
        let mut mounts = record.mounts.iter_mut();
        let placed = mounts.find(|placed| (&placed.service, &placed.target) == (service, target));
        let placed = placed.ok_or(ConvertError::NotInstalled)?;
        replace_source(&mut record.base, service, &placed.source, &shared.alias);
        replace_source(&mut after, service, &placed.source, &shared.alias);
        placed.source.clone_from(&shared.alias);
    }
    let compose = yaml::patch(&text, &before, &after).unwrap_or_else(|| yaml::write(&after));
    let mut sources = StackSources { compose, ..current.clone() };
    sources.files.remove(main);
    sources.attributes.remove(main);
    installed::store(&mut sources, record::FILE, &record.write());
    let mounts = mounts_of(&installed::load(&sources)?.json);
    for PrivateDirectory { service, target, shared } in directories {
        let mount = mounts.iter().find(|now| (&now.service, &now.target) == (service, target));
        if mount.is_none_or(|mount| mount.source != shared.alias) {
            let reason =
                format!("{main} does not define this mount: change it in the stack's files");
            return Err(ConvertError::answer(target, reason));
        }
    }
    Ok(sources)
}

fn replace_source(document: &mut Value, service: &str, old: &str, new: &str) {
    let mounts = document.pointer_mut(&format!("/services/{service}/volumes"));
    for mount in mounts.and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some((source, rest)) = mount.as_str().and_then(|short| short.split_once(':')) {
            if source.starts_with('.') && normalize(source) == old {
                *mount = format!("{new}:{rest}").into();
            }
        } else if mount["type"] == "bind" && normalize(string(&mount["source"])) == old {
            mount["source"] = new.into();
        }
    }
}
