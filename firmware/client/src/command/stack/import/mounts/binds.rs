//! Gives bind mounts relative paths that contain one another exactly if their directories do.

use std::path::Path;

use super::{Source, Usage};
use crate::command::stack::data::tree::Tree;

/// Groups mounts under their outermost directories. `project` is the project's canonical directory.
pub(super) fn group(mut usages: Vec<Usage>, project: &Path) -> Vec<Source> {
    usages.sort_by(|one, other| one.path.cmp(&other.path));
    let mut sources = Vec::<Source>::new();
    for usage in usages {
        match sources.last_mut().filter(|last| usage.path.starts_with(&last.tree.path)) {
            Some(last) => last.usages.push(usage),
            None => sources.push(Source {
                name: usage.name.clone(),
                tree: Tree { path: usage.path.clone(), excluded: Vec::new() },
                usages: vec![usage],
                ..Source::default()
            }),
        }
    }
    let natural = Vec::from_iter(sources.iter().map(|Source { tree, usages, .. }| {
        let written =
            usages.iter().filter(|it| it.path == tree.path).find_map(|it| it.written.clone());
        let inside = || tree.path.strip_prefix(project).ok().map(|rest| join(".", rest));
        // A parent of the project would contain every other relative path.
        written.filter(|path| !path.ends_with("..")).or_else(inside)
    }));
    let is_taken =
        natural.iter().flatten().any(|it| it == "." || Path::new(it).starts_with("./imported"));
    let base = if is_taken { "../imported" } else { "./imported" };
    for (index, source) in sources.iter_mut().enumerate() {
        // With a symbolic link, `./data/media` need not be inside `./data`.
        let is_separate = |own: &String| {
            let mut others = natural.iter().enumerate().filter(|(other, _)| *other != index);
            !others
                .any(|(_, other)| other.as_ref().is_some_and(|it| Path::new(own).starts_with(it)))
        };
        let generated = || format!("{base}{}", source.tree.path.display());
        source.relative =
            Some(natural[index].clone().filter(is_separate).unwrap_or_else(generated));
    }
    sources
}

/// The relative path of one of a source's mounts.
pub(super) fn path_of(source: &Source, usage: &Usage) -> String {
    let rest = usage.path.strip_prefix(&source.tree.path).unwrap_or(&usage.path);
    join(source.relative.as_deref().unwrap_or_default(), rest)
}

pub(super) fn join(base: &str, rest: &Path) -> String {
    match rest.as_os_str().is_empty() {
        true => base.to_owned(),
        false => Path::new(base).join(rest).display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_set_of_mounts_shares_exactly_the_files_that_it_shared() {
        let mounts = [
            ("/srv", Some("..")),
            ("/srv/shop", Some(".")),
            ("/srv/shop/data", Some("./data")),
            ("/srv/shop/data", None),
            ("/srv/shop/data/db", None),
            ("/srv/shop/data-old", None),
            ("/srv/shop/imported", Some("./imported")),
            ("/srv/shared", Some("../shared")),
            ("/disk/media", Some("./data/media")),
            ("/disk", None),
        ];
        for set in 0..1_u32 << mounts.len() {
            let chosen = mounts.iter().enumerate().filter(|(index, _)| (set >> index) & 1 == 1);
            let usages = chosen.map(|(_, (path, written))| Usage {
                path: path.into(),
                written: written.map(str::to_owned),
                ..Usage::default()
            });
            let mut paths = Vec::new();
            for source in group(usages.collect(), Path::new("/srv/shop")) {
                paths
                    .extend(source.usages.iter().map(|it| (it.path.clone(), path_of(&source, it))));
            }
            for (old, new) in &paths {
                for (old_outer, new_outer) in &paths {
                    assert_eq!(
                        old.strip_prefix(old_outer).ok(),
                        Path::new(new).strip_prefix(new_outer).ok(),
                        "{paths:?}"
                    );
                }
            }
        }
    }
}
