//! The files in a backup. Symbolic links in it are never followed.

mod offsite;

use std::{
    ffi::OsStr,
    fmt,
    io::{self, BufReader, BufWriter, Read, Write},
    path::Path,
};

use bramble_api_types::files::{FileEntry, FilePage, PageRequest};
use bramble_images::{Files, Member, Selection, UnpackOptions};
use bramble_snapshots::Part;
use rustix::fs::FileType;

pub use self::offsite::OffsiteFiles;
use super::{
    error::{FileError, NOT_A_FILE, Result},
    merge::rename_new,
    page::{Pager, kind_of, time_of},
    path::{VolumePath, text_of},
    root::EntryRef,
    staging::{ITEM, Staging},
};
use crate::{backup::OpenVolume, tree::path_of};

pub(super) const CHUNK_BYTES: usize = 64 << 10;

type Opener = dyn Fn(Part) -> Result<Box<dyn Read + Send>> + Send;
type Writer = dyn FnOnce(&mut dyn Write) -> Result<()> + Send;

/// The backup of one volume.
pub enum SavedFiles {
    /// A function that opens an archive with at least the given part. A snapshot yields only that
    /// part, but a stored archive has no index, so each operation reads all of it.
    Archive(Box<Opener>),
    /// A volume in an off-site backup.
    Offsite(Box<OffsiteFiles>),
}

/// A file or an archive that has been found but not read yet.
pub struct Download {
    /// Its size, if that is known.
    pub length: Option<u64>,
    /// For the archive of a database: the suffixes of the journals in it.
    pub journals: Option<Vec<&'static str>>,
    writer: Box<Writer>,
}

impl SavedFiles {
    /// The error for a backup that is the output of a command.
    pub const DUMP: FileError = FileError::Invalid(
        "the backup is a database dump, which has no separate files: restore the whole volume",
    );

    /// Describes a path, with a page of its entries if it is a directory.
    pub fn list(&self, path: &VolumePath, request: &PageRequest) -> Result<FilePage> {
        let open = match self {
            Self::Archive(open) => open,
            Self::Offsite(files) => {
                return files.list(path, request).map_err(|it| files.explain(path, it));
            }
        };
        let (mut pager, mut own) = (Pager::new(request), path.is_root().then(FileEntry::default));
        Member::scan(open(listing(path))?, |member, _| {
            offer(&member, path, &mut own, &mut pager);
            Ok(())
        })?;
        pager.finish(own.ok_or_else(|| explain(open, path, FileError::Missing))?, |entry| {
            Ok(Some(entry))
        })
    }

    /// Opens a file, or a directory as a tar archive.
    pub fn download(self, path: &VolumePath) -> Result<Download> {
        let open = match self {
            Self::Archive(open) => open,
            Self::Offsite(files) => return files.download(path),
        };
        let part = contents(path);
        let selection = Selection::find(open(part.clone())?, &path.0)?
            .ok_or_else(|| explain(&open, path, FileError::Missing))?;
        let name = path.name().to_owned();
        match selection.kind() {
            FileType::RegularFile => {
                Ok(Download::new(None, move |output| Ok(selection.copy(open(part)?, output)?)))
            }
            FileType::Directory => Ok(Download::new(None, move |output| {
                Ok(selection.pack(open(part)?, &name, output)?)
            })),
            _ => Err(explain(&open, path, NOT_A_FILE)),
        }
    }

