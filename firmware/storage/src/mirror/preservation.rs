//! Puts the files of a stale copy in the trash, before a resync overwrites them. Everything here
//! blocks.

use std::{io, path::Path};

use bramble_api_types::trash::TrashCause;
use bramble_cluster::{OperationId, VolumeCopy, chain};
use bramble_containers::{Layout, footprint};

use super::local::{CopyError, LocalCopy};
use crate::{
    deletion::{Reason, delete},
    free_space::spare_bytes,
    trash::{Record, Trash},
    tree,
};

/// Creates at most one entry for each claim, however often the node restarts.
pub(super) fn preserve(
    local: &LocalCopy,
    volume: &VolumeCopy,
    claim: u64,
) -> Result<(), CopyError> {
    let image = local.record()?.ok_or_else(|| io::Error::other("the image is missing"))?;
    let id = OperationId::from_random(image.id.bits() ^ u128::from(claim)).to_string();
    let record = Record {
        labels: volume.labels.clone(),
        has_operation: false,
        ..Record::of_operation(&id, &volume.name, TrashCause::Resync)
    };
    if Trash::new(&local.layout).find(&record.key)?.is_some_and(|item| item.is_listed(false)) {
        return Ok(());
    }
    let copied = mount_and_copy(local, record);
    // The planner detaches a stale copy that is left promoted.
    if let Err(error) = local.down() {
        tracing::warn!(error = chain(&error), "failed to detach a stale copy");
    }
    copied
}

/// The journal is replayed through DRBD, so that the resync also covers those writes.
fn mount_and_copy(local: &LocalCopy, record: Record) -> Result<(), CopyError> {
    // The volume's link does not lead here, so no task can use the stale files.
    let mount_point = local.directory.mount_point().with_extension("stale");
    local.replica.promote(true)?;
    local.replica.mount(&mount_point)?;
    Ok(copy_to_trash(&local.layout, &mount_point.join("data"), record)?)
}

fn copy_to_trash(layout: &Layout, files: &Path, record: Record) -> io::Result<()> {
    let volumes = layout.volumes();
    // A node with a full disk could not take over.
    if footprint(files, || true) > spare_bytes(&rustix::fs::statvfs(&volumes)?) / 2 {
        let reason = "they would take more than half of the free space";
        return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
    }
    // The daemon deletes hidden directories at startup.
    let copy = volumes.join(format!(".resync-{}", record.key));
    let item = tree::sync::copy(files, &copy, || false)
        .and_then(|()| Trash::new(layout).put(record, &copy, &volumes));
    delete(&copy, Reason::Scratch)?;
    item.map(drop)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_complete_copy_becomes_an_item() {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        fs::create_dir_all(layout.volumes()).unwrap();
        let files = base.path().join("image");
        let record = Record::of_operation("entry-0", "photos", TrashCause::Resync);
        copy_to_trash(&layout, &files, record.clone()).unwrap_err();
        assert_eq!(fs::read_dir(layout.volumes()).unwrap().count(), 0);

        fs::create_dir(&files).unwrap();
        fs::write(files.join("photo"), "intact").unwrap();
        copy_to_trash(&layout, &files, record).unwrap();
        fs::write(files.join("photo"), "damaged").unwrap();
        let item = Trash::new(&layout).find("entry-0").unwrap().unwrap();
        assert_eq!(fs::read_to_string(item.files().unwrap().join("photo")).unwrap(), "intact");
    }
}
