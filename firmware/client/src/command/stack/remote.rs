//! The operations of a deployment, as requests to a node's API.

use anyhow::{Error, Result};
use bramble_api_types::{
    document::{Comparison, Document, DocumentSpec},
    image::Distribution,
    network::Network,
    service::Service,
    stack::{Layout, LayoutRequest, ObjectKind},
};
use bramble_cluster::DocumentKind;
use bramble_compose::{
    deploy::{Cluster, ContentImage, SecretState},
    stack::Step,
};
use hyper::Method;
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

use super::files;
use crate::api::{Client, Query, Refused, escape, is_not_found, json_body, no_body};

/// A cluster behind the API.
pub(super) struct Remote<'a> {
    pub(super) client: &'a Client,
    /// Whether to hide progress bars.
    pub(super) is_quiet: bool,
}

impl Remote<'_> {
    async fn list<T: DeserializeOwned>(&self, kind: ObjectKind, label: Option<&str>) -> Result<T> {
        let filters = Vec::from_iter(label.map(|label| format!("label={label}")));
        self.client.get(&format!("/{kind}s"), &Query::new().with_filters(&filters)?).await
    }

    /// Unlike [`Client::post`], this reports a lost response instead of waiting for the managers.
    async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T> {
        self.client.call(Method::POST, path, &Query::new(), json_body(body)?).await
    }
}

impl Cluster for Remote<'_> {
    type Error = Error;

    async fn services(&self, label: &str) -> Result<Vec<Service>> {
        self.list(ObjectKind::Service, Some(label)).await
    }

    async fn networks(&self, label: Option<&str>) -> Result<Vec<Network>> {
        self.list(ObjectKind::Network, label).await
    }

    async fn documents(&self, kind: DocumentKind, label: &str) -> Result<Vec<Document>> {
        self.list(kind.into(), Some(label)).await
    }

    async fn apply(&self, step: &Step) -> Result<()> {
        let kind = step.object().0;
        let create = format!("/{kind}s/create");
        let update = |id, version| format!("/{kind}s/{id}/update?version={version}");
        let _: IgnoredAny = match step {
            Step::CreateVolume { node, volume } => {
                self.post(&format!("/bramble/volumes?node={node}"), volume).await
            }
            Step::CreateNetwork(network) => self.post(&create, network).await,
            Step::CreateDocument(_, spec) => self.post(&create, spec).await,
            Step::CreateService(spec) => self.post(&create, spec).await,
            Step::UpdateDocument { id, version, spec, .. } => {
                self.post(&update(id, *version), spec).await
            }
            Step::UpdateService { id, spec } => {
                let path = format!("/services/{id}");
                let current: Service = self.client.get(&path, &Query::new()).await?;
                self.post(&update(id, current.version.index), spec).await
            }
            Step::Remove { id, .. } => {
                let path = format!("/{kind}s/{id}");
                self.client.call(Method::DELETE, &path, &Query::new(), no_body()).await
            }
        }?;
        Ok(())
    }

    async fn layout(&self, stack: &str, request: &LayoutRequest) -> Result<Option<Layout>> {
        match self.post(&format!("/bramble/stacks/{stack}/layout"), request).await {
            Err(error) if is_not_found(&error) => Ok(None),
            layout => layout.map(Some),
        }
    }

    async fn upload(&self, image: ContentImage) -> Result<()> {
        let path = format!("/bramble/stack-files/{}", image.digest);
        if self.client.call(Method::POST, &path, &Query::new(), no_body()).await? {
            return Ok(());
        }
        files::upload(self.client, &path, image, self.is_quiet).await
    }

    async fn image_digest(&self, name: &str) -> Option<String> {
        let path = format!("/distribution/{}/json", escape(name));
        Some(self.client.get::<Distribution>(&path, &Query::new()).await.ok()?.descriptor.digest)
    }

    async fn compare_secret(&self, secret: &DocumentSpec) -> Result<SecretState> {
        let path = format!("/bramble/secrets/{}/compare", escape(&secret.name));
        match self.post(&path, secret).await {
            Ok(Comparison { is_same: true }) => Ok(SecretState::Same),
            Ok(Comparison { is_same: false }) => Ok(SecretState::Changed),
            Err(error) if error.is::<Refused>() => Ok(SecretState::Unknown(error.to_string())),
            Err(error) => Err(error),
        }
    }
}
