//! Keeps the backup of a volume that started empty from hiding the backups of its predecessor.

use bramble_cluster::{ClusterState, Labels, RESTORED_FROM_LABEL, VolumeId};

/// The volumes in one backup of a stack.
#[derive(Debug, Clone)]
pub struct Contents {
    /// The value of `--backup` that selects it.
    pub backup: String,
    /// The name, identity and labels of each volume.
    pub volumes: Vec<(String, Option<VolumeId>, Labels)>,
}

/// Returns a warning if a volume of the newest backup has replaced one in an older backup. The
/// first backup after that is automatic and probably empty, so the administrator must choose.
pub fn check(state: &ClusterState, newest_first: &[Contents]) -> Result<Option<String>, String> {
    let [newest, older @ ..] = newest_first else { return Ok(None) };
    let is_replaced = |(name, old, _): &&(String, Option<VolumeId>, Labels)| {
        let mut namesakes = newest.volumes.iter().filter(|new| new.0 == *name).peekable();
        // An adopted disk takes its files to a new series when it moves.
        state.disk_at(name).is_none()
            && namesakes.peek().is_some()
            && namesakes
                .all(|(_, new, labels)| new != old && !labels.contains_key(RESTORED_FROM_LABEL))
    };
    for (index, contents) in older.iter().enumerate() {
        let Some((volume, ..)) = contents.volumes.iter().find(is_replaced) else { continue };
        let (earlier, later) = (&contents.backup, &newest.backup);
        return match index {
            0 => Err(format!(
                "{volume} was created again before its newest backup, which may be empty: restore \
                 the earlier data with --backup {earlier}, or the new data with --backup {later}; \
                 nothing was changed"
            )),
            _ => Ok(Some(format!(
                "{volume} was created again: the last backup of its earlier data is {earlier}"
            ))),
        };
    }
    Ok(None)
}
