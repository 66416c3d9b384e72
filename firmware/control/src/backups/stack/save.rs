//! Makes one stack backup on the leader: images, volumes, the manifest, and then retention.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bramble_api_types::{
    json::rfc3339,
    stack_backup::{StackBackup, StackBackupEvent, StackImage, StackManifest, StackVolume},
};
use bramble_cluster::{BACKUP_TARGET_LABEL, BackupName, BackupTarget, ClusterState, NodeId};
use bramble_planner::backup::{
    Group, encryption::archived_volumes, omissions, stack_group, stack_keep, stack_targets,
};
use bramble_storage::backup::{MANIFEST_BYTES, StackFile, StoredVolume};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::{
    sync::{Mutex as AsyncMutex, mpsc},
    time::timeout,
};

use super::{
    definition,
    encryption::{ENCRYPTED_FORMAT, current_key, encrypt_image, encrypt_manifest, image_file},
    jobs::{Capture, Encrypt, Finish, Prepare, run_on, store_on},
    stored::{Views, assemble, hostname, overlooks_snapshots},
};
use crate::{
    Control, ControlError,
    backups::{coordinator, local, location, protection},
    cluster_backup,
    transfers::PROGRESS_LINES,
    volumes::listing,
};

/// Ends a backup whose target hangs.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// How long a node may take to open and list a target.
const TARGET_TIMEOUT: Duration = Duration::from_secs(60);

/// A backup in progress.
struct Draft<'a> {
    control: &'a Arc<Control>,
    state: &'a ClusterState,
    stack: &'a str,
    group: Group<'a>,
    target: &'a BackupTarget,
    /// The nodes that write to the target. The first gets the images.
    holders: Vec<NodeId>,
    events: &'a mpsc::Sender<StackBackupEvent>,
}

/// Starts a backup and returns its events. It continues if they are dropped. While the stack is
/// busy, a scheduled backup is postponed and any other waits.
pub fn start(
    control: Arc<Control>,
    stack: String,
    target: Option<BackupTarget>,
    is_scheduled: bool,
) -> Result<mpsc::Receiver<StackBackupEvent>, ControlError> {
    let state = control.cluster.state();
    group_to_save(&state, &stack)?;
    let target = target.map_or_else(|| labelled_target(&state, &stack), Ok)?;
    let (events, receiver) = mpsc::channel(PROGRESS_LINES);
    bramble_threads::spawn(async move {
        let backup = Box::pin(run(&control, &stack, &target, is_scheduled, &events));
        let last = match timeout(BACKUP_TIMEOUT, backup).await {
            Ok(Ok(last)) => last,
            Ok(Err(error)) => StackBackupEvent::Error(error.to_string()),
            Err(_) => StackBackupEvent::Error("it did not finish within 24 hours".to_owned()),
        };
        if let StackBackupEvent::Error(error) = &last {
            tracing::warn!(stack, error, "stack backup failed");
        }
        let _ = events.send(last).await;
    });
    Ok(receiver)
}

async fn run(
    control: &Arc<Control>,
    stack: &str,
    target: &BackupTarget,
    is_scheduled: bool,
    events: &mpsc::Sender<StackBackupEvent>,
) -> Result<StackBackupEvent, ControlError> {
    let is_free = |state: &Arc<ClusterState>| !stack_group(state, stack).is_locked(state);
    let lock = turn_of(stack, target);
    let taken = lock.try_lock().ok();
    if taken.is_none() || !is_free(&control.cluster.state()) {
        if is_scheduled {
            return Ok(StackBackupEvent::Postponed {});
        }
        report(events, format!("waiting for another backup or operation of stack {stack}"));
    }
    let _guard = match taken {
        Some(taken) => taken,
        None => lock.lock().await,
    };
    let mut states = control.cluster.states.clone();
    let state = states.wait_for(is_free).await.map(|state| Arc::clone(&state));
    let state = &*state.map_err(|error| ControlError::internal(&error))?;
    let group = group_to_save(state, stack)?;
    coordinator::require_readable(state, &group)?;
    let omitted = (!is_scheduled).then(|| omissions::warnings(state, stack, &group));
    let is_on_one_node = matches!(target, BackupTarget::Volume { node: Some(_), .. });
    let holders = match is_on_one_node || group.volumes.is_empty() {
        true => vec![local(control).receiver(target)?],
        false => group.by_node().into_keys().collect(),
    };
    let backup = Draft { control, state, stack, group, target, holders, events }.save().await?;
    tracing::info!(name = backup.contents.name, "stack backup finished");
    if let Some(omitted) = omitted {
        for warning in omitted {
            report(events, format!("warning: {warning}"));
        }
        warn_of_exposure(control, &backup, events).await;
    }
    Ok(StackBackupEvent::Done(Box::new(backup)))
}

