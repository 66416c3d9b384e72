//! A stack loaded from a backup.

use std::{collections::BTreeSet, sync::Arc};

use bramble_api_types::{
    stack::StackSpec,
    stack_backup::{StackBackup, StackContents, StackManifest},
    stack_restore::StackRestore,
};
use bramble_cluster::{
    BACKUP_COMMAND_LABEL, BACKUP_RESTORE_LABEL, BackupName, ClusterState, Digest, NodeId,
    NodeState, OffsiteRepository,
};
use bramble_planner::backup::{
    choice::{Contents, Member, Origin, UNREADABLE_REFUSAL, choose, damage_refusal},
    rollbacks::Rollbacks,
};
use tokio::io::AsyncRead;
use tokio_util::io::StreamReader;

use crate::{
    Control, ControlError,
    backups::{
        self,
        offsite::{Events, stack::OffsiteStack},
        stack,
    },
    cluster_backup::{OwnImage, import_image},
    operations::restore::{BackupForm, RestoreSource, VolumeToRestore},
};

/// The definition and data to restore.
#[derive(Default)]
pub(super) struct SavedStack {
    /// Names the backup and its time.
    pub(super) origin: String,
    pub(super) spec: StackSpec,
    /// The networks, secrets and configs that it uses without owning them.
    pub(super) external: StackSpec,
    pub(super) volumes: Vec<VolumeToRestore>,
    /// The bind sources among the volumes that are files.
    pub(super) single_files: BTreeSet<String>,
    pub(super) repository: Option<OffsiteRepository>,
    pub(super) warnings: Vec<String>,
}

/// The backup that has a stack's own images.
pub(super) enum Images {
    Stored(Box<StackBackup>),
    Offsite(Box<OffsiteStack>),
}

/// Finds the requested backup of a stack and reads its manifest.
pub(super) async fn open(
    control: &Arc<Control>,
    name: &str,
    request: &StackRestore,
) -> Result<(SavedStack, Images), ControlError> {
    let invalid = match request {
        StackRestore { backup: Some(backup), .. } if backup.is_empty() => {
            "the backup's name is empty"
        }
        StackRestore { offsite: true, location: Some(_), .. } => {
            "--from and --offsite exclude each other"
        }
        StackRestore { offsite: false, repository: Some(_), .. } => "a repository needs --offsite",
        StackRestore { offsite: true, .. } => return open_offsite(control, name, request).await,
        _ => return open_stored(control, name, request).await,
    };
    Err(ControlError::BadRequest(invalid.to_owned()))
}

async fn open_stored(
    control: &Arc<Control>,
    name: &str,
    request: &StackRestore,
) -> Result<(SavedStack, Images), ControlError> {
    let only = request.location.as_deref().map(backups::location).transpose()?;
    let list = stack::list(control, Some(name), only).await;
    let state = control.cluster.state();
    let mut history =
        Vec::from_iter(list.backups.iter().map(|backup| volumes_in(&state, &backup.contents)));
    let index = match &request.backup {
        Some(named) => history.iter().position(|found| found.backup == *named),
        // If all were rolled back, `choose` refuses the newest.
        None => (0..history.len()).min_by_key(|index| history[*index].is_rolled_back()),
    };
    let Some(index) = index else {
        let which =
            request.backup.as_ref().map(|requested| format!(" {requested}")).unwrap_or_default();
        let hint = format!(
            "found no backup{which} of stack {name}: see `bramble stack backups`, name its target with --from, or use --offsite"
        );
        return Err(ControlError::Missing([vec![hint], list.warnings].concat().join("; ")));
    };
    let mut backup = list.backups[index].clone();
    let StackManifest { contents, spec, external, .. } =
        stack::read_manifest(control, &backup).await?;
    // The listing of an encrypted backup lacks the names of its images.
    backup.contents.images.clone_from(&contents.images);
    let origin = format!("backup {}", contents.name);
    let mut warnings = Vec::new();
    if request.backup.is_none() {
        if list.unreadable.values().any(|created_at| *created_at >= contents.created_at) {
            return Err(ControlError::Conflict(UNREADABLE_REFUSAL.to_owned()));
        }
        // Only the manifest has the labels that tell a restored volume from one that started empty.
        history[index] = volumes_in(&state, &contents);
        warnings.extend(choose(&history).map_err(ControlError::Conflict)?.warnings);
        if backup.is_damaged() {
            let mut all = list.backups.iter().zip(&history);
            let intact =
                all.find(|(listed, found)| !listed.is_damaged() && !found.is_rolled_back());
            let intact = intact.map(|(_, found)| found.backup.as_str());
            return Err(ControlError::Conflict(damage_refusal(&contents.name, intact)));
        }
        // A backup that cannot be read may be newer than this one.
        warnings.extend(list.warnings);
    }
    let mut saved = SavedStack { origin, spec, external, warnings, ..SavedStack::default() };
    for volume in contents.volumes {
        let holder = backup.holders.get(&volume.file).and_then(|id| id.parse().ok());
        let holder = holder.ok_or_else(|| {
            ControlError::Conflict(format!("no running node has {}", volume.file))
        })?;
        saved.single_files.extend(volume.is_file.then(|| volume.name.clone()));
        saved.volumes.push(VolumeToRestore {
            name: volume.name,
            saved: volume.id.parse().ok(),
            labels: volume.labels,
            source: RestoreSource::Stored {
                file: volume.file,
                location: backup.location.clone(),
                holder,
            },
            ..VolumeToRestore::default()
        });
    }
    Ok((saved, Images::Stored(Box::new(backup))))
}

