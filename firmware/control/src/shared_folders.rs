//! Shared folders: their locations and backups. These operations run on the leader.
//!
//! `cluster::shared_folder` describes the model, and `planner::shared_folders` decides.

mod jobs;
mod listing;
pub mod moving;
pub mod sharing;

use std::sync::Arc;

use bramble_api_types::{
    protection::{BackupSettings, ProtectRequest},
    shared_folders::{AddSharedFolder, AddedSharedFolder, BackupChoice},
};
use bramble_cluster::{
    ClusterState, Command, Feature, ProtectionCommand, ServiceId, is_within,
    shared_folder::SharedFolder,
};
use bramble_planner::shared_folders::{NewSharedFolder, check_removal};
use futures_util::FutureExt;

pub use self::{jobs::Job, listing::list};
use crate::{Control, ControlError, peer::NodeRequest, protection, random::random};

/// Creates a shared folder. Files that are already in its directory are kept.
pub async fn add(
    control: &Arc<Control>,
    request: AddSharedFolder,
) -> Result<AddedSharedFolder, ControlError> {
    let new = plan(&control.cluster.state(), &request.name, &request.place)?;
    if new.is_on_share && request.backup == Some(true) {
        return Err(is_on_share(&new.name));
    }
    let control = Arc::clone(control);
    // A client that disconnects must not leave it without its backup choice.
    let task = bramble_threads::spawn(async move { create(&control, new, request.backup).await });
    task.await.map_err(|error| ControlError::internal(&error))?
}

/// Turns the backups of a shared folder on or off.
pub async fn choose_backup(
    control: &Control,
    name: &str,
    choice: BackupChoice,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let shared = find(&state, name)?;
    if state.is_on_share(&shared.path) {
        return if choice.is_enabled { Err(is_on_share(shared.name)) } else { Ok(()) };
    }
    let directory = choice.target.as_deref().and_then(|target| target.get(target.find('/')?..));
    if directory.is_some_and(|directory| is_within(directory, &shared.path)) {
        return Err(ControlError::BadRequest(format!(
            "the backups of {} cannot be stored inside it: choose another disk, share or node",
            shared.name
        )));
    }
    let mut request = ProtectRequest {
        backup: BackupSettings { target: choice.target, ..BackupSettings::default() },
        replicate: Some(false),
        ..ProtectRequest::default()
    };
    match choice.is_enabled {
        true => request.include.push(shared.path),
        false => request.exclude.push(shared.path),
    }
    let stack = shared.holder.spec.application().to_owned();
    protection::protect(control, stack, request, false).boxed().await.map(drop)
}

/// Forgets a shared folder that no application mounts. Its files and backups are kept.
pub async fn remove(control: &Control, name: &str) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let shared = find(&state, name)?;
    check_removal(&state, shared.holder.id).map_err(ControlError::Conflict)?;
    let stack = shared.holder.spec.application();
    let mut commands = vec![Command::RemoveService { id: shared.holder.id }];
    if state.policy_of(&shared.holder.spec).is_some() {
        commands.push(Command::Protection(ProtectionCommand::Unprotect(stack.to_owned())));
    }
    control.cluster.change_all(commands).await
}

/// Checks a new shared folder without changing anything.
pub(crate) fn plan(
    state: &ClusterState,
    name: &str,
    place: &str,
) -> Result<NewSharedFolder, ControlError> {
    state.require(Feature::SharedFolders)?;
    NewSharedFolder::plan(state, name, place).map_err(ControlError::Conflict)
}

/// Carries out the result of [`plan`].
pub(crate) async fn create(
    control: &Arc<Control>,
    new: NewSharedFolder,
    backup: Option<bool>,
) -> Result<AddedSharedFolder, ControlError> {
    Job::Create { path: new.path.clone() }.run_on(control, new.node).await?;
    let state = control.cluster.state();
    let elsewhere = state.volumes().named(&new.path).filter(|volume| {
        volume.node != new.node && !volume.copy.is_shared && !volume.copy.is_empty
    });
    let mut warnings = Vec::from_iter(elsewhere.map(|volume| {
        format!("the earlier files of {} stay in {} on {}", new.name, new.path, volume.hostname)
    }));
    let holder = ServiceId::from_random(u128::from_le_bytes(random()?));
    control.cluster.change_all(new.commands(holder)).await?;
    let is_enabled = backup.unwrap_or_else(|| new.is_backed_up_by_default());
    let choice = BackupChoice { is_enabled, target: None };
    if let Err(error) = choose_backup(control, &new.name, choice).await {
        let name = &new.name;
        let reason = error.to_string().replace("; nothing was changed", "");
        warnings.push(match is_enabled {
            true => format!("{name} has no backups, because {reason}; see `bramble folder backup`"),
            false => format!("failed to turn off the backups of {name}: {reason}"),
        });
    }
    Ok(AddedSharedFolder { path: new.path, warnings })
}

fn find<'a>(state: &'a ClusterState, name: &str) -> Result<SharedFolder<'a>, ControlError> {
    state.shared_folder(name).ok_or_else(|| {
        ControlError::Missing(format!(
            "the shared folder {name:.64} does not exist or has no location: see `bramble folder ls`"
        ))
    })
}

fn is_on_share(name: &str) -> ControlError {
    ControlError::Conflict(format!(
        "{name} is on a network share, which Bramble does not back up: back it up on its server"
    ))
}
