//! Recognizes the disk or share behind a target, so that no backup goes into an empty mount point.
//!
//! A node leaves an empty marker file with a random name in the target. Unlike a device or inode
//! number, it is stable on every file system and across reboots.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use bramble_cluster::BackupTarget;
use bramble_containers::{DiskPath, Layout};

use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
    holdings::MARKER_PREFIX,
    repository::Repository,
    state::Markers,
};

/// By convention, the directories below these are mount points.
const MOUNT_PARENTS: [&str; 3] = ["/mnt", "/media", "/run/media"];

impl Backups {
    /// Accepts the disk that a target of this node has now. Earlier external disks stay accepted,
    /// so that they can be rotated.
    pub async fn accept_target(&self, target: &BackupTarget) -> Result<()> {
        if self.remote_node(target)?.is_some() {
            return Err(BackupError::Invalid(format!("{target} is on another node: set --node")));
        }
        if let BackupTarget::Volume { name, .. } = &self.resolved(target).await {
            self.engine.volumes().accept_disk(name).await.map_err(cannot("accept the disk"))?;
        }
        let repository = self.repository(target, true).await?;
        let location = target.on_node(None).to_string();
        let mut markers = self.state.saved().markers.get(&location).cloned().unwrap_or_default();
        markers.retain(|_, is_own_disk| !*is_own_disk);
        self.register(target, repository, markers).await.map(drop)
    }

    /// Opens a local repository for writing, unless its disk is missing or was replaced.
    pub(super) async fn prepare(&self, target: &BackupTarget) -> Result<Repository> {
        let location = target.on_node(None).to_string();
        let (markers, was_used) = {
            let saved = self.state.saved();
            (saved.markers.get(&location).cloned(), saved.repositories.contains(&location))
        };
        let repository = match self.repository(target, markers.is_none()).await {
            Err(BackupError::NotFound(_)) if markers.is_some() => Err(self.unrecognized(&location)),
            opened => opened,
        }?;
        let is_marked = markers.is_some();
        // Earlier releases left no marker, but their backups identify the target too.
        let needs_backups = was_used
            && !is_marked
            && self.can_be_mounted(target).await
            && self.is_own_disk(target).await;
        let (failed, named) = (cannot(format!("read {location}")), target.clone());
        let layout = self.engine.supervisor().layout().clone();
        let (is_recognized, repository) = on_thread(move || {
            let is_recognized = match markers {
                Some(markers) => repository.has_any(markers.keys()),
                None if needs_backups || awaits_mount(&layout, &named) => {
                    repository.list().map(|stored| !stored.is_empty())
                }
                None => Ok(true),
            };
            Ok((is_recognized.map_err(failed)?, repository))
        })
        .await?;
        let repository = match (is_recognized, is_marked) {
            (false, _) => Err(self.unrecognized(&location)),
            (true, true) => Ok(repository),
            (true, false) => self.register(target, repository, Markers::new()).await,
        }?;
        self.note_use(target, self.visit_after(target, repository)).await
    }

    /// Remembers a repository, and adds a marker to `markers` unless it is a plain volume.
    async fn register(
        &self,
        target: &BackupTarget,
        mut repository: Repository,
        mut markers: Markers,
    ) -> Result<Repository> {
        let location = target.on_node(None).to_string();
        let needs_marker = self.can_be_mounted(target).await;
        if needs_marker {
            let random =
                getrandom::u64().map_err(|error| BackupError::Failed(error.to_string()))?;
            let marker = format!("{MARKER_PREFIX}{random:016x}");
            markers.insert(marker.clone(), self.is_own_disk(target).await);
            let failed = cannot(format!("write to {location}"));
            let mark = move || repository.mark(&marker).map(|()| repository).map_err(failed);
            repository = on_thread(mark).await?;
        }
        let updated = self.state.update(|saved| {
            saved.markers.remove(&location);
            saved.markers.extend(needs_marker.then(|| (location.clone(), markers)));
            saved.repositories.insert(location);
        });
        updated.await;
        Ok(repository)
    }

    pub(super) async fn can_be_mounted(&self, target: &BackupTarget) -> bool {
        match self.resolved(target).await {
            BackupTarget::Directory(_) => true,
            BackupTarget::Volume { name, .. } => !self.options(&name).await.is_empty(),
        }
    }

    async fn is_own_disk(&self, target: &BackupTarget) -> bool {
        self.target_medium(target).await == self.volume_medium("").await
    }

    fn unrecognized(&self, location: &str) -> BackupError {
        let map = self.cluster.map();
        let node = map.nodes.get(&self.cluster.node());
        let option = node.map(|node| format!(" --node {}", node.hostname)).unwrap_or_default();
        BackupError::Conflict(format!(
            "the disk or share of {location} is not mounted; to use what is there now, run `bramble \
             volume accept-target {location}{option}`"
        ))
    }
}

/// Whether a directory is meant to be on a disk or share that is not mounted. Blocks.
fn awaits_mount(layout: &Layout, target: &BackupTarget) -> bool {
    let BackupTarget::Directory(path) = target else { return false };
    if let Some(on_disk) = DiskPath::of(layout, Path::new(path)) {
        return on_disk.outage.is_some();
    }
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    let table = fs::read_to_string("/etc/fstab").unwrap_or_default();
    mount_points(&table, Path::new(path))
        .any(|point| point.parent().is_some_and(|parent| device(parent) == device(Path::new(path))))
}

/// The ancestors of `path` below which convention or the table `fstab` expects another file system.
fn mount_points<'a>(fstab: &'a str, path: &'a Path) -> impl Iterator<Item = &'a Path> {
    path.ancestors().filter(move |ancestor| {
        let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
        let mut listed =
            entries.filter_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
                // A bind mount can be on the same file system as its parent.
                [_, point, kind, ..] if kind != "none" => Some(point.replace("\\040", " ")),
                _ => None,
            });
        MOUNT_PARENTS.iter().any(|parent| Path::new(parent) == *ancestor)
            || listed.any(|point| Path::new(&point) == *ancestor)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_come_from_the_table_and_from_convention() {
        let fstab =
            "# /dev/sdb1 /srv ext4\nnas:/home /srv/my\\040nas/ nfs noauto\n/a /opt none bind";
        for (path, expected) in [
            ("/srv/my nas/backups", vec!["/srv/my nas"]),
            ("/mnt/usb/backups", vec!["/mnt"]),
            ("/srv/backups", vec![]),
            ("/opt/backups", vec![]),
            ("/mntx", vec![]),
        ] {
            let found = Vec::from_iter(mount_points(fstab, Path::new(path)));
            assert_eq!(found, Vec::from_iter(expected.into_iter().map(Path::new)), "{path}");
        }
    }
}
