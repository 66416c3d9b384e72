//! What a restore takes from the trash and puts there. Everything here blocks.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_api_types::trash::TrashCause;
use bramble_cluster::operation::{RestorePart, RestoreSource};
use bramble_containers::{Layout, Replacement};
use bramble_durable::if_exists;

use crate::{
    deletion::{Reason, delete},
    trash::{Item, Loan, Place, Record, Trash},
    tree,
};

/// Marks a complete switch, after which excluded paths may have moved to the restored files.
const CARRYING: &str = "carrying";
/// Lists the paths that stay in the volume. An item that was copied can expire during its restore.
const EXCLUDED: &str = "excluded.json";
/// Reserves the space and the inodes of an item, in case the disk fills up before the commit.
const BALLAST: &str = "ballast";

#[derive(Debug, Clone)]
pub(super) struct Exchange {
    pub(super) layout: Layout,
    pub(super) part: RestorePart,
    /// The key of an operation's staging directory. A restart deletes one that has none.
    pub(super) key: Option<String>,
    pub(super) staging: Replacement,
}

/// An item with the staged files of a restore. Its lock keeps the sweep from deleting them.
pub(super) struct StagedItem {
    pub(super) item: Item,
    pub(super) lock: File,
}

impl Exchange {
    /// Creates the staging directory, and fills it if the data comes from the trash.
    pub(super) fn begin(&self, grow: impl FnMut() -> bool) -> io::Result<()> {
        if let Some(key) = &self.key
            && let Some(item) = self.source()?
            && item.is_fenced(key)?
        {
            return Err(io::Error::other("the restore has already ended"));
        }
        let mut loan = self.take_back()?;
        if self.is_undo() && loan.is_none() {
            return Err(io::Error::other("its files are no longer in this node's trash"));
        }
        self.staging.begin(&self.layout, self.part.labels.clone())?;
        fs::create_dir(self.staging.file(BALLAST))?;
        for number in 0..4 {
            fs::write(self.staging.file(BALLAST).join(number.to_string()), [1; 8_192])?;
        }
        if let Some(Record { mut excluded, place, .. }) = self.source()?.map(|item| item.record) {
            // The `.newer-ID` directory of a mount point is inside it.
            if let Place::Kept { path, .. } = place {
                excluded.extend(path.strip_prefix(self.staging.target()).map(Path::to_owned));
            }
            bramble_durable::write(&self.staging.file(EXCLUDED), &serde_json::to_vec(&excluded)?)?;
        }
        loan.as_mut().map_or(Ok(()), |loan| loan.lend(self.key.is_some(), grow))
    }

    /// After a switch, moves the paths that the item has never held to the restored files.
    pub(super) fn carry_excluded(&self) -> io::Result<()> {
        if self.excluded()?.is_empty() || !self.staging.previous().is_dir() {
            return Ok(());
        }
        self.staging.mark(CARRYING)?;
        match self.carry(&self.staging.previous(), self.staging.target())?.first() {
            Some(path) => Err(io::Error::other(format!(
                "the entry has other files in the place of the excluded {path:?}: rename that first"
            ))),
            None => Ok(()),
        }
    }

    /// Reverses [`Self::carry_excluded`], before the switch is undone.
    pub(super) fn return_excluded(&self) -> io::Result<()> {
        if self.staging.has(CARRYING)? && self.staging.may_hold_previous()? {
            self.carry(self.staging.target(), &self.staging.previous())?;
        }
        Ok(())
    }

    /// Moves the staged files into a new item. A switch from there puts the previous files in the
    /// trash with the same rename.
    pub(super) fn stage_in_trash(&self) -> io::Result<StagedItem> {
        let files = self.staging.files();
        let directory = self.staging.file("");
        let staged_inode = Some(files.symlink_metadata()?.ino());
        let record = Record { staged_inode, ..self.record()? };
        let mut item = self.trash().create(record, &directory, directory.parent().as_slice())?;
        let lock = item.lock()?;
        item.receive(&files)?;
        Ok(StagedItem { item, lock })
    }

    /// Keeps a deposed leader's late job from borrowing files that no later job would return.
    pub(super) fn fence(&self) -> io::Result<()> {
        let Some(key) = &self.key else { return Ok(()) };
        self.source()?.map_or(Ok(()), |item| item.fence(key))
    }

    /// Puts the previous files in the trash after a commit, and returns the ID of their entry.
    pub(super) fn commit(&self) -> io::Result<Option<String>> {
        let previous = self.staging.previous();
        let is_blank = self.part.existing.is_none()
            && previous.read_dir().is_ok_and(|mut entries| entries.next().is_none());
        let mut item = None;
        delete(&self.staging.file(BALLAST), Reason::Scratch)?;
        if self.key.is_some() && !is_blank {
            let put = self.trash().put(self.record()?, &previous, &self.staging.file(""));
            item = put.map_err(|error| {
                io::Error::other(format!(
                    "cannot move {} to the trash: {error}",
                    previous.display()
                ))
            })?;
        }
        self.loan()?.map_or(Ok(()), Loan::complete)?;
        Ok(item.map(|item| item.record.entry().to_owned()))
    }

    /// Returns borrowed files to the trash. The staging directory may be cleared while the result
    /// lives.
    pub(super) fn take_back(&self) -> io::Result<Option<Loan<'_>>> {
        let mut loan = self.loan()?;
        loan.as_mut().map_or(Ok(()), Loan::take_back)?;
        if Loan::is_open(&self.staging)? {
            let path = self.staging.files();
            return Err(io::Error::other(format!("{} holds files of the trash", path.display())));
        }
        Ok(loan)
    }

    fn record(&self) -> io::Result<Record> {
        let cause = match self.part.source {
            RestoreSource::Trash { .. } => TrashCause::Undo,
            RestoreSource::Empty => TrashCause::Deletion,
            _ => TrashCause::Restore,
        };
        let record = match &self.key {
            Some(key) => Record::of_operation(key, &self.part.name, cause),
            None => Record::single(&self.part.name, cause)?,
        };
        Ok(Record { labels: self.part.labels.clone(), excluded: self.excluded()?, ..record })
    }

    /// Returns the paths that have stayed, because something is in their way.
    fn carry(&self, from: &Path, to: &Path) -> io::Result<Vec<PathBuf>> {
        let mut blocked = Vec::new();
        for path in self.excluded()? {
            let would_overwrite = from.join(&path).is_file() && to.join(&path).is_file();
            if would_overwrite || !tree::carry(from, to, &path)? {
                blocked.push(path);
            }
        }
        Ok(blocked)
    }

    fn excluded(&self) -> io::Result<Vec<PathBuf>> {
        let bytes = if_exists(fs::read(self.staging.file(EXCLUDED)))?;
        Ok(bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose()?.unwrap_or_default())
    }

    fn loan(&self) -> io::Result<Option<Loan<'_>>> {
        self.source()?.map(|item| Loan::new(item, &self.staging)).transpose()
    }

    fn source(&self) -> io::Result<Option<Item>> {
        let RestoreSource::Trash { key, .. } = &self.part.source else { return Ok(None) };
        self.trash().find(key)
    }

    const fn is_undo(&self) -> bool {
        matches!(self.part.source, RestoreSource::Trash { .. })
    }

    fn trash(&self) -> Trash {
        Trash::new(&self.layout)
    }
}
