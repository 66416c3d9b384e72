//! Moves staged files into a volume. The files that they replace go to the trash.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File, Metadata},
    io,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use bramble_api_types::files::{Existing, JOURNALS, RestoredFiles};
use rustix::{
    fs::{FallocateFlags, RenameFlags, fallocate, renameat, renameat_with},
    io::Errno,
};

use super::{
    access::{Owner, Owners, if_supported, share},
    database::{companions, database_of, has_journal, is_database, journal_warning, suffixed},
    displaced::Displaced,
    error::{FileError, Result},
    open_files::OpenFiles,
    path::{DEPTH_MAX, VolumePath, is_reserved},
    restart::Restart,
    root::{EntryRef, Identity, Root, identity},
};
use crate::tree::{copy_attributes, has_same_content, path_of};

/// How many conflicting files an error names.
const NAMED_CONFLICTS: usize = 5;

#[derive(Debug)]
pub(super) struct Merge<'a> {
    pub(super) root: &'a Root,
    /// Whether a database and its journal are kept from mixing with older ones.
    pub(super) is_restore: bool,
    pub(super) existing: Existing,
    pub(super) owners: Owners,
    /// Whether every user may write to new files, as in a shared folder.
    pub(super) is_open_to_all: bool,
    /// The files that are mounted on their own. Such a mount follows the inode, not the name.
    pub(super) mounted: BTreeSet<Identity>,
    /// The SQLite databases that it replaces, as [`Self::check`] has found them.
    pub(super) databases: Vec<PathBuf>,
    /// The journals that it adds or replaces while their databases stay.
    pub(super) lone_journals: Vec<PathBuf>,
    /// Empty unless the merge may replace files of a running container.
    pub(super) open_files: OpenFiles,
    /// The first file that it replaces although a process updates it in place.
    pub(super) busy_file: Option<PathBuf>,
    pub(super) displaced: Displaced<'a>,
    pub(super) outcome: RestoredFiles,
}

impl<'a> Merge<'a> {
    /// A merge that replaces existing files.
    pub(super) fn new(root: &'a Root, displaced: Displaced<'a>) -> Self {
        Self {
            root,
            is_restore: false,
            existing: Existing::Replace,
            owners: Owners::Keep,
            is_open_to_all: false,
            mounted: BTreeSet::new(),
            databases: Vec::new(),
            lone_journals: Vec::new(),
            open_files: OpenFiles::default(),
            busy_file: None,
            displaced,
            outcome: RestoredFiles::default(),
        }
    }

    /// Fails if [`Self::apply`] would meet a conflict. `path` names `old` in messages.
    pub(super) fn check(
        &mut self,
        new: EntryRef<'_>,
        old: EntryRef<'_>,
        path: &Path,
    ) -> Result<()> {
        let mut names = Vec::new();
        self.conflicts(new, old, path, &mut names)?;
        for suffix in companions(new) {
            let staged = suffixed(new.1, suffix);
            let name = suffixed(old.1, suffix);
            let path = path.with_file_name(&name);
            self.conflicts(EntryRef(new.0, &staged), EntryRef(old.0, &name), &path, &mut names)?;
        }
        if let Some(last) = names.get_mut(NAMED_CONFLICTS) {
            "and more".clone_into(last);
        }
        match names.is_empty() {
            true => Ok(()),
            false => Err(FileError::Changed(format!(
                "nothing was changed, because files in the volume differ from the backup: {}",
                names.join(", ")
            ))),
        }
    }

    /// Why the volume's containers must stop, after [`Self::check`].
    pub(super) fn restart_warning(&self) -> Option<String> {
        if let Some(database) = self.databases.first() {
            Some(Restart::Database.warning(database))
        } else if let Some(journal) = self.lone_journals.first() {
            Some(Restart::PartOfDatabase.warning(journal))
        } else {
            self.busy_file.as_ref().map(|file| Restart::BusyFile.warning(file))
        }
    }

