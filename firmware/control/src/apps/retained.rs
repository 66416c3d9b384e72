//! Objects that the cluster keeps beside an application's stack: a config with its icon while it is
//! installed, and a secret with its files after it was removed.
//!
//! Volumes outlive their stack, and a database accepts only the password that it was created with.
//! Neither object has the stack's label, so no deployment prunes it.

use std::collections::BTreeSet;

use bramble_api_types::stack::StackSources;
use bramble_catalog::ID_LABEL;
use bramble_cluster::{
    ClusterState, Command, Labels, SecretOrConfig, SecretOrConfigId, SecretOrConfigKind,
    SecretOrConfigSpec, ServiceSpec,
};
use ring::digest::{SHA256, digest};

use super::browse::installations;
use crate::{Control, ControlError, random::random, stacks::stored};

const ICON_PREFIX: &str = "bramble-icon.";
/// The part of the space for secrets and configs that icons may take.
const ICONS_BYTES: usize = 2 << 20;

/// Saves an application's files, before one of its services is removed. A failure must not prevent
/// that: an installation over the data then asks for the passwords.
pub(crate) async fn save_files(control: &Control, service: &ServiceSpec) {
    if service.labels.contains_key(ID_LABEL)
        && !service.task.container.mounts.is_empty()
        && let Some(stack) = service.stack()
        && control.cluster.state().stacks().contains_key(stack)
        && let Err(error) = keep_files(control, stack).await
    {
        tracing::warn!(stack, %error, "failed to keep the passwords of a removed application");
    }
}

/// Saves the current files of an application's stack.
pub(super) async fn keep_files(control: &Control, stack: &str) -> Result<(), ControlError> {
    keep(control, stack, &stored::export(control, stack, None)?).await
}

/// Saves the files that the volumes of a removed stack need.
pub(crate) async fn keep(
    control: &Control,
    stack: &str,
    files: &StackSources,
) -> Result<(), ControlError> {
    let json = serde_json::to_vec(files).map_err(|error| ControlError::internal(&error))?;
    save(control, SecretOrConfigKind::Secret, files_name(stack), json).await
}

/// The files of a removed stack, if it was installed from this entry. Another store must not
/// inherit its data and privileges by using the same ID.
pub(super) fn files(
    state: &ClusterState,
    stack: &str,
    source: &str,
    id: &str,
) -> Option<StackSources> {
    let sources = any_files(state, stack)?;
    let origin = bramble_catalog::origin(&sources)?;
    (origin.source == source && origin.id == id).then_some(sources)
}

/// The files of a removed stack, whichever entry it came from.
pub(crate) fn any_files(state: &ClusterState, stack: &str) -> Option<StackSources> {
    let secret = state.secret_or_config_by_name(SecretOrConfigKind::Secret, &files_name(stack))?;
    serde_json::from_slice(&secret.spec.content).ok()
}

/// Removes those files once the stack exists again.
pub(super) async fn discard_files(control: &Control, stack: &str) {
    let state = control.cluster.state();
    if let Some(secret) =
        state.secret_or_config_by_name(SecretOrConfigKind::Secret, &files_name(stack))
    {
        discard(control, secret.id).await;
    }
}

pub(super) fn icon<'a>(state: &'a ClusterState, source: &str, id: &str) -> Option<&'a [u8]> {
    Some(
        &state
            .secret_or_config_by_name(SecretOrConfigKind::Config, &icon_name(source, id))?
            .spec
            .content,
    )
}

/// Keeps an icon if there is space. Otherwise it continues to come from the store.
pub(super) async fn save_icon(control: &Control, source: &str, id: &str, icon: Vec<u8>) {
    let used: usize = icons(&control.cluster.state()).map(|it| it.spec.content.len()).sum();
    if used + icon.len() <= ICONS_BYTES
        && let Err(error) =
            save(control, SecretOrConfigKind::Config, icon_name(source, id), icon).await
    {
        tracing::warn!(id, %error, "failed to keep an application's icon");
    }
}

/// Removes the icons that no application needs, after a service was removed.
pub(crate) async fn prune_icons(control: &Control, removed: &ServiceSpec) {
    if !removed.labels.contains_key(ID_LABEL) {
        return;
    }
    for id in unused_icons(&control.cluster.state()) {
        discard(control, id).await;
    }
}

fn unused_icons(state: &ClusterState) -> Vec<SecretOrConfigId> {
    let used = installations(state).into_keys().map(|(source, id)| icon_name(source, id));
    let used = BTreeSet::from_iter(used);
    icons(state).filter(|icon| !used.contains(&icon.spec.name)).map(|icon| icon.id).collect()
}

fn icons(state: &ClusterState) -> impl Iterator<Item = &SecretOrConfig> {
    let all = state.secrets_and_configs().values().map(|object| &**object);
    all.filter(|it| {
        it.spec.kind == SecretOrConfigKind::Config && it.spec.name.starts_with(ICON_PREFIX)
    })
}

async fn save(
    control: &Control,
    kind: SecretOrConfigKind,
    name: String,
    content: Vec<u8>,
) -> Result<(), ControlError> {
    let (labels, content) = (Labels::new(), content.into());
    let spec = Box::new(SecretOrConfigSpec { kind, name, labels, content, has_templates: false });
    let command = match control.cluster.state().secret_or_config_by_name(kind, &spec.name) {
        Some(old) if old.spec == *spec => return Ok(()),
        Some(old) => Command::UpdateSecretOrConfig { id: old.id, version: old.version, spec },
        None => {
            let id = SecretOrConfigId::from_random(u128::from_le_bytes(random()?));
            Command::CreateSecretOrConfig { id, spec }
        }
    };
    control.cluster.change(command).await.map(drop)
}

async fn discard(control: &Control, id: SecretOrConfigId) {
    if let Err(error) = control.cluster.change(Command::RemoveSecretOrConfig { id }).await {
        tracing::warn!(%id, %error, "failed to remove an application's unused secret or config");
    }
}

fn files_name(stack: &str) -> String {
    format!("bramble-app.{}", shorten(stack))
}

fn icon_name(source: &str, id: &str) -> String {
    format!("{ICON_PREFIX}{}", shorten(&format!("{source}.{id}")))
}

/// Fits a text into a secret or config name, and keeps it unique.
fn shorten(text: &str) -> String {
    format!("{text:.38}-{}", hex::encode(&digest(&SHA256, text.as_bytes()).as_ref()[..6]))
}
