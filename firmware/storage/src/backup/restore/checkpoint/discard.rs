//! Deletes a checkpoint, after handing the files that it displaced to the administrator.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bramble_cluster::{
    Labels, has_shared_options,
    operation::{DISPLACED_LABEL, RestorePart},
};
use bramble_containers::Replacement;
use bramble_durable::if_exists;
use futures_util::FutureExt;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    Checkpoint,
    revert::{DROPPED, IRREPLACEABLE},
    space,
    store::{BEGUN, REVERTED, SEALED, Store, staging_key},
};
use crate::{
    backup::{
        context::{Backups, on_thread},
        error::{BackupError, Result},
        restore::{StagedVolume, failed},
    },
    tree::{self, sync::Pass},
};

/// Holds the directory of a volume with bind options, which outlives the volume.
const LOCATION: &str = "location";
/// Marks displaced files that the administrator has received.
const KEPT: &str = "kept";

impl Backups {
    /// Deletes a checkpoint, and returns notes for the user. With `keeps_displaced`, the files that
    /// a revert displaced first become a volume or directory of their own.
    pub async fn discard_checkpoint(
        &self,
        part: RestorePart,
        key: String,
        keeps_displaced: bool,
    ) -> Result<Vec<String>> {
        // A volume that was removed or converted no longer leads to its checkpoint.
        let (layout, own_key) = (self.engine.supervisor().layout().clone(), staging_key(&key));
        let own = Store {
            staging: Replacement::detached(&layout, &layout.volumes().join(&part.name), &own_key),
            layout,
            name: part.name.clone(),
            key: key.clone(),
            excluded: Vec::new(),
            repositories: Vec::new(),
        };
        let stores = on_thread(move || {
            let adopted = own.at_recorded_location().map_err(failed("find the checkpoint"))?;
            Ok(Vec::from_iter(adopted.into_iter().chain([own])))
        });
        let mut notes = Vec::new();
        for store in stores.await? {
            let (backups, part, replacement) = (self.clone(), part.clone(), store.staging.clone());
            let volume = StagedVolume { backups, part, directory: None, replacement, _visit: None };
            let checkpoint = Checkpoint { volume, store: Arc::new(store) };
            notes.extend(checkpoint.discard(keeps_displaced).boxed().await?);
        }
        let (map, found) = (self.cluster.map(), self.engine.volumes().find(&part.name).await);
        let is_known = part.existing.is_some_and(|id| map.volumes.contains_key(&id));
        if found.is_none_or(|volume| !has_shared_options(&volume.options)) {
            match self.checkpoint(part, key).boxed().await {
                Ok(checkpoint) => notes.extend(checkpoint.discard(keeps_displaced).boxed().await?),
                // Either no checkpoint can exist there, or it is deleted with the volume's image.
                Err(BackupError::Invalid(_)) => {}
                Err(BackupError::Unavailable(_)) if !is_known => {}
                Err(error) => return Err(error),
            }
        }
        self.engine.supervisor().recheck_volumes();
        Ok(notes)
    }
}

impl Checkpoint {
    async fn discard(&self, keeps_displaced: bool) -> Result<Vec<String>> {
        let mut notes = self.resume().await?;
        let discard = move |store: &Store| store.discard(keeps_displaced);
        notes.extend(self.on_disk("delete the checkpoint", discard).await?);
        Ok(notes)
    }
}

impl Store {
    pub(super) fn record_location(&self) -> io::Result<()> {
        let target = self.staging.target();
        let own = Replacement::detached(&self.layout, target, &staging_key(&self.key));
        bramble_durable::create_dir_all(&own.file(""))?;
        bramble_durable::write(&own.file(LOCATION), target.as_os_str().as_bytes())
    }