    /// Puts a flushed file or tree in place, and flushes that change.
    pub(super) fn apply(
        &mut self,
        new: EntryRef<'_>,
        old: EntryRef<'_>,
        path: &Path,
    ) -> Result<()> {
        self.merge(new, old, path, Owner::of(old.0)?)?;
        if self.databases.iter().any(|database| database == path) {
            for suffix in companions(new) {
                let staged = suffixed(new.1, suffix);
                let name = suffixed(old.1, suffix);
                self.add(EntryRef(new.0, &staged), EntryRef(old.0, &name), Owner::of(old.0)?)?;
            }
        }
        self.outcome.trash = self.displaced.finish()?;
        Ok(old.0.sync_all()?)
    }

    /// Keeps a file that is about to be replaced. The journals of a database go with it.
    fn displace(&mut self, old: EntryRef<'_>, path: &Path, is_unchanged: bool) -> Result<()> {
        if !self.databases.iter().any(|database| database == path) || companions(old).is_empty() {
            let is_mounted =
                old.status()?.is_some_and(|found| self.mounted.contains(&identity(&found)));
            return if is_unchanged { Ok(()) } else { self.displaced.keep(old, path, is_mounted) };
        }
        self.displaced.keep_database(old, path)
    }

    /// Whether a file is a database whose journals, if any, belong to the volume.
    /// A database that its application has just created is still empty, so `new` counts too.
    fn owns_database(&self, new: EntryRef<'_>, old: EntryRef<'_>) -> bool {
        (is_database(old) || is_database(new))
            && (self.root.only.is_none() || companions(old).is_empty())
    }

    /// Whether the merge writes a journal, but not the database that is beside it.
    fn is_lone_journal(&self, new: EntryRef<'_>, old: EntryRef<'_>, path: &Path) -> Result<bool> {
        let Some(name) = database_of(old).filter(|_| self.root.only.is_none()) else {
            return Ok(false);
        };
        let is_written =
            self.existing == Existing::Replace || (old.status()?.is_none() && !has_database(new));
        Ok(is_written && !self.databases.contains(&path.with_file_name(name)))
    }

    fn conflicts(
        &mut self,
        new: EntryRef<'_>,
        old: EntryRef<'_>,
        path: &Path,
        names: &mut Vec<String>,
    ) -> Result<()> {
        let Some(staged) = new.status()? else { return Ok(()) };
        if !staged.is_dir() && self.is_lone_journal(new, old, path)? {
            self.lone_journals.push(path.to_owned());
        }
        let Some(current) = old.status()? else {
            if is_database(new) && !(companions(old).is_empty() && companions(new).is_empty()) {
                self.databases.push(path.to_owned());
            }
            return Ok(());
        };
        if self.existing == Existing::Keep || names.len() > NAMED_CONFLICTS {
            return Ok(());
        } else if let Some(directory) = self.linked_directory(&staged, &current, path) {
            self.conflicts(new, EntryRef(&directory, ".".as_ref()), path, names)?;
        } else if staged.is_dir() != current.is_dir() {
            let is = if current.is_dir() { "is" } else { "is not" };
            let path = path.display();
            return Err(FileError::Conflict(format!(
                "/{path} {is} a directory: rename or delete it first"
            )));
        } else if staged.is_dir() {
            for_children(new, old, |new, old| self.conflicts(new, old, &path.join(new.1), names))?;
        } else if self.existing == Existing::Replace && self.owns_database(new, old) {
            self.databases.push(path.to_owned());
        } else if self.is_restore && self.existing == Existing::Replace && has_journal(old) {
            return Err(FileError::Conflict(format!(
                "/{} is a database in use: restore the whole volume, or to another path",
                path.display()
            )));
        } else if self.existing == Existing::Refuse && !is_same((new, &staged), (old, &current))? {
            names.push(format!("/{}", path.display()));
        } else if self.busy_file.is_none() && self.open_files.is_updated_in_place(&current) {
            self.busy_file = Some(path.to_owned());
        }
        Ok(())
    }