/// Names the volumes whose new backup would be lost with them. A schedule has health warnings instead.
async fn warn_of_exposure(
    control: &Arc<Control>,
    backup: &StackBackup,
    events: &mpsc::Sender<StackBackupEvent>,
) {
    let (map, saved) = (control.node.network_map(), &backup.contents.volumes);
    let records = saved.iter().filter_map(|volume| map.volumes.get(&volume.id.parse().ok()?));
    let mut volumes = Vec::from_iter(records.map(|record| listing::recorded(&map, record)));
    protection::assess(control, &mut volumes).await;
    volumes.retain(|volume| {
        let surviving = volume.surviving_backup.as_ref();
        saved.iter().all(|new| surviving.is_none_or(|found| found.name != new.file))
    });
    let names = Vec::from_iter(volumes.iter().map(|volume| volume.name.as_str())).join(", ");
    if !names.is_empty() {
        let remedy = "use a target on another node, disk or share";
        report(events, format!("warning: this backup may be lost together with {names}: {remedy}"));
    }
}

impl Draft<'_> {
    async fn save(self) -> Result<StackBackup, ControlError> {
        let mut manifest = definition::manifest(self.state, self.stack);
        let contents = &mut manifest.contents;
        contents.images = self.save_images(&self.views().await?).await?;
        contents.created_at = rfc3339((self.control.cluster.now)());
        contents.volumes = self.save_volumes().await?;
        let views = self.views().await?;
        for image in &mut contents.images {
            image.bytes =
                views[&self.holders[0]].files.get(&image.file).copied().unwrap_or_default();
        }
        contents.sequence = last_sequence(&views, self.stack).saturating_add(1);
        let stamp = format!("{:.19}Z", contents.created_at).replace(['-', ':'], "");
        contents.name =
            format!("{}-{stamp}-{}", BackupName::stem_of(self.stack), contents.sequence);
        let backup = self.publish(&manifest).await?;
        if self.state.backup_keys().current.is_some() {
            self.encrypt_earlier_manifests(&views).await;
            self.warn_of_archives();
        }
        self.finish(&views).await;
        Ok(backup)
    }

    async fn views(&self) -> Result<Views, ControlError> {
        let (mut views, target) = (Views::new(), self.target);
        for &node in &self.holders {
            let listing = run_on(self.control, node, Prepare { target: target.to_string() });
            let view = timeout(TARGET_TIMEOUT, listing).await.map_err(|_| {
                let host = hostname(self.control, node);
                ControlError::Unavailable(format!("{host}: target {target} does not respond"))
            });
            views.insert(node, view??);
        }
        Ok(views)
    }

    async fn save_images(&self, views: &Views) -> Result<Vec<StackImage>, ControlError> {
        let (control, holder) = (self.control, self.holders[0]);
        let needed = definition::images(self.state, self.stack);
        let exported = cluster_backup::export_state(control).await?;
        let mut images = cluster_backup::own_images(control, &exported).await?;
        images.retain(|image| needed.contains(&image.digest));
        let mut saved = Vec::new();
        for image in images {
            let key = current_key(self.state.backup_keys())?;
            let stored = image_file(image.digest, key.as_ref());
            let file = stored.to_string();
            if !views[&holder].files.contains_key(&file) {
                report(self.events, format!("saving image {}", image.label()));
                let archive = cluster_backup::export_image(control, &image).await?;
                store_on(control, holder, self.target, stored, encrypt_image(key, archive)).await?;
            }
            saved.push(StackImage {
                digest: image.digest.to_string(),
                names: image.names,
                file,
                bytes: 0,
            });
        }
        Ok(saved)
    }

    async fn save_volumes(&self) -> Result<Vec<StackVolume>, ControlError> {
        let Self { control, state, group, target, .. } = self;
        for volume in &group.volumes {
            report(
                self.events,
                format!("saving volume {} on {}", volume.copy.name, volume.hostname),
            );
        }
        let parts = coordinator::capture(control, state, group, |node, volumes, participant| {
            run_on(control, node, Capture { target: target.to_string(), volumes, participant })
        });
        let mut files: BTreeMap<_, _> = parts.await?.into_iter().flatten().collect();
        let volumes = group.volumes.iter().map(|volume| {
            let (id, name) = (volume.copy.id.to_string(), volume.copy.name.clone());
            let unsaved = || ControlError::Internal(format!("volume {name} was not saved"));
            let StoredVolume { file, bytes, is_file } = files.remove(&id).ok_or_else(unsaved)?;
            let (labels, hostname) = (volume.copy.labels.clone(), volume.hostname.clone());
            Ok(StackVolume { id, name, labels, is_file, hostname, file, bytes })
        });
        volumes.collect()
    }

    fn warn_of_archives(&self) {
        let names = archived_volumes(self.state, &self.group, self.target).join(", ");
        if !names.is_empty() {
            let remedy = "set the label bramble.backup.format=repository";
            report(
                self.events,
                format!("warning: saved {names} in unencrypted archives: {remedy}"),
            );
        }
    }

    /// The stack's earlier manifests hold the same secrets. After a failure, its next backup retries.
    async fn encrypt_earlier_manifests(&self, views: &Views) {
        for (&node, view) in views {
            let manifests = Vec::from_iter(view.manifests.iter().filter_map(|(file, header)| {
                let header = header.as_ref()?;
                let is_plain = header.format < ENCRYPTED_FORMAT;
                (is_plain && header.contents.stack == self.stack).then(|| file.clone())
            }));
            if manifests.is_empty() {
                continue;
            }
            let job = Encrypt { target: self.target.to_string(), manifests };
            if let Err(error) = run_on(self.control, node, job).await {
                tracing::warn!(stack = self.stack, %error, "failed to encrypt earlier manifests");
                report(self.events, format!("warning: earlier manifests are unencrypted: {error}"));
            }
        }
    }

    /// Writes the manifest, and checks that the backup is listed.
    async fn publish(&self, manifest: &StackManifest) -> Result<StackBackup, ControlError> {
        let name = &manifest.contents.name;
        let mut bytes =
            serde_json::to_vec(manifest).map_err(|error| ControlError::internal(&error))?;
        if let Some(key) = current_key(self.state.backup_keys())? {
            let encrypted = bramble_threads::blocking(move || encrypt_manifest(&key, &bytes));
            bytes = encrypted.await.map_err(|error| ControlError::internal(&error))?;
        }
        let file = StackFile::manifest(name).filter(|_| bytes.len() as u64 <= MANIFEST_BYTES);
        let file = file.ok_or_else(|| {
            ControlError::BadRequest("the stack's name or definition is too long".to_owned())
        })?;
        let bytes = Bytes::from(bytes);
        for &node in &self.holders {
            let data = stream::iter([Ok(bytes.clone())]).boxed();
            store_on(self.control, node, self.target, file.clone(), data).await?;
        }
        let location = self.target.on_node(None).to_string();
        let listed = assemble(self.control, &location, &self.views().await?, Some(self.stack));
        let backup = listed.backups.into_iter().find(|backup| backup.contents.name == *name);
        backup.ok_or_else(|| ControlError::Conflict(listed.warnings.join("; ")))
    }

    async fn finish(&self, views: &Views) {
        let keep = stack_keep(self.state, &self.group, self.target);
        let nodes: BTreeSet<_> =
            self.group.by_node().into_keys().chain(self.holders.clone()).collect();
        for node in nodes {
            let mut keep = keep.filter(|_| self.holders.contains(&node));
            if keep.is_some() && overlooks_snapshots(views, node, self.stack) {
                keep = None;
                let host = hostname(self.control, node);
                report(self.events, format!("warning: old backups remain until {host} is updated"));
            }
            let job =
                Finish { target: self.target.to_string(), stack: self.stack.to_owned(), keep };
            if let Err(error) = run_on(self.control, node, job).await {
                tracing::warn!(stack = self.stack, %error, "failed to delete old stack backups");
                report(self.events, format!("warning: old backups may remain: {error}"));
            }
        }
    }
}

