//! The destination of an unpacked archive. The kernel confines every lookup to it.

mod metadata;

use std::{
    collections::BTreeSet,
    fs::File,
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::Path,
    rc::Rc,
};

use rustix::{
    fs::{
        AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, XattrFlags, chmodat, fsetxattr,
        futimens, linkat, makedev, mkdirat, mknodat, openat, renameat, statat, symlinkat, syncfs,
        unlinkat,
    },
    io::Errno,
};

use self::metadata::{mode_of, set_attributes, set_owner, set_time, times};
use super::{Entry, EntryKind, lower::LowerLayers, path::Location};
use crate::{
    changes::OPAQUE,
    directory::{is_directory, is_whiteout, open_directory, open_in, path_of},
    trash,
};

/// A sibling of the layer's directory that holds replaced directories until the layer is done.
const DISCARD: &str = "discard";
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);

/// Why an entry could not be written.
#[derive(Debug)]
pub(crate) enum WriteEntryError {
    /// The entry is not allowed.
    Refused(String),
    /// A file system operation failed.
    Io(io::Error),
}

impl From<Errno> for WriteEntryError {
    fn from(errno: Errno) -> Self {
        Self::Io(errno.into())
    }
}

impl From<io::Error> for WriteEntryError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// The previous occupant of a new entry's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PreviousEntry {
    Nothing,
    Whiteout,
    Directory,
}

/// A directory being written: either a single layer, or the root of a possibly running container.
pub(crate) struct Tree {
    root: OwnedFd,
    /// The destination and count of a layer's replaced directories. A container's are deleted.
    discard: Option<OwnedFd>,
    discarded: u64,
    root_depth: usize,
    /// The maximum directory depth.
    depth: usize,
    /// The last directory written into: entries come sorted by directory.
    last: Option<(Location, Rc<OwnedFd>)>,
    pub(super) lower: Rc<LowerLayers>,
}

impl AsFd for Tree {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }
}

