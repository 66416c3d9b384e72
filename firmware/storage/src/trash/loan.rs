//! Lends an item's files to a restore.
//!
//! They are renamed into the staging directory, which then has their only copy. It must therefore
//! never be cleared before [`Loan::take_back`] has succeeded, and while the loan holds the item's lock.

use std::{
    fs::{self, File},
    io,
};

use bramble_containers::Replacement;
use bramble_durable::if_exists;

use super::{item::Item, record::Place};
use crate::tree;

/// Marks a staging directory whose staged files belong to the trash.
const LENT: &str = "lent";

/// A locked item, and the staging directory of its restore.
#[derive(Debug)]
pub(crate) struct Loan<'a> {
    item: Item,
    staging: &'a Replacement,
    _lock: File,
}

impl<'a> Loan<'a> {
    pub(crate) fn new(mut item: Item, staging: &'a Replacement) -> io::Result<Self> {
        let _lock = item.lock()?;
        Ok(Self { item, staging, _lock })
    }

    /// Whether a staging directory has files of the trash.
    pub(crate) fn is_open(staging: &Replacement) -> io::Result<bool> {
        Ok(staging.has(LENT)? && if_exists(staging.files().symlink_metadata())?.is_some())
    }

    /// Makes the item's files the staged ones of an empty staging directory. They are copied unless
    /// that `is_durable` and a rename can reach it. `grow` waits for a replicated volume to grow.
    pub(crate) fn lend(&mut self, is_durable: bool, grow: impl FnMut() -> bool) -> io::Result<()> {
        // An earlier restore may have ended without cleaning up.
        if let Some(earlier) = self.item.record.lent_to.clone() {
            self.take_back_from(&self.staging.with_directory(earlier))?;
        }
        let files = self.item.files()?;
        let directory = self.staging.file("");
        let staged = self.staging.files();
        fs::remove_dir(&staged)?;
        if !is_durable
            || matches!(self.item.record.place, Place::Kept { .. })
            || tree::mount_of(&files)? != tree::mount_of(&directory)?
        {
            return tree::sync::copy(&files, &staged, grow);
        }
        self.item.record.lent_to = Some(directory);
        self.item.save()?;
        self.staging.mark(LENT)?;
        bramble_durable::rename(&files, &staged)
    }

    /// Returns the files to the item, if the staging directory has them.
    pub(crate) fn take_back(&mut self) -> io::Result<()> {
        self.take_back_from(self.staging)
    }

    /// Deletes the item, whose files are in use again.
    pub(crate) fn complete(mut self) -> io::Result<()> {
        self.item.record.lent_to = None;
        self.item.delete()
    }

    fn take_back_from(&mut self, staging: &Replacement) -> io::Result<()> {
        if staging.may_hold_previous()? {
            return Err(io::Error::other("its files have already been put in place"));
        } else if Self::is_open(staging)? {
            self.item.receive(&staging.files())?;
        }
        if self.item.data().try_exists()? && self.item.record.lent_to.take().is_some() {
            self.item.save()?;
        }
        Ok(())
    }
}