    /// The directory that receives a staged one through a symbolic link.
    fn linked_directory(&self, staged: &Metadata, current: &Metadata, path: &Path) -> Option<File> {
        let link =
            (staged.is_dir() && current.is_symlink()).then(|| VolumePath(path.to_owned()))?;
        self.root.directory(&self.root.resolve(&link).ok()?).ok()
    }

    fn merge(
        &mut self,
        new: EntryRef<'_>,
        old: EntryRef<'_>,
        path: &Path,
        user: Owner,
    ) -> Result<()> {
        let staged = new.status()?.ok_or(FileError::Missing)?;
        if self.lone_journals.iter().any(|journal| journal == path)
            && let Some(name) = database_of(old)
        {
            self.displaced.copy_database(EntryRef(old.0, name), &path.with_file_name(name))?;
            self.outcome.warnings.push(journal_warning(path));
        }
        let Some(current) = old.status()? else {
            if self.databases.iter().any(|database| database == path) {
                self.displaced.take_companions(old, path)?;
            }
            let is_stale =
                self.existing != Existing::Replace && has_database(new) && has_database(old);
            return if is_stale { Ok(()) } else { self.add(new, old, user) };
        };
        if let Some(directory) = self.linked_directory(&staged, &current, path) {
            return self.merge(new, EntryRef(&directory, ".".as_ref()), path, user);
        } else if staged.is_dir() && current.is_dir() {
            let directory = old.directory()?;
            let user = Owner::of(&directory)?;
            for_children(new, old, |new, old| {
                if self.owners == Owners::Archive
                    && let (Ok(from), Ok(to)) = (new.directory(), old.directory())
                    && !is_implied(&from.metadata()?)
                {
                    copy_attributes(&from, &to)?;
                }
                self.merge(new, old, &path.join(new.1), user)
            })?;
            return Ok(directory.sync_all()?);
        } else if self.existing != Existing::Replace {
            self.outcome.kept += 1;
            return Ok(());
        }
        self.outcome.restored += 1;
        if current.is_symlink() && !staged.is_symlink() {
            self.outcome
                .warnings
                .push(format!("a file replaced the symbolic link /{}", path.display()));
        }
        let are_files = staged.is_file() && current.is_file();
        let is_unit = self.databases.iter().any(|database| database == path);
        let suffixes = if is_unit { companions(new) } else { Vec::new() };
        if are_files && self.owners != Owners::Archive {
            keep_access(&old.file()?, &new.file()?)?;
            // The application cannot open a database whose journal it may not write.
            for suffix in suffixes {
                keep_access(&old.file()?, &EntryRef(new.0, &suffixed(new.1, suffix)).file()?)?;
            }
        }
        let gains_journal = is_unit && has_journal(new);
        self.displace(old, path, !gains_journal && is_same((new, &staged), (old, &current))?)?;
        if are_files && self.mounted.contains(&identity(&current)) {
            if !replace_keeping_inode(new, old)? {
                let path = path.display();
                self.outcome.warnings.push(format!(
                    "restart the containers that mount /{path}: they still have the previous file"
                ));
            }
            return Ok(());
        }
        Ok(renameat(new.0, new.1, old.0, old.1)?)
    }

    fn add(&mut self, new: EntryRef<'_>, old: EntryRef<'_>, user: Owner) -> Result<()> {
        new.walk(DEPTH_MAX, &mut |entry, status| {
            self.outcome.restored += u64::from(!status.is_dir());
            if self.owners == Owners::Inherit && user.0 != 0 {
                if_supported(user.set(entry))?;
            }
            if self.is_open_to_all {
                share(entry, status)?;
            }
            Ok(())
        })?;
        rename_new(new, old)
    }
}

/// Renames an entry, unless the new name exists.
pub(super) fn rename_new(from: EntryRef<'_>, to: EntryRef<'_>) -> Result<()> {
    Ok(match renameat_with(from.0, from.1, to.0, to.1, RenameFlags::NOREPLACE) {
        // NFS lacks the flag.
        Err(Errno::INVAL) if to.status()?.is_some() => Err(Errno::EXIST),
        Err(Errno::INVAL) => renameat(from.0, from.1, to.0, to.1),
        result => result,
    }?)
}