impl Tree {
    /// Opens the empty directory `into`, and creates a sibling for replaced entries.
    pub(crate) fn open(into: &Path, depth: usize) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let sibling = into.with_file_name(DISCARD);
        std::fs::create_dir(&sibling)?;
        let root = rustix::fs::open(into, flags, Mode::empty())?;
        let discard = rustix::fs::open(&sibling, flags, Mode::empty())?;
        let root_depth = depth_of(&root)?;
        Ok(Self {
            root,
            discard: Some(discard),
            discarded: 0,
            root_depth,
            depth,
            last: None,
            lower: Rc::default(),
        })
    }

    /// Opens a container's root, including its mounts.
    pub(crate) fn of_container(root: OwnedFd, depth: usize) -> io::Result<Self> {
        let root_depth = depth_of(&root)?;
        Ok(Self {
            root,
            discard: None,
            discarded: 0,
            root_depth,
            depth,
            last: None,
            lower: Rc::default(),
        })
    }

    /// Creates a directory if necessary and sets its attributes.
    pub(crate) fn directory(
        &mut self,
        location: &Location,
        entry: &Entry,
    ) -> Result<(), WriteEntryError> {
        let Some(name) = location.name() else {
            return set_attributes(&self.root, entry);
        };
        let parent = self.parent_of(location)?;
        let previous = self.clear(&parent, name, true)?;
        if previous != PreviousEntry::Directory {
            mkdirat(&*parent, name, DIRECTORY_MODE)?;
        }
        let directory = open_directory(&parent, name)?;
        if previous == PreviousEntry::Whiteout {
            set_opaque(&directory)?;
        }
        set_attributes(&directory, entry)
    }

    /// Creates an empty file for writing.
    pub(crate) fn file(&mut self, location: &Location) -> Result<File, WriteEntryError> {
        let (parent, name) = self.prepare_path(location)?;
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(File::from(openat(&*parent, name, flags, Mode::RUSR | Mode::WUSR)?))
    }

    /// Gives a written file its size and attributes.
    #[expect(clippy::unused_self, reason = "all operations on the tree are its methods")]
    pub(crate) fn finish_file(&self, file: &File, entry: &Entry) -> Result<(), WriteEntryError> {
        // Only a file that ends in a hole is too short. For any other, ext4 would wait for the
        // writeback of its last block, and then write that block again.
        if file.metadata()?.len() != entry.size {
            file.set_len(entry.size)?;
        }
        set_attributes(file, entry)?;
        futimens(file, &times(entry.seconds, entry.nanoseconds))?;
        Ok(())
    }

    pub(crate) fn symlink(
        &mut self,
        location: &Location,
        entry: &Entry,
    ) -> Result<(), WriteEntryError> {
        if entry.link.is_empty() || entry.link.contains(&0) {
            return Err(WriteEntryError::Refused("has an empty link target".to_owned()));
        }
        let (parent, name) = self.prepare_path(location)?;
        symlinkat(entry.link.as_slice(), &*parent, name)?;
        set_owner(&parent, name, entry)?;
        set_time(&parent, name, entry.seconds, entry.nanoseconds)
    }

    /// Creates a hard link to a file in this layer.
    pub(crate) fn hard_link(
        &mut self,
        location: &Location,
        target: &Location,
    ) -> Result<(), WriteEntryError> {
        let missing =
            || WriteEntryError::Refused("is a hard link to a file that is not in the layer".into());
        let target_name = target.name().ok_or_else(missing)?;
        let target_parent = self.existing(&target.parent()).map_err(|_| missing())?;
        let found = statat(&*target_parent, target_name, AtFlags::SYMLINK_NOFOLLOW)
            .map_err(|_| missing())?;
        if is_directory(&found) {
            return Err(WriteEntryError::Refused("is a hard link to a directory".to_owned()));
        }
        if location == target {
            return Ok(());
        }
        let (parent, name) = self.prepare_path(location)?;
        match linkat(&*target_parent, target_name, &*parent, name, AtFlags::empty()) {
            // Clearing the link's path removed its target.
            Err(Errno::NOENT) => Err(missing()),
            result => Ok(result?),
        }
    }

    /// Creates a device node or FIFO.
    pub(crate) fn node(
        &mut self,
        location: &Location,
        entry: &Entry,
    ) -> Result<(), WriteEntryError> {
        let (kind, device) = match entry.kind {
            EntryKind::CharDevice => (FileType::CharacterDevice, entry.device),
            EntryKind::BlockDevice => (FileType::BlockDevice, entry.device),
            _ => (FileType::Fifo, (0, 0)),
        };
        let (parent, name) = self.prepare_path(location)?;
        let number = makedev(device.0, device.1);
        mknodat(&*parent, name, kind, Mode::RUSR | Mode::WUSR, number)?;
        set_owner(&parent, name, entry)?;
        // The node was just created and there is no other writer, so it is not a symlink.
        chmodat(&*parent, name, mode_of(entry), AtFlags::empty())?;
        set_time(&parent, name, entry.seconds, entry.nanoseconds)
    }

    /// Whites out a name in the lower layers. An entry of this layer with that name is kept.
    pub(super) fn whiteout(&mut self, location: &Location) -> Result<(), WriteEntryError> {
        let parent = self.parent_of(location)?;
        let name = location.name().unwrap_or_default();
        match stat_entry(&parent, name)? {
            Some(stat) if is_directory(&stat) => Ok(set_opaque(&open_directory(&parent, name)?)?),
            Some(_) => Ok(()),
            None => {
                let kind = FileType::CharacterDevice;
                Ok(mknodat(&*parent, name, kind, Mode::empty(), makedev(0, 0))?)
            }
        }
    }

    /// Makes a directory opaque.
    pub(super) fn make_opaque(&mut self, location: &Location) -> Result<(), WriteEntryError> {
        let directory = self.directory_at(location)?;
        Ok(set_opaque(&open_directory(&directory, b".")?)?)
    }

    /// Sets a directory's time, if it is still there.
    pub(crate) fn set_directory_time(
        &mut self,
        location: &Location,
        seconds: i64,
        nanoseconds: u32,
    ) -> io::Result<()> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match self.open_in(location.as_bytes(), flags, ResolveFlags::empty()) {
            Ok(directory) => Ok(futimens(directory, &times(seconds, nanoseconds))?),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Opens an entry of any type with `O_PATH`.
    pub(crate) fn handle(&self, location: &Location) -> io::Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW;
        Ok(self.open_in(location.as_bytes(), flags, ResolveFlags::empty())?)
    }

    /// Removes the entries of a directory that its listing in an incremental archive lacks.
    pub(crate) fn purge(
        &mut self,
        location: &Location,
        listing: &[u8],
    ) -> Result<(), WriteEntryError> {
        let names = listing.split(|byte| *byte == 0).filter_map(|record| record.get(1..));
        let kept: BTreeSet<&[u8]> = names.chain([&b"."[..], b".."]).collect();
        let directory = self.existing(location)?;
        for entry in Dir::new(open_directory(&directory, b".")?)? {
            let entry = entry?;
            if !kept.contains(entry.file_name().to_bytes()) {
                self.clear(&directory, entry.file_name().to_bytes(), false)?;
            }
        }
        Ok(())
    }

    /// Syncs the file system.
    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(syncfs(&self.root)?)
    }

    /// Clears `location` and returns its parent directory and name.
    fn prepare_path<'a>(
        &mut self,
        location: &'a Location,
    ) -> Result<(Rc<OwnedFd>, &'a [u8]), WriteEntryError> {
        let parent = self.parent_of(location)?;
        let name = location.name().unwrap_or_default();
        self.clear(&parent, name, false)?;
        Ok((parent, name))
    }

    /// Removes an existing entry, unless both it and the new one are directories.
    fn clear(
        &mut self,
        parent: &OwnedFd,
        name: &[u8],
        is_for_directory: bool,
    ) -> Result<PreviousEntry, WriteEntryError> {
        let Some(stat) = stat_entry(parent, name)? else { return Ok(PreviousEntry::Nothing) };
        if is_directory(&stat) {
            if is_for_directory {
                return Ok(PreviousEntry::Directory);
            }
            match &self.discard {
                Some(discard) => renameat(parent, name, discard, self.discarded.to_string())?,
                None => trash::remove_at(parent, name)?,
            }
            self.discarded += 1;
            self.last = None;
            return Ok(PreviousEntry::Nothing);
        }
        unlinkat(parent, name, AtFlags::empty())?;
        self.last = None;
        Ok(if self.is_hidden(&stat) { PreviousEntry::Whiteout } else { PreviousEntry::Nothing })
    }

    fn parent_of(&mut self, location: &Location) -> Result<Rc<OwnedFd>, WriteEntryError> {
        self.directory_at(&location.parent())
    }

    /// Whether an entry is a whiteout. A container's merged view has none.
    fn is_hidden(&self, stat: &Stat) -> bool {
        self.discard.is_some() && is_whiteout(stat)
    }

    /// Whether `location` is a directory, or `None` if it does not exist.
    pub(crate) fn has_directory(
        &mut self,
        location: &Location,
    ) -> Result<Option<bool>, WriteEntryError> {
        let Some(name) = location.name() else { return Ok(Some(true)) };
        let parent = self.parent_of(location)?;
        Ok(stat_entry(&parent, name)?.map(|stat| is_directory(&stat)))
    }

    /// Opens the directory at `location`, creating it and its parents if necessary.
    fn directory_at(&mut self, location: &Location) -> Result<Rc<OwnedFd>, WriteEntryError> {
        if let Some((_, directory)) = self.last.as_ref().filter(|(last, _)| last == location) {
            return Ok(Rc::clone(directory));
        }
        let directory = match self.existing(location) {
            Err(WriteEntryError::Io(error)) if is_missing(&error) => {
                self.make_directories(location)?
            }
            result => result?,
        };
        self.last = Some((location.clone(), Rc::clone(&directory)));
        Ok(directory)
    }

    /// The directory at `location`. Symlinks in the path are followed inside the layer.
    fn existing(&self, location: &Location) -> Result<Rc<OwnedFd>, WriteEntryError> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let path = location.as_bytes();
        match self.open_in(path, flags, ResolveFlags::NO_SYMLINKS) {
            Err(Errno::LOOP) => {}
            result => return Ok(Rc::new(result?)),
        }
        let directory = self.open_in(path, flags, ResolveFlags::empty())?;
        // Symlinks can nest directories beyond any path length, which makes removal unbounded.
        if depth_of(&directory)?.saturating_sub(self.root_depth) > self.depth {
            return Err(WriteEntryError::Refused(
                "is nested too deeply after resolving symbolic links".to_owned(),
            ));
        }
        Ok(Rc::new(directory))
    }

    fn open_in(
        &self,
        path: &[u8],
        flags: OFlags,
        extra_flags: ResolveFlags,
    ) -> rustix::io::Result<OwnedFd> {
        // Nothing is mounted in a layer.
        let extra_flags =
            if self.discard.is_some() { extra_flags | ResolveFlags::NO_XDEV } else { extra_flags };
        open_in(&self.root, path, flags, extra_flags)
    }

    fn make_directories(&mut self, location: &Location) -> Result<Rc<OwnedFd>, WriteEntryError> {
        let mut parent = self.existing(&Location::parse(b"", 0)?)?;
        for step in location.prefixes() {
            parent = match self.existing(&step) {
                Err(WriteEntryError::Io(error)) if is_missing(&error) => {
                    let name = step.name().unwrap_or_default();
                    let inherited = self.lower.find(&step)?;
                    self.make_directory(&parent, name)?;
                    if let Some((entry, _)) = inherited
                        && entry.kind == EntryKind::Directory
                    {
                        set_attributes(open_directory(&parent, name)?, &entry)?;
                    }
                    self.existing(&step)?
                }
                result => result?,
            };
        }
        Ok(parent)
    }

    /// Creates an implicit parent directory. If it replaces a whiteout, it is made opaque.
    fn make_directory(&self, parent: &OwnedFd, name: &[u8]) -> Result<(), WriteEntryError> {
        match stat_entry(parent, name)? {
            None => mkdirat(parent, name, DIRECTORY_MODE)?,
            Some(stat) if self.is_hidden(&stat) => {
                unlinkat(parent, name, AtFlags::empty())?;
                mkdirat(parent, name, DIRECTORY_MODE)?;
                set_opaque(&open_directory(parent, name)?)?;
            }
            Some(_) => {
                return Err(WriteEntryError::Refused(
                    "has a parent that is not a directory".to_owned(),
                ));
            }
        }
        Ok(())
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn stat_entry(parent: &OwnedFd, name: &[u8]) -> Result<Option<Stat>, WriteEntryError> {
    match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        result => Ok(Some(result?)),
    }
}

fn set_opaque(directory: &OwnedFd) -> rustix::io::Result<()> {
    fsetxattr(directory, OPAQUE, b"y", XattrFlags::empty())
}

/// The depth of an open directory.
fn depth_of(directory: &OwnedFd) -> io::Result<usize> {
    Ok(path_of(directory)?.components().count())
}
