//! Verifies and restores a backup: all of it in a blank cluster, and otherwise the lost volumes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_api_types::{json::rfc3339, offsite::OffsiteRequest};
use bramble_cluster::{Command, NodeId, VolumeCommand, VolumeId};
use bramble_planner::backup::offsite::{
    Placement, backups, current_volume, descends_from, is_imported, lost_volume, placement, select,
};
use bramble_recovery::decode_state;
use bramble_storage::backup::offsite::{Form, Restic, RestoreMode, SavedVolume};

use super::{
    Events,
    jobs::{Remote, RestoreJob},
    manifest::{IMAGE_FILE, Manifest, STATE_FILE},
};
use crate::{Control, ControlError, cluster_backup, lookup};

/// How long an empty volume may take to become a replicated one.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(300);

/// An open backup.
struct Reader {
    control: Arc<Control>,
    events: Events,
    remote: Remote,
    restic: Restic,
    manifest: Manifest,
    /// Whether this cluster made the backup.
    is_own: bool,
}

/// Downloads and authenticates all data of a backup.
pub async fn verify(
    control: Arc<Control>,
    request: OffsiteRequest,
    events: Events,
) -> Result<(), ControlError> {
    let reader = Reader::open(control, &request, events).await?;
    reader.verify(reader.manifest.snapshots()).await
}

/// Restores a backup. Repeating it does only what is left.
pub async fn restore(
    control: Arc<Control>,
    request: OffsiteRequest,
    events: Events,
) -> Result<(), ControlError> {
    if request.overwrite && request.volumes.is_empty() {
        return Err(ControlError::BadRequest("name the volumes to overwrite".to_owned()));
    }
    let find = |name: &String| lookup::node(&control.cluster.state(), name).map(|it| it.id);
    let node = request.node.as_ref().map(find).transpose()?;
    let reader = Reader::open(control, &request, events).await?;
    let volumes = reader.selected(&request.volumes)?;
    let mut pending = volumes.clone();
    let state = reader.missing_state().await?;
    if state.is_none() && !request.overwrite {
        pending.retain(|it| {
            placement(&reader.control.cluster.state(), it.id, false) != Placement::Done
        });
    }
    let mut needed: BTreeSet<_> =
        pending.iter().flat_map(|volume| volume.snapshots()).map(str::to_owned).collect();
    if state.is_some() {
        needed.extend(reader.manifest.images.iter().map(|it| it.snapshot.clone()));
    }
    if !request.skip_verification {
        reader.verify(needed).await?;
    }
    match state {
        Some(state) => Box::pin(reader.import(state)).await?,
        None if pending.is_empty() => {
            let message = "none of this backup's volumes is lost; choose another backup with \
                           --backup, or roll a volume back with --volume NAME --overwrite";
            reader.events.progress(message).await;
        }
        None => {}
    }

    let (mut failures, mut loaded) = (Vec::new(), BTreeSet::new());
    for volume in pending {
        // One dump stands for all volumes of its service.
        let is_first = volume.form != Form::Dump || loaded.insert(&volume.snapshot);
        let is_lost = lost_volume(&reader.control.cluster.state(), volume.id).is_some();
        let overwrite = request.overwrite && (is_first || is_lost);
        let restored = reader.restore_volume(volume, node, overwrite).await;
        failures.extend(restored.err().map(|error| format!("{}: {error}", volume.name)));
    }
    // Dumps come last, because a service starts only when it has all its volumes.
    for volume in volumes {
        let result = reader.load_dump(volume).await;
        failures.extend(result.err().map(|error| format!("{}: {error}", volume.name)));
    }
    if !failures.is_empty() {
        return Err(ControlError::Unavailable(format!(
            "some volumes were not restored; repeat the command to continue: {}",
            failures.join("; ")
        )));
    }
    reader.report_remaining().await;
    Ok(())
}

impl Reader {
    async fn open(
        control: Arc<Control>,
        request: &OffsiteRequest,
        events: Events,
    ) -> Result<Self, ControlError> {
        let remote = Remote::new(&control, request.repository.clone())?;
        let restic = remote.open(&control).await?;
        let all = backups(&restic.snapshots().await?);
        let backup =
            select(&all, &request.backup, &remote.cluster).map_err(ControlError::Missing)?;
        events
            .progress(format!("reading backup {:.8} of {}", backup.id, rfc3339(backup.created_at)))
            .await;
        let manifest = Manifest::read(&restic, &backup.id).await?;
        for warning in &manifest.warnings {
            events.progress(format!("warning: {warning}")).await;
        }
        let is_own = backup.cluster == remote.cluster;
        Ok(Self { control, events, remote, restic, manifest, is_own })
    }

    /// The backup's state, unless the cluster has it. Fails if it cannot be imported.
    async fn missing_state(&self) -> Result<Option<Vec<u8>>, ControlError> {
        if self.is_own {
            return Ok(None);
        }
        let bytes = self.restic.read(&self.manifest.state, STATE_FILE).await?;
        if is_imported(&self.control.cluster.state(), &decode_state(&bytes)?.content) {
            self.events
                .progress("the cluster state was restored earlier and is left as it is")
                .await;
            return Ok(None);
        }
        cluster_backup::check_state(&self.control, &bytes).await?;
        Ok(Some(bytes))
    }

