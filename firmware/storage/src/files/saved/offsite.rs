//! The files of a volume in an off-site backup: a snapshot, and an archive of what changed while
//! that was uploaded.

use std::{
    collections::BTreeSet,
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use bramble_api_types::files::{FileEntry, FileKind, FilePage, PageRequest};
use bramble_images::Member;
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio_util::io::SyncIoBridge;

use super::{Download, SavedFiles, link_error, offer};
use crate::{
    backup::offsite::{
        CHANGES_FILE, Form, Restic, ResticSetup, SavedVolume, extract_path, snapshot_path,
    },
    files::{
        error::{FileError, NOT_A_FILE, Result},
        merge::rename_new,
        page::Pager,
        path::{VolumePath, text_of},
        root::{EntryRef, Root},
        staging::Staging,
    },
};

/// A volume in an off-site backup.
#[derive(Debug)]
pub struct OffsiteFiles {
    setup: ResticSetup,
    restic: Restic,
    volume: SavedVolume,
    runtime: Handle,
}

/// A line of `restic ls`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Listed {
    path: PathBuf,
    #[serde(rename = "type")]
    kind: String,
    size: u64,
    mode: u32,
    uid: u64,
    gid: u64,
    mtime: String,
}

/// The changes that the incremental archive records for a listed path.
#[derive(Default)]
struct Changes {
    own: Option<FileEntry>,
    /// The paths whose entries in the snapshot are outdated.
    replaced: BTreeSet<PathBuf>,
    /// All names in the directory, if it has changed.
    names: Option<BTreeSet<OsString>>,
    is_deleted: bool,
}

impl OffsiteFiles {
    /// Opens a volume of the backup that `restic` reads. Call it on the runtime.
    pub fn open(setup: ResticSetup, restic: Restic, volume: SavedVolume) -> Result<SavedFiles> {
        if volume.form == Form::Dump {
            return Err(SavedFiles::DUMP);
        }
        Ok(SavedFiles::Offsite(Box::new(Self {
            setup,
            restic,
            volume,
            runtime: Handle::current(),
        })))
    }

    pub(super) fn list(&self, path: &VolumePath, request: &PageRequest) -> Result<FilePage> {
        let (mut page, _) = self.read_directory(&self.saved_path(path)?, request)?;
        if self.volume.form == Form::File {
            (page.entry.name, page.is_single_file) = (text_of(self.file_name()), true);
            if path.is_root() {
                (page.entries, page.total) = (vec![std::mem::take(&mut page.entry)], 1);
            }
        }
        Ok(page)
    }

    pub(super) fn download(self, path: &VolumePath) -> Result<Download> {
        let saved = self.saved_path(path)?;
        let (FilePage { entry, .. }, has_changed) = self
            .read_directory(&saved, &PageRequest::default())
            .map_err(|it| self.explain(path, it))?;
        match entry.kind {
            FileKind::Link => Err(self.explain(path, NOT_A_FILE)),
            FileKind::Special => Err(NOT_A_FILE),
            FileKind::File if !has_changed => Ok(Download::new(None, move |output| {
                let mut file = self.dump(self.base(), &self.in_snapshot(&saved))?;
                Ok(io::copy(&mut file, output).map(drop)?)
            })),
            FileKind::File | FileKind::Directory => {
                let (staging, _) = self.extract(path)?;
                let download = Download::of(staging.item(), path.name())?;
                Ok(Download::new(download.length, move |output| {
                    let _staging = staging;
                    download.write(output)
                }))
            }
        }
    }

    /// Stages a path, and returns warnings about its metadata. restic writes by path, so it gets a
    /// directory outside any volume.
    pub(super) fn extract(&self, path: &VolumePath) -> Result<(Staging, Vec<String>)> {
        let scratch = self.setup.engine.supervisor().layout().volumes();
        fs::create_dir_all(&scratch)?;
        let staging = Staging::create(&File::open(scratch)?)?;
        let (saved, tree) = (self.saved_path(path)?, EntryRef(&staging.directory, "tree".as_ref()));
        fs::create_dir_all(tree.path())?;
        let (target, requested) =
            (fs::read_link(staging.path())?.join(tree.1), self.in_snapshot(&saved));
        let extracted = Box::pin(extract_path(&self.setup, &self.volume, &target, &requested));
        let warnings = self.runtime.block_on(extracted)?;
        let parent = Root { directory: tree.directory()?, only: None }.parent(&saved)?;
        rename_new(
            if saved.is_root() { tree } else { EntryRef(&parent, saved.name()) },
            staging.item(),
        )?;
        Ok((staging, warnings))
    }

    /// Replaces the error for a path, if a symbolic link on that path caused it.
    pub(super) fn explain(&self, path: &VolumePath, error: FileError) -> FileError {
        match error {
            FileError::Missing | FileError::Invalid(_) => self.find_link(path).unwrap_or(error),
            _ => error,
        }
    }

