//! Deploys a stack through the [`Cluster`] trait, which the CLI and the daemon implement.
//!
//! A deployment calls [`prepare`] and [`check`], uploads the content images, and calls [`commit`].
//! [`preview`] describes its changes.

mod content;
mod preparation;
mod sources;
mod submission;

use std::{collections::BTreeSet, fmt::Display};

use bramble_api_types::{
    ErrorDetail,
    network::Network,
    secret_or_config::{SecretOrConfig, SecretOrConfigSpec},
    service::{Service, ServiceSpec},
    stack::{Accepted, Change, DeployRequest, Layout, LayoutRequest},
};
use bramble_cluster::{Rejection, SecretOrConfigKind};

#[cfg(unix)]
pub use self::content::inode_identity;
pub use self::{
    content::{ContentImage, FileData, FileEntry, FileTree},
    preparation::prepare,
    sources::{load_stack, relative},
    submission::{adopt, check, commit, deploy_request, is_same_tag, needed_builds},
};
use crate::{
    ComposeError,
    stack::{Existing, STACK_LABEL, Stack, Step, changes, remarks},
};

/// The operations that a deployment needs. A `label` is a filter: `key` or `key=value`.
#[expect(async_fn_in_trait, reason = "callers that need `Send` know the implementation")]
pub trait Cluster {
    /// A failed operation.
    type Error: From<ComposeError> + Display;

    /// Lists services.
    async fn services(&self, label: &str) -> Result<Vec<Service>, Self::Error>;

    /// Lists networks; all of them without a label.
    async fn networks(&self, label: Option<&str>) -> Result<Vec<Network>, Self::Error>;

    /// Lists secrets or configs.
    async fn secrets_and_configs(
        &self,
        kind: SecretOrConfigKind,
        label: &str,
    ) -> Result<Vec<SecretOrConfig>, Self::Error>;

    /// Creates, updates or removes one object.
    async fn apply(&self, step: &Step) -> Result<(), Self::Error>;

    /// Has the leader validate a whole deployment and, unless `is_check`, apply it atomically. `None`
    /// if its release cannot.
    async fn submit(
        &self,
        stack: &str,
        request: &DeployRequest,
        is_check: bool,
    ) -> Result<Option<Accepted>, Self::Error>;

    /// Has the leader assign volumes to mounts. `None` if its release cannot.
    async fn layout(
        &self,
        stack: &str,
        request: &LayoutRequest,
    ) -> Result<Option<Layout>, Self::Error>;

    /// The digest that an image name resolves to, if it does.
    async fn image_digest(&self, name: &str) -> Option<String>;

    /// Compares a secret with the stored one of the same name.
    async fn compare_secret(&self, secret: &SecretOrConfigSpec)
    -> Result<SecretState, Self::Error>;
}

/// The result of [`Cluster::compare_secret`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretState {
    /// The content is equal.
    Same,
    /// The content differs.
    Changed,
    /// The cluster refused the comparison for this reason, as it does for read-only credentials.
    Unknown(String),
}

/// The effect that a deployment would have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preview {
    /// One entry for each object that is known to change.
    pub changes: Vec<Change>,
    /// Warnings for the user.
    pub remarks: Vec<String>,
    /// The secrets that could not be compared. They may change too.
    pub unknown_secrets: Vec<String>,
}

impl Preview {
    /// Whether the deployment is known to change nothing.
    #[must_use]
    pub const fn is_unchanged(&self) -> bool {
        self.changes.is_empty() && self.unknown_secrets.is_empty()
    }
}

/// Lists the objects of a stack.
pub async fn existing<C: Cluster>(cluster: &C, name: &str) -> Result<Existing, C::Error> {
    let label = format!("{STACK_LABEL}={name}");
    Ok(Existing {
        networks: cluster.networks(Some(&label)).await?,
        secrets: cluster.secrets_and_configs(SecretOrConfigKind::Secret, &label).await?,
        configs: cluster.secrets_and_configs(SecretOrConfigKind::Config, &label).await?,
        services: cluster.services(&label).await?,
    })
}

