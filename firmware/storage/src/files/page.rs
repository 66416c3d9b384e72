//! Selects one sorted page from entries in any order, with memory for only that page.

use std::{collections::BTreeMap, ffi::OsStr};

use bramble_api_types::files::{FileEntry, FileKind, FilePage, PageRequest};
use rustix::fs::FileType;

use super::{
    error::Result,
    path::{is_reserved, text_of},
};

pub(super) struct Pager<'a, T> {
    request: &'a PageRequest,
    search: String,
    /// By cursor. One more than a page shows that another follows.
    first: BTreeMap<String, T>,
    total: u64,
}

impl<'a, T> Pager<'a, T> {
    pub(super) fn new(request: &'a PageRequest) -> Self {
        Self { request, search: request.search.to_lowercase(), first: BTreeMap::new(), total: 0 }
    }

    pub(super) fn offer(&mut self, name: &OsStr, is_directory: bool, item: impl FnOnce() -> T) {
        let text = text_of(name);
        let folded = text.to_lowercase();
        if is_reserved(name) || !folded.contains(&self.search) {
            return;
        }
        self.total += 1;
        let cursor = [if is_directory { "d" } else { "f" }, &folded, "\t/", &text].concat();
        let is_full = self.first.len() > self.request.limit;
        let is_late =
            is_full && self.first.last_key_value().is_some_and(|(last, _)| *last <= cursor);
        if cursor > self.request.after
            && !is_late
            && self.first.insert(cursor, item()).is_none()
            && is_full
        {
            self.first.pop_last();
        }
    }

    /// `describe` returns `None` for an entry that has vanished.
    pub(super) fn finish(
        self,
        entry: FileEntry,
        describe: impl FnMut(T) -> Result<Option<FileEntry>>,
    ) -> Result<FilePage> {
        let Self { request: &PageRequest { limit, .. }, first, total, .. } = self;
        let next = first.keys().nth_back(1).filter(|_| first.len() > limit).cloned();
        let entries = first.into_values().take(limit).map(describe).filter_map(Result::transpose);
        Ok(FilePage {
            entry,
            entries: entries.collect::<Result<_>>()?,
            total,
            next,
            is_single_file: false,
        })
    }
}

pub(super) const fn kind_of(kind: FileType) -> FileKind {
    match kind {
        FileType::RegularFile => FileKind::File,
        FileType::Directory => FileKind::Directory,
        FileType::Symlink => FileKind::Link,
        _ => FileKind::Special,
    }
}

pub(super) fn time_of(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or_default().to_string()
}
