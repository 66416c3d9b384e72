//! The operations of a deployment, as requests to a node's API.

use anyhow::{Error, Result};
use bramble_api_types::{
    image::Distribution,
    network::Network,
    secret_or_config::{Comparison, SecretOrConfig, SecretOrConfigSpec},
    service::Service,
    stack::{Accepted, DeployRequest, Layout, LayoutRequest, ObjectKind},
};
use bramble_cluster::SecretOrConfigKind;
use bramble_compose::{
    deploy::{Cluster, SecretState},
    stack::Step,
};
use hyper::Method;
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

use crate::api::{ApiError, Client, Query, escape, is_not_found, json_body, no_body};

async fn list<T: DeserializeOwned>(
    client: &Client,
    kind: ObjectKind,
    label: Option<&str>,
) -> Result<T> {
    let filters = Vec::from_iter(label.map(|label| format!("label={label}")));
    client.get(&format!("/{kind}s"), &Query::new().with_filters(&filters)?).await
}

/// Unlike [`Client::post`], this reports a lost response instead of waiting for the managers.
async fn post<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    body: &impl Serialize,
) -> Result<T> {
    client.call(Method::POST, path, &Query::new(), json_body(body)?).await
}

impl Cluster for Client {
    type Error = Error;

    async fn services(&self, label: &str) -> Result<Vec<Service>> {
        list(self, ObjectKind::Service, Some(label)).await
    }

    async fn networks(&self, label: Option<&str>) -> Result<Vec<Network>> {
        list(self, ObjectKind::Network, label).await
    }

    async fn secrets_and_configs(
        &self,
        kind: SecretOrConfigKind,
        label: &str,
    ) -> Result<Vec<SecretOrConfig>> {
        list(self, kind.into(), Some(label)).await
    }

    async fn apply(&self, step: &Step) -> Result<()> {
        let path = step.path();
        let _: IgnoredAny = match step {
            Step::CreateVolume { volume, .. } => post(self, &path, volume).await,
            Step::CreateNetwork(network) => post(self, &path, network).await,
            Step::CreateSecretOrConfig(_, spec) | Step::UpdateSecretOrConfig { spec, .. } => {
                post(self, &path, spec).await
            }
            Step::CreateService(spec) => post(self, &path, spec).await,
            Step::UpdateService { spec, .. } => {
                let version = self.get::<Service>(&path, &Query::new()).await?.version.index;
                post(self, &format!("{path}/update?version={version}"), spec).await
            }
            Step::Remove { .. } => self.call(Method::DELETE, &path, &Query::new(), no_body()).await,
        }?;
        Ok(())
    }

    async fn submit(
        &self,
        stack: &str,
        request: &DeployRequest,
        is_check: bool,
    ) -> Result<Option<Accepted>> {
        let path = format!("/bramble/stacks/{stack}/{}", if is_check { "check" } else { "apply" });
        match post(self, &path, request).await {
            Err(error) if is_not_found(&error) => Ok(None),
            accepted => accepted.map(Some),
        }
    }

    async fn layout(&self, stack: &str, request: &LayoutRequest) -> Result<Option<Layout>> {
        match post(self, &format!("/bramble/stacks/{stack}/layout"), request).await {
            Err(error) if is_not_found(&error) => Ok(None),
            layout => layout.map(Some),
        }
    }

    async fn image_digest(&self, name: &str) -> Option<String> {
        let path = format!("/distribution/{}/json", escape(name));
        Some(self.get::<Distribution>(&path, &Query::new()).await.ok()?.descriptor.digest)
    }

    async fn compare_secret(&self, secret: &SecretOrConfigSpec) -> Result<SecretState> {
        let path = format!("/bramble/secrets/{}/compare", escape(&secret.name));
        match post(self, &path, secret).await {
            Ok(Comparison { is_same: true }) => Ok(SecretState::Same),
            Ok(Comparison { is_same: false }) => Ok(SecretState::Changed),
            Err(error) if error.is::<ApiError>() => Ok(SecretState::Unknown(error.to_string())),
            Err(error) => Err(error),
        }
    }
}