/// Describes a deployment, and fails for a service that the cluster would reject.
pub async fn preview<C: Cluster>(
    cluster: &C,
    stack: &Stack,
    existing: &Existing,
    prunes: bool,
) -> Result<Preview, C::Error> {
    let mut preview = Preview { remarks: remarks(stack, existing, prunes), ..Preview::default() };
    let (mut desired, mut existing) = (stack.clone(), existing.clone());
    let networks = cluster.networks(None).await?;
    for new in &mut desired.services {
        let mut old =
            existing.services.iter_mut().map(|it| &mut it.spec).find(|it| it.name == new.name);
        *new = with_defaults(stack, new, old.as_deref_mut())?;
        let Some(old) = old else { continue };
        pin_image(cluster, old, new).await;
        for attachment in
            old.task_template.networks.iter_mut().chain(&mut new.task_template.networks)
        {
            if let Some(network) = networks.iter().find(|it| it.id == attachment.target) {
                attachment.target.clone_from(&network.name);
            }
        }
    }
    let mut changed_secrets = BTreeSet::new();
    for secret in &stack.secrets {
        let name = &secret.name;
        if existing.secret_or_config(SecretOrConfigKind::Secret, name).is_none() {
            continue;
        }
        match cluster.compare_secret(secret).await? {
            SecretState::Same => {}
            SecretState::Changed => drop(changed_secrets.insert(name.clone())),
            SecretState::Unknown(reason) => {
                let remark =
                    format!("cannot determine whether secret {name} would change: {reason}");
                preview.remarks.push(remark);
                preview.unknown_secrets.push(name.clone());
            }
        }
    }
    Ok(Preview { changes: changes(&desired, &existing, &changed_secrets, prunes), ..preview })
}

/// Validates a service and returns it as the API would after a deployment. Normalizes `old` in the
/// same way, because another release may have written it.
fn with_defaults(
    stack: &Stack,
    new: &ServiceSpec,
    old: Option<&mut ServiceSpec>,
) -> Result<ServiceSpec, ComposeError> {
    let invalid = |error: &dyn Display, field: &str| {
        stack.refuse(&new.name, error.to_string()).with_detail(ErrorDetail::of_field(field))
    };
    let mut stored = None;
    if let Some(old) = old {
        let spec = old.clone().into_cluster(None).map_err(|error| invalid(&error, &error.field))?;
        *old = ServiceSpec::from_cluster(stored.insert(spec));
    }
    let spec =
        new.clone().into_cluster(stored.as_ref()).map_err(|error| invalid(&error, &error.field))?;
    bramble_cluster::validate::service_spec(&spec).map_err(|error| match &error {
        Rejection::Invalid { field, .. } => invalid(&error, field),
        _ => invalid(&error, ""),
    })?;
    Ok(ServiceSpec::from_cluster(&spec))
}

/// Gives an unchanged image name its current digest, or the deployed one if it cannot be resolved.
async fn pin_image(cluster: &impl Cluster, old: &ServiceSpec, new: &mut ServiceSpec) {
    let old = &old.task_template.container_spec.image;
    let name = &mut new.task_template.container_spec.image;
    if old.split('@').next() == Some(name) {
        let digest = cluster.image_digest(name).await;
        *name = digest.map_or_else(|| old.clone(), |digest| format!("{name}@{digest}"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn defaults_that_the_cluster_fills_in_are_not_differences() {
        let spec: ServiceSpec = serde_json::from_value(json!({
            "Name": "shop_web", "Labels": {"com.docker.stack.namespace": "shop"},
            "Mode": {"Replicated": {"Replicas": 1}},
            "TaskTemplate": {"ContainerSpec": {"Image": "whoami", "CapabilityAdd": ["net_admin"]}},
            "UpdateConfig": {"Parallelism": 2},
        }))
        .expect("a specification");
        let stack = Stack::default();
        let mut old = with_defaults(&stack, &spec, None).expect("a valid service");
        assert_eq!(json!(old.update_config)["FailureAction"], "pause");
        let new = with_defaults(&stack, &spec, Some(&mut old)).expect("a valid service");
        assert_eq!(old, new);
    }
}
