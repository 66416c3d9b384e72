//! Exports and imports the replicated state.

use std::collections::BTreeSet;

use bramble_api_types::{cluster_backup::Restored, json::rfc3339};
use bramble_cluster::{
    BackupKeys, ClusterBackup, ClusterState, Command, Entry, RestoreStep, VOLUME_LABEL, format,
};
use bramble_recovery::{STATE_BYTES, decode_state, encode_state};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::{Method, Response, StatusCode, body::Incoming};

use crate::{
    Control, ControlError, leader,
    peer::{self, Call},
    random::random,
    swarm::check_floating_ip,
};

/// The route on which the leader exports and imports the state.
pub const STATE_ROUTE: &str = "/bramble/cluster/state";
/// A log entry is closed once it reaches either limit.
const ENTRY_BYTES: usize = 512 * 1_024;
const ENTRY_COMMANDS: usize = 1_000;

/// The leader's state or, without a leader, this manager's. It holds secrets and is not encrypted.
pub async fn export_state(control: &Control) -> Result<Vec<u8>, ControlError> {
    let Some(response) = forward(control, &Call::get(STATE_ROUTE)).await? else {
        return with_keys(local_state(control)?, control.cluster.state().backup_keys().clone());
    };
    let body = Limited::new(peer::check(response).await?, STATE_BYTES).collect().await;
    let state: Vec<u8> = body.map_err(|error| ControlError::internal(&*error))?.to_bytes().into();
    let map = control.node.network_map();
    with_keys(state, control.backups.known_keys(&map).await?)
}

/// Adds the keys of encrypted backups, which no route returns.
fn with_keys(state: Vec<u8>, keys: BackupKeys) -> Result<Vec<u8>, ControlError> {
    if keys == BackupKeys::default() {
        return Ok(state);
    }
    let mut backup = decode_state(&state)?;
    backup.set_backup_keys(keys);
    Ok(encode_state(&backup))
}

/// Exports this node's copy of the state.
pub fn local_state(control: &Control) -> Result<Vec<u8>, ControlError> {
    let backup = control.cluster.state().backup((control.cluster.now)());
    Ok(encode_state(&backup.ok_or(ControlError::Discovering)?))
}

/// Fails if [`import_state`] would refuse a state. Changes nothing.
pub async fn check_state(control: &Control, state: &[u8]) -> Result<(), ControlError> {
    install_on_leader(control, Bytes::copy_from_slice(state), true).await.map(drop)
}

/// Restores a state into an empty cluster, atomically.
pub async fn import_state(control: &Control, state: Vec<u8>) -> Result<Restored, ControlError> {
    install_on_leader(control, state.into(), false).await
}

/// The leader's part of [`check_state`] and [`import_state`].
pub async fn install_state(
    control: &Control,
    state: &[u8],
    is_dry_run: bool,
) -> Result<Restored, ControlError> {
    if !control.cluster.leadership.borrow().is_leader_here {
        return Err(ControlError::Misdirected);
    }
    let Installation { id, backup, entries, preview, mut warnings } = plan(control, state)?;
    if !is_dry_run {
        if let Err(error) = propose(control, entries).await {
            // Parts that stay staged have no effect, and the next restore discards them.
            let _ =
                control.cluster.change(Command::Restore { id, step: RestoreStep::Cancel }).await;
            return Err(error);
        }
        tracing::info!(from = %backup.cluster, "restored a cluster backup");
    }
    warnings.extend(review(&backup, &preview));
    let waiting = preview
        .volumes()
        .all()
        .values()
        .filter(|it| preview.awaits_restore(it) && !it.copy.is_shared);
    Ok(Restored {
        taken_at: rfc3339(backup.taken_at),
        services: preview.services().len(),
        stacks: preview.stacks().len(),
        images: 0,
        waiting_volumes: Vec::from_iter(BTreeSet::from_iter(
            waiting.map(|it| it.copy.name.clone()),
        )),
        warnings,
    })
}

/// The state that [`import_state`] would lead to. Runs on the leader.
pub(crate) fn state_after_import(
    control: &Control,
    state: &[u8],
) -> Result<ClusterState, ControlError> {
    Ok(plan(control, state)?.preview)
}

/// The log entries that install a backup, and their result.
struct Installation {
    id: u64,
    backup: ClusterBackup,
    entries: Vec<Vec<Command>>,
    preview: ClusterState,
    warnings: Vec<String>,
}

