//! Describes a volume or bind mount on this node in the terms that the cluster records.

use std::{collections::BTreeMap, fs, io, os::unix::fs::MetadataExt, path::Path, time::UNIX_EPOCH};

use bramble_cluster::{
    FILE_LABEL, NodeId, VolumeCopy, VolumeId, has_shared_options, limits, path_on_node,
};
use bramble_durable::if_exists;

use crate::{
    DiskPath, Layout,
    host_paths::host_path,
    mount_table::MountTable,
    volumes::{self, VolumeIdentity, VolumeMetadata},
};

/// The size limit for the volume labels that are replicated.
const LABEL_BYTES: usize = 4 * limits::LABEL_BYTES;

/// The copy that a volume name or an absolute path refers to on this node, if any. Blocks.
///
/// # Errors
/// If the disk cannot be read, or a volume's first id cannot be written.
pub fn probe_volume(
    layout: &Layout,
    (node, hostname): (NodeId, &str),
    name: &str,
) -> io::Result<Option<VolumeCopy>> {
    let named = VolumeCopy { name: name.to_owned(), ..VolumeCopy::default() };
    let probed = if named.is_path() {
        let copy = VolumeCopy { id: VolumeId::derive(node, name, 0), ..named };
        probe_path(layout, Path::new(&path_on_node(name, node, hostname)), copy)
    } else {
        probe_named(layout, named)
    };
    if_exists(probed)
}

fn probe_named(layout: &Layout, copy: VolumeCopy) -> io::Result<VolumeCopy> {
    if !volumes::is_valid_name(&copy.name) {
        return Err(io::ErrorKind::NotFound.into());
    }
    let home = layout.volumes().join(&copy.name);
    let VolumeMetadata { mut labels, options, .. } = VolumeMetadata::read(&home);
    // A mount is not touched: its server may be unreachable.
    if options.is_empty() && volumes::replicated::mount_point(&home).is_none() {
        fs::metadata(volumes::data(&layout.volumes(), &copy.name))?;
    }
    let VolumeIdentity { id, epoch } = VolumeIdentity::of(&home)?;
    let mut bytes = 0;
    labels.retain(|key, value| {
        bytes += key.len() + value.len();
        bytes <= LABEL_BYTES
    });
    let (is_shared, is_mount) = (has_shared_options(&options), !options.is_empty());
    Ok(VolumeCopy { id, epoch, labels, is_shared, is_mount, ..copy })
}

fn probe_path(layout: &Layout, path: &Path, copy: VolumeCopy) -> io::Result<VolumeCopy> {
    let mounts = MountTable::read()?;
    // Checked by name first, so that an unreachable server does not block the probe.
    let on_disk = DiskPath::of(layout, path);
    if on_disk.as_ref().map_or_else(|| mounts.is_on_network(path), |it| it.is_share) {
        return Ok(VolumeCopy { is_shared: true, ..copy });
    }
    let path = host_path(layout, path).ok_or(io::ErrorKind::NotFound)?.canonicalize()?;
    let stat = fs::metadata(&path)?;
    // A new ext4 file system has this one entry.
    let is_empty = stat.is_dir()
        && fs::read_dir(&path)?.all(|entry| entry.is_ok_and(|it| it.file_name() == "lost+found"));
    if !(stat.is_dir() || stat.is_file()) || mounts.is_on_network(&path) {
        return Ok(VolumeCopy { is_shared: true, ..copy });
    }
    let fingerprint = Fingerprints::read(layout).of(&mounts, &path)?;
    // The roots of two file systems have the same inode number.
    let uuid = on_disk.and_then(|disk| u64::from_str_radix(disk.source.get(..8)?, 16).ok());
    let fingerprint = fingerprint ^ uuid.unwrap_or_default();
    let mut labels = volumes::replacement::labels_of(&path);
    let file = path.file_name().filter(|_| stat.is_file());
    labels.extend(file.map(|name| (FILE_LABEL.to_owned(), name.to_string_lossy().into_owned())));
    Ok(VolumeCopy { labels, is_empty, fingerprint, ..copy })
}

/// The fingerprints that bind sources had before the node's data was moved, keyed by their new
/// fingerprints.
#[derive(Debug, Default)]
pub struct Fingerprints(BTreeMap<u64, u64>);

impl Fingerprints {
    const FILE: &str = "fingerprints.json";

    /// Without the file, moved bind mounts count as new directories.
    pub fn read(layout: &Layout) -> Self {
        let bytes = fs::read(layout.data_dir().join(Self::FILE)).unwrap_or_default();
        Self(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    /// Makes a copy count as its original.
    ///
    /// # Errors
    /// If one of them cannot be read.
    pub fn inherit(&mut self, original: &Path, copy: &Path) -> io::Result<()> {
        let mounts = MountTable::read()?;
        self.0.insert(fingerprint(&mounts, copy)?, self.of(&mounts, original)?);
        Ok(())
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, layout: &Layout) -> io::Result<()> {
        bramble_durable::write(&layout.data_dir().join(Self::FILE), &serde_json::to_vec(&self.0)?)
    }

    fn of(&self, mounts: &MountTable, path: &Path) -> io::Result<u64> {
        fingerprint(mounts, path).map(|own| self.0.get(&own).copied().unwrap_or(own))
    }
}

/// Device numbers can change with every boot; the inode number and birth time do not.
fn fingerprint(mounts: &MountTable, path: &Path) -> io::Result<u64> {
    let stat = fs::metadata(path)?;
    let born = stat.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let born = born.map_or(0, |it| it.as_secs() << 32 | u64::from(it.subsec_nanos()));
    // FAT has no inodes on disk: the kernel numbers them again at each mount.
    let is_fat = matches!(mounts.file_system(path), Some("vfat" | "exfat" | "msdos"));
    Ok(born ^ if is_fat { 0 } else { stat.ino() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recreated_volume_or_directory_does_not_pass_for_the_original() {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        let directory = base.path().join("photos");
        let create = || {
            volumes::create(&layout.volumes(), "db", &VolumeMetadata::default()).unwrap();
            fs::create_dir(&directory).unwrap();
        };
        let probe = || {
            ["db", directory.to_str().unwrap()]
                .map(|name| probe_volume(&layout, (NodeId::default(), "pi"), name).unwrap())
        };
        create();
        let originals = probe();
        assert_eq!(probe(), originals);
        volumes::remove(&layout, "db").unwrap();
        fs::rename(&directory, base.path().join("unmounted")).unwrap();
        assert_eq!(probe(), [None, None]);
        create();
        for (new, original) in probe().into_iter().zip(originals) {
            assert!(!new.unwrap().holds(&original.unwrap()));
        }
    }
}
