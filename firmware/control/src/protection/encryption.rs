//! Turns the encryption of backups on and off, and adds the keys of another cluster's backups.

use std::{sync::Arc, time::Duration};

use bramble_api_types::protection::{EncryptionStatus, KeyChange, KeyRequest};
use bramble_cluster::{
    BackupKey, BackupKeys, ClusterState, Command, Feature, ProtectionCommand, format,
};
use bramble_planner::backup::encryption::archived_applications;
use bramble_recovery::RecoveryKey;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    Control, ControlError,
    peer::{self, NodeRequest},
};

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until a node has the keys, and has recorded for its next boot whether it needs one.
#[derive(Debug, Serialize, Deserialize)]
pub struct ConfirmKeys {
    checksum: String,
}

impl NodeRequest for ConfirmKeys {
    const ROUTE: &'static str = "/bramble/backups/confirm-keys";
    type Output = bool;

    async fn run(self, control: &Arc<Control>) -> Result<bool, ControlError> {
        let started = Instant::now();
        while started.elapsed() < CONFIRM_TIMEOUT {
            let map = control.node.network_map();
            if checksum(&map.backup_keys) == self.checksum {
                control.backups.record_encryption(&map).await;
                return Ok(true);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }
}

/// Sets the key of new backups or, with `None`, ends their encryption.
pub async fn encrypt(
    control: &Arc<Control>,
    request: Option<KeyRequest>,
) -> Result<KeyChange, ControlError> {
    let key = request.as_ref().map(canonical_key).transpose()?;
    change(control, ProtectionCommand::Encrypt(key)).await
}

/// Adds a key for reading backups.
pub async fn unlock(
    control: &Arc<Control>,
    request: KeyRequest,
) -> Result<KeyChange, ControlError> {
    change(control, ProtectionCommand::Unlock(canonical_key(&request)?)).await
}

pub(super) fn status(state: &ClusterState) -> EncryptionStatus {
    if state.backup_keys().current.is_none() {
        return EncryptionStatus::default();
    }
    EncryptionStatus { is_enabled: true, unencrypted: archived_applications(state) }
}

async fn change(
    control: &Arc<Control>,
    command: ProtectionCommand,
) -> Result<KeyChange, ControlError> {
    control.cluster.state().require(Feature::Repositories)?;
    control.cluster.change(Command::Protection(command)).await?;
    let state = control.cluster.state();
    let request = ConfirmKeys { checksum: checksum(state.backup_keys()) };
    let call = request.to_call();
    let own = request.run_on(control, control.cluster.node);
    let answers = peer::ask_all(control, &call, own, CONFIRM_TIMEOUT).await;
    let silent = answers.into_iter().filter(|answer| !matches!(answer.result, Ok(true)));
    let warnings = silent.map(|answer| {
        let node = answer.hostname;
        format!("node {node} did not confirm the change, which applies there once it reconnects")
    });
    Ok(KeyChange { encryption: status(&state), warnings: warnings.collect() })
}

fn canonical_key(request: &KeyRequest) -> Result<BackupKey, ControlError> {
    let key = request.recovery_key.0.parse::<RecoveryKey>();
    Ok(BackupKey(key.map_err(|error| ControlError::invalid(&error))?.expose()))
}

fn checksum(keys: &BackupKeys) -> String {
    hex::encode(digest(&SHA256, &format::encode(keys)))
}