/// Whether a staged directory had no entry in its archive, which would have set its time.
fn is_implied(status: &Metadata) -> bool {
    (status.mtime(), status.mtime_nsec()) == (status.ctime(), status.ctime_nsec())
}

/// Whether the name is that of a journal, and its database is beside it. A staged database that is
/// not restored stays there.
fn has_database(journal: EntryRef<'_>) -> bool {
    let mut names =
        JOURNALS.iter().filter_map(|it| journal.1.as_bytes().strip_suffix(it.as_bytes()));
    names.any(|name| EntryRef(journal.0, OsStr::from_bytes(name)).file().is_ok())
}

fn for_children(
    new: EntryRef<'_>,
    old: EntryRef<'_>,
    mut visit: impl FnMut(EntryRef<'_>, EntryRef<'_>) -> Result<()>,
) -> Result<()> {
    let (new, old) = (new.directory()?, old.directory()?);
    // A share may skip entries of a directory that changes while it is read.
    let names = fs::read_dir(path_of(&new))?.map(|entry| entry.map(|it| it.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    // A database must arrive before its journals.
    names.sort_unstable();
    let mut names = names.iter().filter(|name| !is_reserved(name));
    names.try_for_each(|name| visit(EntryRef(&new, name), EntryRef(&old, name)))
}

/// Gives `new` the owner, mode and extended attributes of `old`.
fn keep_access(old: &File, new: &File) -> Result<()> {
    let modified = new.metadata()?.modified()?;
    if_supported(copy_attributes(old, new))?;
    let access = |file: &File| file.metadata().map(|it| (it.uid(), it.gid(), it.mode()));
    if access(old)? != access(new)? {
        return Err(FileError::Conflict(
            "its disk or share does not let this node keep the file's owner and mode".to_owned(),
        ));
    }
    if_supported(new.set_modified(modified))?;
    Ok(new.sync_all()?)
}

/// Replaces a file, and returns whether its inode has the new contents. The staged file holds the
/// name while the inode is rewritten, so a power cut leaves a complete file.
fn replace_keeping_inode(new: EntryRef<'_>, old: EntryRef<'_>) -> Result<bool> {
    let (source, current) = (new.file()?, old.file()?);
    let length = source.metadata()?.len();
    let exchange = || renameat_with(new.0, new.1, old.0, old.1, RenameFlags::EXCHANGE);
    // A running program cannot be opened for writing.
    let inode = File::options().write(true).open(path_of(&current)).ok();
    if let Some(inode) = &inode
        && let Err(full @ (Errno::NOSPC | Errno::DQUOT)) =
            fallocate(inode, FallocateFlags::KEEP_SIZE, 0, length)
    {
        return Err(full.into());
    }
    let Some(inode) = inode.filter(|_| exchange().is_ok()) else {
        renameat(new.0, new.1, old.0, old.1)?;
        return Ok(false);
    };
    old.0.sync_all()?;
    let rewritten = io::copy(&mut &source, &mut &inode)
        .and_then(|length| inode.set_len(length))
        .and_then(|()| if_supported(copy_attributes(&source, &inode)))
        .and_then(|()| inode.sync_all());
    Ok(rewritten.is_ok() && exchange().is_ok())
}

fn is_same(
    (new, staged): (EntryRef<'_>, &Metadata),
    (old, current): (EntryRef<'_>, &Metadata),
) -> Result<bool> {
    if (staged.file_type(), staged.len()) != (current.file_type(), current.len()) {
        return Ok(false);
    } else if staged.is_symlink() {
        return Ok(fs::read_link(new.path())? == fs::read_link(old.path())?);
    } else if !staged.is_file() {
        return Ok(staged.rdev() == current.rdev());
    }
    Ok(has_same_content(&new.file()?, &old.file()?)?)
}
