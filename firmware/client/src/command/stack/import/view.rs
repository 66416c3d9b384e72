//! The project's directory as the deployment sees it: with the override file, with bind mounts at
//! their new relative paths, and without the data that is copied to volumes.

use std::{
    io,
    path::{Path, PathBuf},
};

use bramble_compose::{
    Files, clean_path,
    deploy::{FileData, FileEntry, FileTree},
};

use super::{mounts::Source, overrides};
use crate::command::stack::sources::Disk;

#[derive(Clone)]
pub(super) struct View {
    override_file: (PathBuf, String),
    redirections: Vec<Redirection>,
    /// Whether data appears empty instead of missing. A layout needs its type until its volume exists.
    has_placeholders: bool,
}

#[derive(Clone)]
struct Redirection {
    from: PathBuf,
    to: PathBuf,
    is_data: bool,
}

impl View {
    pub(super) fn new(directory: &Path, overrides: String, sources: &[Source]) -> Self {
        let redirections = sources.iter().filter_map(|source| {
            let from = normalize(&directory.join(source.relative.as_ref()?));
            Some(Redirection {
                from,
                to: source.tree.path.clone(),
                is_data: !source.is_stack_file(),
            })
        });
        let override_file = (directory.join(overrides::FILE), overrides);
        Self { override_file, redirections: redirections.collect(), has_placeholders: false }
    }

    pub(super) fn with_placeholders(&self) -> Self {
        Self { has_placeholders: true, ..self.clone() }
    }

    /// Whether a path is copied to a volume.
    pub(super) fn is_data(&self, path: &Path) -> bool {
        self.resolve(path).1
    }

    fn resolve(&self, path: &Path) -> (PathBuf, bool) {
        let normal = normalize(path);
        let redirected = self.redirections.iter().find_map(|Redirection { from, to, is_data }| {
            Some((to.iter().chain(normal.strip_prefix(from).ok()?).collect(), *is_data))
        });
        redirected.unwrap_or_else(|| (path.to_owned(), false))
    }
}

impl Files for View {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match &self.override_file {
            (own, text) if own == path => Ok(text.clone().into_bytes()),
            _ => Disk::default().read(&self.resolve(path).0),
        }
    }
}

impl FileTree for View {
    fn entry(&self, path: &Path) -> io::Result<Option<FileEntry>> {
        let (path, is_data) = self.resolve(path);
        if is_data && !self.has_placeholders {
            return Ok(None);
        }
        Ok(Disk::default().entry(&path)?.map(|entry| match is_data && entry.is_file() {
            true => FileEntry { data: FileData::InMemory(Vec::new()), ..entry },
            false => entry,
        }))
    }

    fn children(&self, path: &Path, limit: usize) -> io::Result<Vec<(String, FileEntry)>> {
        let (real, false) = self.resolve(path) else { return Ok(Vec::new()) };
        let mut children =
            Disk::default().children(&real, limit.saturating_add(self.redirections.len()))?;
        children.retain(|(name, _)| !self.is_data(&path.join(name)));
        children.truncate(limit);
        Ok(children)
    }
}

fn normalize(path: &Path) -> PathBuf {
    clean_path(&path.to_string_lossy()).into()
}