/// A slow or absent client must not delay the backup.
fn report(events: &mpsc::Sender<StackBackupEvent>, message: String) {
    let _ = events.try_send(StackBackupEvent::Progress(message));
}

fn last_sequence(views: &Views, stack: &str) -> u64 {
    let headers = views.values().flat_map(|view| view.manifests.values().flatten());
    let own = headers.filter(|header| header.contents.stack == stack);
    own.map(|header| header.contents.sequence).max().unwrap_or(0)
}

/// The lock that orders the backups of a stack to a target.
fn turn_of(stack: &str, target: &BackupTarget) -> Arc<AsyncMutex<()>> {
    static TURNS: Mutex<BTreeMap<String, Arc<AsyncMutex<()>>>> = Mutex::new(BTreeMap::new());
    let mut turns = TURNS.lock().unwrap_or_else(PoisonError::into_inner);
    turns.retain(|_, lock| Arc::strong_count(lock) > 1);
    Arc::clone(turns.entry(format!("{stack} {target}")).or_default())
}

/// The volumes of a stack's backup, unless the stack cannot be backed up.
fn group_to_save<'a>(state: &'a ClusterState, stack: &'a str) -> Result<Group<'a>, ControlError> {
    if state.services_of(stack).next().is_none() {
        return Err(ControlError::NotFound { kind: "stack", name: stack.to_owned() });
    }
    let has_data = state.services_of(stack).any(|service| service.spec.task.writes_data());
    if has_data && !state.volumes().is_tracked() {
        let message = "the cluster does not track its volumes yet: update all nodes first";
        return Err(ControlError::Conflict(message.to_owned()));
    }
    let group = stack_group(state, stack);
    omissions::check_stack(state, stack, &group).map_err(ControlError::Conflict)?;
    Ok(group)
}

fn labelled_target(state: &ClusterState, stack: &str) -> Result<BackupTarget, ControlError> {
    let problem = match &Vec::from_iter(stack_targets(state, stack))[..] {
        [only] => return location(only),
        [] if stack_group(state, stack).volumes.is_empty() => {
            "no data to back up, and therefore no target for its settings".to_owned()
        }
        [] => format!("no label {BACKUP_TARGET_LABEL}"),
        several => format!("several backup targets ({})", several.join(", ")),
    };
    let message =
        format!("stack {stack} has {problem}: specify a target, such as --to pi-2/backups:");
    Err(ControlError::BadRequest(message))
}
