//! Secrets and configs. No operation returns the content of a secret.

use bramble_api_types::secret_or_config::{
    Comparison, SecretOrConfig, SecretOrConfigCreated, SecretOrConfigSpec,
};
use bramble_cluster::{
    Command, SecretOrConfigId, SecretOrConfigKind, Version, ingress::PROXY_SECRET,
};

use crate::{Control, ControlError, filters::Filters, lookup, random::random};

/// Lists secrets or configs.
pub fn list(control: &Control, kind: SecretOrConfigKind, filters: &Filters) -> Vec<SecretOrConfig> {
    let state = control.cluster.state();
    let objects = state.secrets_and_configs().values().filter(|object| {
        let name = &object.spec.name;
        object.spec.kind == kind
            && filters.accepts("id", |value| lookup::has_prefix(object.id, value))
            && filters.accepts("name", |value| name.contains(value))
            && filters.accepts("names", |value| name.starts_with(value))
            && filters.matches_labels("label", &object.spec.labels)
    });
    objects.map(|object| SecretOrConfig::from_cluster(object)).collect()
}

/// Creates a secret or config.
pub async fn create(
    control: &Control,
    kind: SecretOrConfigKind,
    spec: SecretOrConfigSpec,
) -> Result<SecretOrConfigCreated, ControlError> {
    let spec = Box::new(spec.into_cluster(kind, None)?);
    let id = SecretOrConfigId::from_random(u128::from_le_bytes(random()?));
    control.cluster.change(Command::CreateSecretOrConfig { id, spec }).await?;
    Ok(SecretOrConfigCreated { id: id.to_string() })
}

/// Updates the labels and, unlike Docker, the content. Services that use it get the new content.
pub async fn update(
    control: &Control,
    kind: SecretOrConfigKind,
    name: &str,
    version: Version,
    spec: SecretOrConfigSpec,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let object = lookup::secret_or_config(&state, kind, name)?;
    if object.id == PROXY_SECRET {
        return Err(crate::ingress::managed(&object.spec.name));
    }
    if spec.name != object.spec.name {
        let message = "rpc error: code = InvalidArgument desc = only updates to Labels are allowed";
        return Err(ControlError::BadRequest(message.to_owned()));
    }
    let spec = Box::new(spec.into_cluster(kind, Some(&object.spec))?);
    control
        .cluster
        .change(Command::UpdateSecretOrConfig { id: object.id, version, spec })
        .await
        .map(drop)
}

/// Whether a secret has the given content. Only a client that could mount the secret may call this.
pub fn compare(
    control: &Control,
    name: &str,
    spec: SecretOrConfigSpec,
) -> Result<Comparison, ControlError> {
    let state = control.cluster.state();
    let secret = lookup::secret_or_config(&state, SecretOrConfigKind::Secret, name)?;
    let provided = spec.into_cluster(SecretOrConfigKind::Secret, None)?;
    Ok(Comparison { is_same: provided.content == secret.spec.content })
}

/// Removes a secret or config.
pub async fn remove(
    control: &Control,
    kind: SecretOrConfigKind,
    name: &str,
) -> Result<(), ControlError> {
    let id = lookup::secret_or_config(&control.cluster.state(), kind, name)?.id;
    control.cluster.change(Command::RemoveSecretOrConfig { id }).await.map(drop)
}