fn volumes_in(state: &ClusterState, contents: &StackContents) -> Contents {
    let rollbacks = Rollbacks::of(state);
    let volumes = contents.volumes.iter().map(|volume| {
        let file = BackupName::parse(&volume.file);
        Member {
            name: volume.name.clone(),
            id: file.as_ref().and_then(|file| file.volume),
            origin: Origin::of(state, &volume.name, &volume.labels),
            is_rolled_back: file.is_some_and(|file| rollbacks.rejects_file(&file)),
        }
    });
    Contents { backup: contents.name.clone(), volumes: volumes.collect() }
}

async fn open_offsite(
    control: &Control,
    name: &str,
    request: &StackRestore,
) -> Result<(SavedStack, Images), ControlError> {
    let backup = Box::new(OffsiteStack::open(control, name, request).await?);
    let StackManifest { spec, external, .. } = stack::definition::manifest(&backup.state, name);
    let (volumes, warnings) = backup.volumes()?;
    let files = volumes.iter().filter(|volume| {
        matches!(volume.source, RestoreSource::Offsite { form: BackupForm::File, .. })
    });
    let single_files = files.map(|volume| volume.name.clone()).collect();
    let (origin, repository) = (backup.origin.clone(), Some(backup.repository.clone()));
    let saved = SavedStack { origin, spec, external, volumes, single_files, repository, warnings };
    Ok((saved, Images::Offsite(backup)))
}

impl SavedStack {
    /// A mistake in a restore command shows only in a restore, so a correction must apply to the
    /// earlier backups of the same backup command.
    pub(super) fn use_current_restore_commands(&mut self, state: &ClusterState) {
        for service in &mut self.spec.services {
            let Some(current) = state.service_by_name(&service.name) else { continue };
            let (current, saved) = (&current.spec.labels, &mut service.labels);
            if current.get(BACKUP_COMMAND_LABEL) == saved.get(BACKUP_COMMAND_LABEL)
                && let Some(new) = current.get(BACKUP_RESTORE_LABEL).filter(|new| !new.is_empty())
                && let Some(old) = saved.get_mut(BACKUP_RESTORE_LABEL).filter(|old| *old != new)
            {
                old.clone_from(new);
                self.warnings.push(format!(
                    "{} keeps its current {BACKUP_RESTORE_LABEL}, which differs from the one in \
                     the restored Compose files",
                    service.name
                ));
            }
        }
    }
}

impl Images {
    /// Imports the images that no running node has, and returns them.
    pub(super) async fn import_missing(
        &self,
        control: &Arc<Control>,
        events: &Events,
    ) -> Result<Vec<Digest>, ControlError> {
        let mut imported = Vec::new();
        match self {
            Self::Stored(backup) => {
                for image in &backup.contents.images {
                    if !image.digest.parse().is_ok_and(|digest| is_available(control, digest)) {
                        let (image, chunks) = stack::open_image(control, backup, image).await?;
                        imported.push(image.digest);
                        import(control, image, StreamReader::new(chunks), events).await?;
                    }
                }
            }
            Self::Offsite(backup) => {
                for (image, snapshot) in backup.images() {
                    if !is_available(control, image.digest) {
                        imported.push(image.digest);
                        import(control, image, backup.open_image(&snapshot).await?, events).await?;
                    }
                }
            }
        }
        Ok(imported)
    }
}

fn is_available(control: &Control, digest: Digest) -> bool {
    let state = control.cluster.state();
    let is_ready =
        |id: &NodeId| state.member(*id).is_some_and(|node| node.status.state == NodeState::Ready);
    state.images().get(&digest).is_some_and(|image| image.holders.iter().any(is_ready))
}

async fn import(
    control: &Control,
    mut image: OwnImage,
    archive: impl AsyncRead + Send + Unpin + 'static,
    events: &Events,
) -> Result<(), ControlError> {
    events.progress(format!("importing image {}", image.label())).await;
    let state = control.cluster.state();
    // A tag that has moved to another image stays there.
    image.names.retain(|name| {
        state.image_by_name(name).is_none_or(|tagged| tagged.digest == image.digest)
    });
    import_image(control, &image, archive).await
}
