//! The operations of a deployment: direct calls on the leader, and requests to it elsewhere.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_URL_SAFE};
use bramble_api_types::{
    document::{Document, DocumentSpec},
    escape,
    image::Distribution,
    network::Network,
    service::{Service, ServiceSpec},
    stack::{Layout, LayoutRequest, ObjectKind},
    volume::NewVolume,
};
use bramble_cluster::{DocumentKind, Version};
use bramble_compose::{
    deploy::{Cluster, ContentImage, SecretState},
    stack::Step,
};
use bramble_images::Credentials;
use hyper::{Method, StatusCode, header::HeaderValue};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::{layout, upload};
use crate::{
    Control, ControlError, documents,
    filters::Filters,
    images::resolve,
    leader, lookup, networks,
    peer::{self, Call, REGISTRY_AUTH},
    services::{self, RegistryAuth},
    volumes,
};

/// The cluster as one deployment sees it. Each operation finds the leader again.
pub(super) struct Deployer {
    control: Arc<Control>,
    credentials: Option<Credentials>,
}

impl Deployer {
    pub(super) fn new(control: &Arc<Control>, credentials: Option<Credentials>) -> Self {
        Self { control: Arc::clone(control), credentials }
    }

    /// Runs `local` on the leader, or sends it `call` with the registry credentials.
    async fn run<T: DeserializeOwned>(
        &self,
        mut call: Call,
        local: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        let auth = self.credentials.as_ref().map(|it| BASE64_URL_SAFE.encode(it.write()));
        if let Some(auth) = auth.and_then(|auth| HeaderValue::try_from(auth).ok()) {
            call = call.header(REGISTRY_AUTH, auth);
        }
        leader::run_unlocked(&self.control, call, local).await
    }

    /// [`Self::run`] for an operation whose result is not needed.
    async fn change<T>(
        &self,
        call: Call,
        local: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<(), ControlError> {
        self.run(call, async { local.await.map(|_| IgnoredAny) }).await.map(drop)
    }

    async fn create_volume(&self, node: &str, volume: &NewVolume) -> Result<(), ControlError> {
        let (control, node) = (&*self.control, peer::find_node(&self.control, node)?);
        if node == control.cluster.node {
            return volumes::create(control, volume.clone().into()).await.map(drop);
        }
        let call = Call::post(format!("/bramble/volumes?node={node}"), volume);
        peer::call::<IgnoredAny>(control, node, &call).await.map(drop)
    }

    async fn update_service(&self, id: &str, spec: &ServiceSpec) -> Result<(), ControlError> {
        let control = &*self.control;
        let current = self.run(Call::get(format!("/services/{id}")), async {
            let state = control.cluster.state();
            Ok(Service::from_cluster(&state, lookup::service(&state, id)?))
        });
        let version = current.await?.version.index;
        let auth = self.credentials.clone().map_or(RegistryAuth::Current, RegistryAuth::New);
        let call = Call::post(format!("/services/{id}/update?version={version}"), spec);
        self.change(
            call,
            services::update(control, id, Version(version), spec.clone().into(), auth),
        )
        .await
    }

    async fn remove(&self, kind: ObjectKind, id: &str) -> Result<(), ControlError> {
        let (control, call) = (&*self.control, Call::new(Method::DELETE, format!("/{kind}s/{id}")));
        let document = |kind| documents::remove(control, kind, id);
        match kind {
            ObjectKind::Service => self.change(call, services::remove(control, id)).await,
            ObjectKind::Secret => self.change(call, document(DocumentKind::Secret)).await,
            ObjectKind::Config => self.change(call, document(DocumentKind::Config)).await,
            ObjectKind::Network => networks::remove(control, id).await,
            ObjectKind::Volume => {
                Err(ControlError::Internal("a deployment never removes a volume".to_owned()))
            }
        }
    }
}

impl Cluster for Deployer {
    type Error = ControlError;

    async fn services(&self, label: &str) -> Result<Vec<Service>, ControlError> {
        services::list(&self.control, &Filters::with_label(label.to_owned())).await
    }

    async fn networks(&self, label: Option<&str>) -> Result<Vec<Network>, ControlError> {
        let filters = label.map(|label| Filters::with_label(label.to_owned())).unwrap_or_default();
        networks::list(&self.control, &filters).await
    }

    async fn documents(
        &self,
        kind: DocumentKind,
        label: &str,
    ) -> Result<Vec<Document>, ControlError> {
        let filters = Filters::with_label(label.to_owned());
        let call = Call::get(format!("/{}s?{}", ObjectKind::from(kind), filters.to_query()));
        self.run(call, async { Ok(documents::list(&self.control, kind, &filters)) }).await
    }

    async fn apply(&self, step: &Step) -> Result<(), ControlError> {
        let (control, objects) = (&*self.control, format!("/{}s", step.object().0));
        match step {
            Step::CreateVolume { node, volume } => self.create_volume(node, volume).await,
            Step::CreateNetwork(network) => {
                networks::create(control, network.clone().into()).await.map(drop)
            }
            Step::CreateDocument(kind, spec) => {
                let call = Call::post(format!("{objects}/create"), spec);
                self.change(call, documents::create(control, *kind, spec.clone())).await
            }
            Step::UpdateDocument { kind, id, version, spec } => {
                let call = Call::post(format!("{objects}/{id}/update?version={version}"), spec);
                let local = documents::update(control, *kind, id, Version(*version), spec.clone());
                self.change(call, local).await
            }
            Step::CreateService(spec) => {
                let local =
                    services::create(control, spec.clone().into(), self.credentials.clone());
                self.change(Call::post("/services/create", spec), local).await
            }
            Step::UpdateService { id, spec } => self.update_service(id, spec).await,
            Step::Remove { kind, id, .. } => self.remove(*kind, id).await,
        }
    }

    async fn layout(
        &self,
        stack: &str,
        request: &LayoutRequest,
    ) -> Result<Option<Layout>, ControlError> {
        let call = Call::post(format!("/bramble/stacks/{stack}/layout"), request);
        let local = layout::plan(
            &self.control,
            stack.to_owned(),
            request.clone(),
            self.credentials.clone(),
        );
        match self.run(Call { is_read: true, ..call }, async { Ok(local.await) }).await {
            Err(error) if error.status() == StatusCode::NOT_FOUND => Ok(None),
            layout => layout.map(Some),
        }
    }

    async fn upload(&self, image: ContentImage) -> Result<(), ControlError> {
        if self.control.images.find(image.digest).is_some() {
            return Ok(());
        }
        let mut archive = Vec::new();
        image.write(&mut archive).map_err(|error| ControlError::internal(&error))?;
        upload::store(&self.control, image.digest, std::io::Cursor::new(archive)).await
    }

    async fn image_digest(&self, name: &str) -> Option<String> {
        let call = Call::get(format!("/distribution/{}/json", escape(name)));
        let local = resolve::distribution(&self.control, name, self.credentials.clone());
        self.run(call, local).await.ok().map(|it: Distribution| it.descriptor.digest)
    }

    async fn compare_secret(&self, secret: &DocumentSpec) -> Result<SecretState, ControlError> {
        let call = Call::post(format!("/bramble/secrets/{}/compare", escape(&secret.name)), secret);
        let local = async { documents::compare(&self.control, &secret.name, secret.clone()) };
        let is_same = self.run(call, local).await?.is_same;
        Ok(if is_same { SecretState::Same } else { SecretState::Changed })
    }
}
