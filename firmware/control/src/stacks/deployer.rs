//! The operations of a deployment: direct calls on the leader, and requests to it elsewhere.

use std::sync::Arc;

use bramble_api_types::{
    escape,
    image::Distribution,
    network::Network,
    secret_or_config::{SecretOrConfig, SecretOrConfigSpec},
    service::Service,
    stack::{Accepted, Base, DeployRequest, Layout, LayoutRequest, ObjectKind},
};
use bramble_cluster::{SecretOrConfigKind, Version};
use bramble_compose::{
    deploy::{Cluster, SecretState},
    stack::Step,
};
use bramble_images::Credentials;
use hyper::{Method, StatusCode};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::{layout, transaction};
use crate::{
    Control, ControlError,
    filters::Filters,
    images::resolve,
    leader, lookup, networks,
    peer::{self, Call},
    secrets_and_configs,
    services::{self, RegistryAuth},
    volumes,
};

/// The cluster as one deployment sees it. Each operation finds the leader again.
pub(super) struct Deployer {
    control: Arc<Control>,
    credentials: Option<Credentials>,
    base: Option<Base>,
}

impl Deployer {
    pub(super) fn new(control: &Arc<Control>, credentials: Option<Credentials>) -> Self {
        Self { control: Arc::clone(control), credentials, base: None }
    }

    /// Has the leader refuse the deployment unless the stack is in the state `base`.
    pub(super) fn expecting(self, base: Option<Base>) -> Self {
        Self { base, ..self }
    }

    /// Runs `local` on the leader, or sends it `call` with the registry credentials.
    async fn run<T: DeserializeOwned>(
        &self,
        call: Call,
        local: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        let call = call.with_credentials(self.credentials.as_ref());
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

    async fn remove(&self, path: String, kind: ObjectKind, id: &str) -> Result<(), ControlError> {
        let (control, call) = (&*self.control, Call::new(Method::DELETE, path));
        let object = |kind| secrets_and_configs::remove(control, kind, id);
        match kind {
            ObjectKind::Service => self.change(call, services::remove(control, id)).await,
            ObjectKind::Secret => self.change(call, object(SecretOrConfigKind::Secret)).await,
            ObjectKind::Config => self.change(call, object(SecretOrConfigKind::Config)).await,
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

    async fn secrets_and_configs(
        &self,
        kind: SecretOrConfigKind,
        label: &str,
    ) -> Result<Vec<SecretOrConfig>, ControlError> {
        let filters = Filters::with_label(label.to_owned());
        let call = Call::get(format!("/{}s?{}", ObjectKind::from(kind), filters.to_query()));
        self.run(call, async { Ok(secrets_and_configs::list(&self.control, kind, &filters)) }).await
    }

    async fn apply(&self, step: &Step) -> Result<(), ControlError> {
        let (control, path) = (&*self.control, step.path());
        match step {
            Step::CreateVolume { node, volume } => {
                let node = peer::find_node(control, node)?;
                if node == control.cluster.node {
                    return volumes::create(control, volume.clone().into()).await.map(drop);
                }
                peer::call::<IgnoredAny>(control, node, &Call::post(path, volume)).await.map(drop)
            }
            Step::CreateNetwork(network) => {
                networks::create(control, network.clone().into()).await.map(drop)
            }
            Step::CreateSecretOrConfig(kind, spec) => {
                let local = secrets_and_configs::create(control, *kind, spec.clone());
                self.change(Call::post(path, spec), local).await
            }
            Step::UpdateSecretOrConfig { kind, id, version, spec } => {
                let local = secrets_and_configs::update(
                    control,
                    *kind,
                    id,
                    Version(*version),
                    spec.clone(),
                );
                self.change(Call::post(path, spec), local).await
            }
            Step::CreateService(spec) => {
                let local =
                    services::create(control, spec.clone().into(), self.credentials.clone());
                self.change(Call::post(path, spec), local).await
            }
            Step::UpdateService { id, spec } => {
                let current = self.run(Call::get(path.clone()), async {
                    let state = control.cluster.state();
                    Ok(Service::from_cluster(&state, lookup::service(&state, id)?))
                });
                let version = Version(current.await?.version.index);
                let auth =
                    self.credentials.clone().map_or(RegistryAuth::Current, RegistryAuth::New);
                let call = Call::post(format!("{path}/update?version={}", version.0), spec);
                let local = services::update(control, id, version, spec.clone().into(), auth);
                self.change(call, local).await
            }
            Step::Remove { kind, id, .. } => self.remove(path, *kind, id).await,
        }
    }

    async fn submit(
        &self,
        stack: &str,
        request: &DeployRequest,
        is_check: bool,
    ) -> Result<Option<Accepted>, ControlError> {
        let request = &DeployRequest { base: self.base, ..request.clone() };
        match transaction::submit(
            &self.control,
            stack,
            request,
            (is_check, self.credentials.clone()),
        )
        .await
        {
            Err(error) if error.status() == StatusCode::NOT_FOUND => Ok(None),
            accepted => accepted.map(Some),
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

    async fn image_digest(&self, name: &str) -> Option<String> {
        let call = Call::get(format!("/distribution/{}/json", escape(name)));
        let local = resolve::distribution(&self.control, name, self.credentials.clone());
        self.run(call, local).await.ok().map(|it: Distribution| it.descriptor.digest)
    }

    async fn compare_secret(
        &self,
        secret: &SecretOrConfigSpec,
    ) -> Result<SecretState, ControlError> {
        let call = Call::post(format!("/bramble/secrets/{}/compare", escape(&secret.name)), secret);
        let local =
            async { secrets_and_configs::compare(&self.control, &secret.name, secret.clone()) };
        let is_same = self.run(call, local).await?.is_same;
        Ok(if is_same { SecretState::Same } else { SecretState::Changed })
    }
}