    /// The named volumes or all, with directories before the paths inside them.
    fn selected(&self, names: &[String]) -> Result<Vec<&SavedVolume>, ControlError> {
        let mut volumes: Vec<_> = self.manifest.volumes.iter().collect();
        if let Some(name) = names.iter().find(|name| !volumes.iter().any(|it| it.name == **name)) {
            return Err(ControlError::Missing(format!("the backup has no volume {name}")));
        }
        volumes.retain(|it| names.is_empty() || names.contains(&it.name));
        volumes.sort_by_key(|it| &it.name);
        Ok(volumes)
    }

    async fn verify(&self, snapshots: BTreeSet<String>) -> Result<(), ControlError> {
        self.events.progress("reading all data of the repository").await;
        self.restic.verify_all(&snapshots).await.map_err(|error| {
            ControlError::BadRequest(format!(
                "the backup is damaged or unreadable, and nothing was changed: {error}"
            ))
        })
    }

    async fn import(&self, state: Vec<u8>) -> Result<(), ControlError> {
        for saved in &self.manifest.images {
            let archive = self.restic.download(&saved.snapshot, IMAGE_FILE).await?;
            cluster_backup::import_image(&self.control, &saved.image, archive).await?;
        }
        let restored = cluster_backup::import_state(&self.control, state).await?;
        self.events.progress("restored the cluster state and images").await;
        for warning in restored.warnings {
            self.events.progress(format!("warning: {warning}")).await;
        }
        Ok(())
    }

    async fn restore_volume(
        &self,
        volume: &SavedVolume,
        wanted: Option<NodeId>,
        overwrite: bool,
    ) -> Result<(), ControlError> {
        let state = self.control.cluster.state();
        let conflict = |reason: &str| ControlError::Conflict(reason.to_owned());
        let id = match placement(&state, volume.id, overwrite) {
            Placement::Done if overwrite => {
                let current = current_volume(&state, volume.id);
                let node =
                    current.ok_or_else(|| conflict("it was removed or is being moved"))?.node;
                return self.run(volume, RestoreMode::Overwrite, node).await.map(drop);
            }
            Placement::Done => return Ok(()),
            Placement::HasCopy => {
                let name = &volume.name;
                let warning = format!(
                    "warning: skipped volume {name}, which still has a copy on a node; to give that \
                     up, pass --volume {name} --overwrite"
                );
                self.events.progress(warning).await;
                return Ok(());
            }
            Placement::Switch(id) => id,
            Placement::Inside(node) => self.run(volume, RestoreMode::Adopt, node).await?,
            Placement::Write(best) => {
                let reason = "no node is suitable: choose one with --volume and --node";
                let node = wanted.or(best).ok_or_else(|| conflict(reason))?;
                self.run(volume, RestoreMode::Create, node).await?
            }
        };
        let lost = lost_volume(&state, volume.id).map_or(volume.id, |it| it.copy.id);
        let command = VolumeCommand::Use { id, replaces: Some(lost) };
        self.control.cluster.change(Command::Volume(command)).await.map(drop)
    }

    async fn load_dump(&self, volume: &SavedVolume) -> Result<(), ControlError> {
        if volume.form != Form::Dump {
            return Ok(());
        }
        // A service with `replicas: 2` converts its new volume first.
        let mut states = self.control.cluster.states.clone();
        let settled = states.wait_for(|state| {
            !state.volumes().replicated().any(|(it, replication)| {
                let is_current = !it.is_superseded && state.volume_outage(it).is_none();
                descends_from(it, volume.id) && is_current && !replication.is_serving()
            })
        });
        let node = match tokio::time::timeout(CONVERSION_TIMEOUT, settled).await {
            Ok(Ok(state)) => current_volume(&state, volume.id).map(|it| it.node),
            _ => return Err(ControlError::Unavailable("it is not mounted yet".to_owned())),
        };
        let Some(node) = node else { return Ok(()) };
        self.run(volume, RestoreMode::LoadDump, node).await.map(drop)
    }

    async fn run(
        &self,
        volume: &SavedVolume,
        mode: RestoreMode,
        node: NodeId,
    ) -> Result<VolumeId, ControlError> {
        let state = self.control.cluster.state();
        let host = state.node(node).map_or("", |it| &it.description.hostname);
        let action = if mode == RestoreMode::LoadDump { "completing" } else { "restoring" };
        self.events.progress(format!("{action} volume {} on {host}", volume.name)).await;
        let lost = lost_volume(&state, volume.id).map_or(volume.id, |it| it.copy.id).to_string();
        let job = RestoreJob { lost, remote: self.remote.clone(), volume: volume.clone(), mode };
        Box::pin(job.run_on(&self.control, node)).await
    }

    async fn report_remaining(&self) {
        let state = self.control.cluster.state();
        let mut warnings = Vec::new();
        for volume in state.volumes().all().values() {
            if let (Some(outage), [service, ..]) =
                (state.volume_outage(volume), &state.services_using(volume)[..])
            {
                warnings.push(format!("service {} {outage}", service.spec.name));
            }
        }
        warnings.extend(state.offsite().is_none().then(|| super::disabled().to_string()));
        for warning in warnings {
            self.events.progress(format!("warning: {warning}")).await;
        }
    }
}
