//! Keeps the backup of a volume that started empty from hiding the backups of its predecessor.

use bramble_api_types::stack_backup::{StackBackup, StackContents, StackVolume};
use bramble_cluster::{BackupName, ClusterState, RESTORED_FROM_LABEL};

/// Returns a warning if a volume of `newest` has replaced one in `older`, which is sorted newest
/// first. The first backup after that is automatic and probably empty, so the owner must choose.
pub(super) fn check(
    state: &ClusterState,
    newest: &StackContents,
    older: &[StackBackup],
) -> Result<Option<String>, String> {
    let series = |volume: &StackVolume| BackupName::parse(&volume.file)?.volume;
    let is_replaced = |old: &&StackVolume| {
        let mut namesakes = newest.volumes.iter().filter(|new| new.name == old.name).peekable();
        // An adopted disk takes its files to a new series when it moves.
        state.disk_at(&old.name).is_none()
            && namesakes.peek().is_some()
            && namesakes.all(|new| {
                series(new) != series(old) && !new.labels.contains_key(RESTORED_FROM_LABEL)
            })
    };
    for (index, backup) in older.iter().enumerate() {
        let Some(volume) = backup.contents.volumes.iter().find(is_replaced) else { continue };
        let (volume, earlier, later) = (&volume.name, &backup.contents.name, &newest.name);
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