    fn find_link(&self, path: &VolumePath) -> Option<FileError> {
        let mut prefix = VolumePath::default();
        for name in &path.0 {
            prefix.0.push(name);
            if self.list(&prefix, &PageRequest::default()).ok()?.entry.kind == FileKind::Link {
                // `restic ls` omits the target.
                let (staging, _) = self.extract(&prefix).ok()?;
                let target = fs::read_link(staging.item().path()).ok()?;
                return Some(link_error(&prefix.0, target.as_os_str()));
            }
        }
        None
    }

    /// Also returns whether the path itself is among the changes.
    fn read_directory(&self, path: &VolumePath, request: &PageRequest) -> Result<(FilePage, bool)> {
        let mut pager = Pager::new(request);
        let Changes { mut own, replaced, names, is_deleted } = self.changes(path, &mut pager)?;
        let (has_changed, top) = (own.is_some(), self.in_snapshot(path));
        let has_entries = own.as_ref().is_none_or(|own| own.kind == FileKind::Directory);
        let lines = self.runtime.block_on(self.restic.list_directory(self.base(), &top))?;
        for line in
            BufReader::new(SyncIoBridge::new_with_handle(lines, self.runtime.clone())).lines()
        {
            let listed: Listed = serde_json::from_str(&line?).map_err(io::Error::from)?;
            let name = listed.path.file_name().unwrap_or_default();
            if listed.path == Path::new(&top) {
                own.get_or_insert_with(|| listed.describe());
            } else if has_entries
                && listed.path.parent() == Some(Path::new(&top))
                && !replaced.contains(&path.0.join(name))
                && names.as_ref().is_none_or(|names| names.contains(name))
            {
                pager.offer(name, listed.kind == "dir", || listed.describe());
            }
        }
        let own = own.filter(|_| !is_deleted).ok_or(FileError::Missing)?;
        Ok((pager.finish(own, |entry| Ok(Some(entry)))?, has_changed))
    }

    fn changes(&self, path: &VolumePath, pager: &mut Pager<'_, FileEntry>) -> Result<Changes> {
        let mut changes = Changes::default();
        let Some(snapshot) = self.volume.snapshots().nth(1) else { return Ok(changes) };
        Member::scan(self.dump(snapshot, CHANGES_FILE)?, |member, data| {
            if offer(&member, path, &mut changes.own, pager) {
                changes.replaced.insert(member.path.clone());
            }
            let Ok(next) = path.0.strip_prefix(&member.path).map(|below| below.iter().next())
            else {
                return Ok(());
            };
            if !member.kind().is_dir() {
                changes.is_deleted |= next.is_some();
            } else if member.size() > 0 {
                // Each name of a changed directory follows a letter for its type.
                let mut listing = Vec::new();
                data.read_to_end(&mut listing)?;
                let mut names = listing
                    .split(|byte| *byte == 0)
                    .filter_map(|it| it.get(1..))
                    .map(OsStr::from_bytes);
                match next {
                    Some(next) => changes.is_deleted |= !names.any(|name| name == next),
                    None => changes.names = Some(names.map(OsStr::to_owned).collect()),
                }
            }
            Ok(())
        })?;
        Ok(changes)
    }

    /// A single file is saved under the volume's ID.
    fn saved_path(&self, path: &VolumePath) -> Result<VolumePath> {
        match self.volume.form {
            Form::File if path.is_root() || path.0 == self.file_name() => {
                Ok(VolumePath(self.volume.id.to_string().into()))
            }
            Form::File => Err(FileError::Missing),
            _ => Ok(path.clone()),
        }
    }

    fn in_snapshot(&self, saved: &VolumePath) -> String {
        match snapshot_path(self.volume.id) {
            top if self.volume.form == Form::File || saved.is_root() => top,
            top => format!("{top}/{}", saved.0.display()),
        }
    }

    fn file_name(&self) -> &OsStr {
        Path::new(&self.volume.name).file_name().unwrap_or_default()
    }

    fn base(&self) -> &str {
        self.volume.snapshots().next().unwrap_or_default()
    }

    fn dump(&self, snapshot: &str, path: &str) -> Result<impl Read + use<>> {
        let file = self.runtime.block_on(self.restic.download(snapshot, path))?;
        Ok(SyncIoBridge::new_with_handle(file, self.runtime.clone()))
    }
}

impl Listed {
    fn describe(&self) -> FileEntry {
        FileEntry {
            name: text_of(self.path.file_name().unwrap_or_default()),
            kind: match self.kind.as_str() {
                "file" => FileKind::File,
                "dir" => FileKind::Directory,
                "symlink" => FileKind::Link,
                _ => FileKind::Special,
            },
            size: self.size,
            mode: self.mode & 0o777,
            uid: self.uid,
            gid: self.gid,
            modified_at: self.mtime.clone(),
            target: String::new(),
        }
    }
}