    pub(super) fn discard(&self, keeps_displaced: bool) -> io::Result<Option<String>> {
        let (Some(_lock), staging) = (if_exists(self.lock())?, &self.staging) else {
            return Ok(None);
        };
        if self.is_half_reverted()? {
            let path = staging.file("");
            let reason = format!("a rollback is unfinished, and {} holds data", path.display());
            return Err(io::Error::other(reason));
        }
        let has_displaced =
            staging.has(SEALED)? && staging.has(REVERTED)? && !staging.has(DROPPED)?;
        let keeps = has_displaced && (keeps_displaced || staging.has(IRREPLACEABLE)?);
        let location = keeps.then(|| self.keep_displaced()).transpose().map_err(|error| {
            let path = staging.previous();
            let reason = format!("cannot move the newer files out of {}: {error}", path.display());
            io::Error::new(error.kind(), reason)
        })?;
        // Remove the marker first, so that no later job trusts a partly deleted checkpoint.
        bramble_durable::remove_file(&staging.file(BEGUN))?;
        bramble_durable::remove_file(&staging.file(SEALED))?;
        staging.discard()?;
        Ok(location.map(|location| format!("the newer files of {} are in {location}", self.name)))
    }

    /// Preserves the displaced files, and returns their new location.
    pub(super) fn keep_displaced(&self) -> io::Result<String> {
        let (staging, suffix) = (&self.staging, format!(".newer-{:.8}", self.key));
        if !staging.file("").file_name().is_some_and(Replacement::is_staging) {
            let name = format!("{:.200}{suffix}", self.name);
            return self.keep_as_volume(&name).map(|()| format!("volume {name}"));
        }
        let (target, own) = (staging.target(), staging.target().file_name().unwrap_or_default());
        let name = format!("{:.60}{suffix}", own.to_string_lossy());
        // The sibling of a mount point is on another disk, or in memory.
        let (path, location) = match staging.is_inside() {
            true => (target.join(&name), format!("its subdirectory {name}")),
            false => {
                let path = target.with_file_name(name);
                let mounted = path.strip_prefix(self.layout.paths()).unwrap_or(&path);
                let location = Path::new("/").join(mounted).display().to_string();
                (path, location)
            }
        };
        if staging.previous().try_exists()? {
            renameat_with(CWD, staging.previous(), CWD, &path, RenameFlags::NOREPLACE)?;
        }
        path.parent().map_or(Ok(()), bramble_durable::sync_directory).map(|()| location)
    }

    fn keep_as_volume(&self, name: &str) -> io::Result<()> {
        let new = Replacement::of_volume(&self.layout, name, Some(&format!("newer-{}", self.key)))?;
        if !self.staging.has(KEPT)? {
            if !new.has(BEGUN)? {
                if self.layout.volumes().join(name).try_exists()? {
                    return Err(io::Error::other(format!("volume {name} already exists")));
                }
                let labels = Labels::from([(DISPLACED_LABEL.to_owned(), self.name.clone())]);
                new.begin(&self.layout, labels).and_then(|()| new.mark(BEGUN))?;
            }
            if !new.has(SEALED)? {
                transfer(&self.staging.previous(), &new).and_then(|()| new.mark(SEALED))?;
            }
            new.switch().and_then(|()| self.staging.mark(KEPT))?;
        }
        new.discard()
    }

    fn at_recorded_location(&self) -> io::Result<Option<Self>> {
        let Some(bytes) = if_exists(fs::read(self.staging.file(LOCATION)))? else {
            return Ok(None);
        };
        let (path, key) = (PathBuf::from(OsStr::from_bytes(&bytes)), staging_key(&self.key));
        let staging = Replacement::of_path(&self.layout, &self.name, &path, Some(&key))?;
        Ok(Some(Self { staging, ..self.clone() }))
    }
}

/// Stages `source` unless an earlier attempt has moved it.
fn transfer(source: &Path, new: &Replacement) -> io::Result<()> {
    if !source.try_exists()? {
        return Ok(());
    }
    let copy = &new.files();
    match fs::rename(source, copy) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }
    let (disk, skips) = (fs::File::open(new.file(""))?, &|_: &Path| false);
    let pass = Pass { source, copy, skips, unchanged: &[], flushed_after: Duration::ZERO };
    pass.run(&mut space::pace(new.file(""), || false)).inspect_err(|_| drop(tree::remove(copy)))?;
    Ok(rustix::fs::syncfs(disk)?)
}