    /// Makes a path the staged item, and returns warnings about its metadata.
    pub(super) fn extract(
        &self,
        path: &VolumePath,
        staging: &Staging,
        volume: &OpenVolume,
    ) -> Result<Vec<String>> {
        let (archive, mut warnings) = match self {
            Self::Archive(open) => {
                let selection = Selection::find(open(contents(path))?, &path.0)?
                    .ok_or_else(|| explain(open, path, FileError::Missing))?;
                let archive = open(contents(path))?;
                (
                    Download::new(None, move |output| {
                        Ok(selection.pack(archive, ITEM.as_ref(), output)?)
                    }),
                    Vec::new(),
                )
            }
            Self::Offsite(files) => {
                let (scratch, warnings) =
                    files.extract(path).map_err(|it| files.explain(path, it))?;
                if scratch.reaches(staging)? {
                    return rename_new(scratch.item(), staging.item()).map(|()| warnings);
                }
                (
                    Download::new(None, move |output| {
                        Ok(Files::of_volume(&scratch.path())?.pack(ITEM, output)?)
                    }),
                    warnings,
                )
            }
        };
        let (files, (reader, writer)) = (Files::of_volume(&staging.path())?, io::pipe()?);
        // If this thread fails, its archive lacks the end marker that the extraction requires.
        std::thread::Builder::new()
            .name("files".to_owned())
            .spawn(move || archive.write(&mut BufWriter::with_capacity(CHUNK_BYTES, writer)))?;
        let options = UnpackOptions { is_full_volume: true, ..UnpackOptions::default() };
        warnings.extend(files.unpack_with_warnings(
            "/",
            volume.pace(reader, &staging.directory),
            options,
        )?);
        Ok(warnings)
    }
}

impl Download {
    /// Writes all of it.
    pub fn write(self, output: &mut dyn Write) -> Result<()> {
        (self.writer)(output)?;
        Ok(output.flush()?)
    }

    pub(super) fn new(
        length: Option<u64>,
        writer: impl FnOnce(&mut dyn Write) -> Result<()> + Send + 'static,
    ) -> Self {
        Self { length, journals: None, writer: Box::new(writer) }
    }

    /// A regular file, or an archive of a directory under `name`.
    pub(super) fn of(entry: EntryRef<'_>, name: &OsStr) -> Result<Self> {
        if let Ok(directory) = entry.directory() {
            let (files, name) = (Files::of_volume(&path_of(&directory))?, text_of(name));
            return Ok(Self::new(None, move |output| Ok(files.pack_as("/.", &name, output)?)));
        }
        let file = entry.file()?;
        let length = file.metadata()?.len();
        Ok(Self::new(Some(length), move |output| {
            match io::copy(&mut BufReader::with_capacity(CHUNK_BYTES, file.take(length)), output)? {
                copied if copied == length => Ok(()),
                _ => Err(FileError::Changed("the file was truncated while it was read".to_owned())),
            }
        }))
    }
}

impl fmt::Debug for SavedFiles {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SavedFiles").finish_non_exhaustive()
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Download").field("length", &self.length).finish_non_exhaustive()
    }
}

fn listing(path: &VolumePath) -> Part {
    Part { is_listing: true, ..contents(path) }
}

fn contents(path: &VolumePath) -> Part {
    Part { path: path.0.clone().into(), is_listing: false }
}

/// Replaces the error for a path of an archive, if a symbolic link on that path caused it.
fn explain(open: &Opener, path: &VolumePath, error: FileError) -> FileError {
    let Ok(archive) = open(listing(path)) else { return error };
    let mut found = None;
    let scanned = Member::scan(archive, |member, _| {
        if member.kind() == FileType::Symlink && path.0.starts_with(&member.path) {
            found = Some(link_error(&member.path, member.target()));
        }
        Ok(())
    });
    scanned.ok().and(found).unwrap_or(error)
}

fn link_error(link: &Path, target: &OsStr) -> FileError {
    FileError::Conflict(format!(
        "/{} is a symbolic link to {target:?}, and links in a backup are not followed: use the \
         target's path",
        link.display()
    ))
}

/// Notes a member if it is the listed path, or one of its entries. Returns whether it is either.
fn offer(
    member: &Member,
    listed: &VolumePath,
    own: &mut Option<FileEntry>,
    pager: &mut Pager<'_, FileEntry>,
) -> bool {
    let (name, (uid, gid, mode)) = (member.path.file_name().unwrap_or_default(), member.access());
    let describe = || FileEntry {
        name: text_of(name),
        kind: kind_of(member.kind()),
        size: member.listed_size(),
        mode,
        uid,
        gid,
        modified_at: time_of(member.modified()),
        target: text_of(member.target()),
    };
    if member.path == listed.0 {
        *own = Some(describe());
    } else if member.path.parent() == Some(&listed.0) {
        pager.offer(name, member.kind().is_dir(), describe);
    } else {
        return false;
    }
    true
}
