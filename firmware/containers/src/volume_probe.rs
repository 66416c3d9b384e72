//! Describes a volume or bind mount on this node in the terms that the cluster records.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path, time::UNIX_EPOCH};

use bramble_cluster::{
    NodeId, VolumeCopy, VolumeId, has_shared_options, is_network_file_system, limits, path_on_node,
};

use crate::{
    Layout,
    board_paths::host_path,
    volumes::{self, About, VolumeIdentity},
};

/// The bytes of a volume's labels that are replicated.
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
    match probed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        probed => probed.map(Some),
    }
}

fn probe_named(layout: &Layout, copy: VolumeCopy) -> io::Result<VolumeCopy> {
    if !volumes::is_name(&copy.name) {
        return Err(io::ErrorKind::NotFound.into());
    }
    let home = layout.volumes().join(&copy.name);
    let About { mut labels, options, .. } = About::read(&home);
    // A mount is not touched: its server may be unreachable.
    if options.is_empty() {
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
    let is_remote = |path: &Path| -> io::Result<bool> {
        Ok(is_on_network(&String::from_utf8_lossy(&fs::read("/proc/self/mounts")?), path))
    };
    // Checked by name first, so that an unreachable server does not block the probe.
    if is_remote(path)? {
        return Ok(VolumeCopy { is_shared: true, ..copy });
    }
    let path = host_path(layout, path).ok_or(io::ErrorKind::NotFound)?.canonicalize()?;
    let stat = fs::metadata(&path)?;
    let is_empty = stat.is_dir() && fs::read_dir(&path)?.next().is_none();
    if !(stat.is_dir() || stat.is_file()) || is_remote(&path)? {
        return Ok(VolumeCopy { is_shared: true, ..copy });
    }
    // Device numbers can change with every boot; the inode number and birth time do not.
    let born = stat.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let born = born.map_or(0, |it| it.as_secs() << 32 | u64::from(it.subsec_nanos()));
    let labels = volumes::replacement::labels_of(&path);
    Ok(VolumeCopy { labels, is_empty, fingerprint: born ^ stat.ino(), ..copy })
}

/// Whether the innermost mount above a path is a network file system.
fn is_on_network(mounts: &str, path: &Path) -> bool {
    let entries = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?.replace("\\040", " "), fields.next()?))
    });
    let above = entries.filter(|(point, _)| path.starts_with(point));
    above.max_by_key(|(point, _)| point.len()).is_some_and(|(_, kind)| is_network_file_system(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_decides() {
        let mounts = "/dev/a / ext4 rw\nx /my\\040nas autofs rw\nnas:/ /my\\040nas nfs4 rw\n\
                      /dev/b /my\\040nas/usb ext4 rw\n";
        assert!(is_on_network(mounts, Path::new("/my nas/films")));
        assert!(!is_on_network(mounts, Path::new("/my nas/usb/films")));
        assert!(!is_on_network(mounts, Path::new("/my nasty")));
    }

    #[test]
    fn a_recreated_volume_or_directory_does_not_pass_for_the_original() {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        let directory = base.path().join("photos");
        let create = || {
            volumes::create(&layout.volumes(), "db", &About::default()).unwrap();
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