fn plan(control: &Control, state: &[u8]) -> Result<Installation, ControlError> {
    let (mut backup, mut warnings) = (decode_state(state)?, Vec::new());
    let mut preview = ClusterState::clone(&control.cluster.state());
    if let Some(settings) = &mut backup.content.settings
        && let Some(Err(error)) = settings.floating_ip.map(|it| check_floating_ip(&preview, it))
    {
        warnings.push(format!("the floating IP was not restored: {error}"));
        settings.floating_ip = None;
    }
    let id = u64::from_le_bytes(random()?);
    let entries = entries(id, backup.steps());
    require_support(&preview, &entries)?;
    for commands in &entries {
        for outcome in
            preview.apply(&Entry { at: (control.cluster.now)(), commands: commands.clone() })
        {
            outcome.map_err(|rejection| ControlError::Conflict(rejection.to_string()))?;
        }
    }
    if preview.cluster().is_some_and(|cluster| cluster.id == backup.cluster) {
        return Err(ControlError::Conflict(
            "the backup is of this cluster: restore it on blank nodes".to_owned(),
        ));
    }
    Ok(Installation { id, backup, entries, preview, warnings })
}

async fn install_on_leader(
    control: &Control,
    body: Bytes,
    is_dry_run: bool,
) -> Result<Restored, ControlError> {
    let path = format!("{STATE_ROUTE}/import?dry-run={is_dry_run}");
    let call = Call { body, ..Call::new(Method::POST, path) };
    // Writing a large state to slow disks can outlast the timeout of a forwarded request.
    let leader = (control.cluster.leader)().filter(|leader| *leader != control.cluster.node);
    if let Some(leader) = leader.filter(|_| !is_dry_run) {
        leader::require_unlocked(control)?;
        return peer::call(control, leader, &call).await;
    }
    match forward(control, &call).await? {
        Some(response) => peer::json(response).await,
        None => install_state(control, &call.body, is_dry_run).await,
    }
}

async fn forward(
    control: &Control,
    call: &Call,
) -> Result<Option<Response<Incoming>>, ControlError> {
    leader::require_unlocked(control)?;
    let response = leader::forward(control, call).await?;
    match response.as_ref().map(Response::status) {
        Some(StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED) => Err(ControlError::Conflict(
            "the leader runs a release without cluster backups: update it first".to_owned(),
        )),
        _ => Ok(response),
    }
}

/// Groups steps into log entries. `Begin` ends its entry, because it advances the version.
fn entries(id: u64, steps: Vec<RestoreStep>) -> Vec<Vec<Command>> {
    let (mut entries, mut commands, mut bytes) = (Vec::new(), Vec::new(), 0);
    for step in steps {
        let is_part = matches!(step, RestoreStep::Stage(..));
        bytes += format::encode(&step).len();
        commands.push(Command::Restore { id, step });
        if !is_part || bytes >= ENTRY_BYTES || commands.len() >= ENTRY_COMMANDS {
            entries.push(std::mem::take(&mut commands));
            bytes = 0;
        }
    }
    entries
}

/// Nodes that are down count, because they could not read the log when they return.
fn require_support(state: &ClusterState, entries: &[Vec<Command>]) -> Result<(), ControlError> {
    let used = format::used(entries);
    match state.members_lacking(&used).next() {
        Some(node) => Err(ControlError::Conflict(format!(
            "node {} runs a release that cannot restore this backup: update or remove it",
            node.description.hostname
        ))),
        None => Ok(()),
    }
}

async fn propose(control: &Control, entries: Vec<Vec<Command>>) -> Result<(), ControlError> {
    for commands in entries {
        for outcome in (control.cluster.propose)(commands).await? {
            outcome?;
        }
    }
    Ok(())
}

/// Returns warnings about the restored state.
fn review(backup: &ClusterBackup, state: &ClusterState) -> BTreeSet<String> {
    let (content, mut warnings) = (&backup.content, BTreeSet::new());
    for (name, size) in &backup.replicated {
        warnings.insert(format!(
            "volume {name} was replicated: unless its driver options ask for that, run `bramble \
             volume replicate {name} --size {}m` after restoring its data",
            size.div_ceil(1 << 20)
        ));
    }
    for credential in
        content.credentials.iter().filter(|it| !state.credentials().contains_key(&it.id))
    {
        warnings.insert(format!(
            "client credential {} conflicts with this cluster's and was not restored",
            credential.name
        ));
    }
    for hostname in content.node_labels.keys() {
        if state.nodes().values().all(|node| node.description.hostname != *hostname) {
            warnings.insert(format!(
                "the labels of {hostname} apply once a node with that hostname joins"
            ));
        }
    }
    for spec in content.services.iter().map(|service| &service.spec) {
        let name = &spec.name;
        if spec.task.placement.constraints.iter().any(|it| it.attribute == "node.id") {
            warnings.insert(format!(
                "service {name} has a node.id constraint: update it for the new nodes"
            ));
        }
        if spec.may_leave_volumes() && spec.task.writes_data() {
            warnings.insert(format!(
                "service {name} has the label {VOLUME_LABEL}=leave and starts without its data"
            ));
        }
    }
    for volume in content.volumes.iter().filter(|it| it.copy.is_shared || it.copy.is_mount) {
        warnings.insert(format!(
            "volume {} was a share or disk mounted on {}: set it up again",
            volume.copy.name, volume.hostname
        ));
    }
    warnings
}
