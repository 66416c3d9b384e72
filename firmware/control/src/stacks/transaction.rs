//! Turns a stack into one log entry. A check runs the same code and stops before proposing it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bramble_api_types::{
    container::write_image,
    escape_component,
    stack::{Accepted, Base, DeployRequest, StackSpec},
};
use bramble_cluster::{
    ClusterState, Command, Content, Feature, Kind, Labels, NetworkId, OperationId, Rejection,
    STACK_LABEL, SecretOrConfigId, SecretOrConfigKind, ServiceId, ServiceSpec, StackDeployment,
    limits, operation::OperationCommand,
};
use bramble_compose::deploy::is_same_tag;
use bramble_images::Credentials;
use bramble_planner::{health::is_failed_job, revision::closing_command};
use futures_util::{FutureExt, future::join_all};
use hyper::StatusCode;

use super::{
    data_plan, image_volumes,
    location::{about, rejected},
    project, review,
    updates::{databases, release},
    watched,
};
use crate::{
    Control, ControlError,
    images::resolve,
    leader, lookup, networks,
    peer::Call,
    random::random,
    services::{data, edit, request},
};

/// How long a deployment waits for its pruned networks to be removed. The leader finishes that anyway.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(12);

/// Validates a deployment and, unless `is_check`, applies it. Runs from any node.
pub async fn submit(
    control: &Arc<Control>,
    name: &str,
    request: &DeployRequest,
    (is_check, credentials): (bool, Option<Credentials>),
) -> Result<Accepted, ControlError> {
    let path = format!(
        "/bramble/stacks/{}/{}",
        escape_component(name),
        if is_check { "check" } else { "apply" }
    );
    let call = Call { is_read: is_check, ..Call::post(path, request) };
    leader::run_unlocked(control, call.with_credentials(credentials.as_ref()), async {
        let transaction = Transaction::plan(control, name, request.clone(), credentials).await?;
        if is_check {
            let databases = transaction.database_warnings(&request.unbuilt).boxed().await;
            let unmounted =
                data_plan::unmounted(control, &transaction.state, &transaction.deployment)
                    .boxed()
                    .await;
            let restorable =
                data_plan::restorable(control, &transaction.state, &transaction.deployment)
                    .boxed()
                    .await;
            let divergences =
                release::divergences(control, &transaction.state, &transaction.deployment)
                    .boxed()
                    .await;
            let mut accepted = transaction.with_data_warnings(false).await.accepted;
            accepted.warnings.extend(databases);
            accepted.warnings.extend(divergences.iter().map(|text| {
                format!("{text}: keep the running images with `--resolve-image changed`")
            }));
            accepted.warnings.extend(unmounted);
            accepted.warnings.extend(restorable);
            Ok(accepted)
        } else {
            transaction.with_image_volumes().boxed().await.commit().await
        }
    })
    .await
}

/// A deployment on the leader.
pub(crate) struct Transaction<'a> {
    control: &'a Control,
    state: Arc<ClusterState>,
    pub(super) deployment: StackDeployment,
    pub(super) accepted: Accepted,
    pub(super) is_unchanged: bool,
    /// Whether it is rolled back if it fails to converge.
    rollback: bool,
    /// The ID that the client chose for the operation that watches it.
    operation: Option<OperationId>,
    /// In a restore, the volumes that arrive with the deployment.
    restored: Option<BTreeSet<String>>,
}

/// One service of a deployment.
struct ResolvedService {
    id: ServiceId,
    spec: ServiceSpec,
    warnings: Vec<String>,
    /// The warning that its image could not be looked up.
    lookup_failure: Option<String>,
}

impl<'a> Transaction<'a> {
    /// Resolves and validates everything.
    pub(super) async fn plan(
        control: &'a Control,
        name: &str,
        request: DeployRequest,
        credentials: Option<Credentials>,
    ) -> Result<Self, ControlError> {
        let state = control.cluster.state();
        if let Some(base) = request.base {
            let revision = state.stacks().get(name).and_then(|stack| stack.revisions.last());
            let exists = state.services_of(name).next().is_some();
            require_base(name, base, exists.then(|| revision.map_or(0, |it| it.number)))?;
        }
        Self::new(control, state, name).complete(request, credentials).await
    }

    /// Plans a deployment that takes effect together with the restore of `volumes`, and returns it
    /// with its warnings. The objects in `external` are created if they are missing.
    pub(crate) async fn plan_restore(
        control: &'a Control,
        name: &str,
        spec: StackSpec,
        external: &StackSpec,
        volumes: BTreeSet<String>,
    ) -> Result<(StackDeployment, Vec<String>), ControlError> {
        let (state, mut missing) = (control.cluster.state(), external.clone());
        missing.networks.retain(|network| state.network(&network.name).is_none());
        missing.secrets.retain(|secret| {
            state.secret_or_config_by_name(SecretOrConfigKind::Secret, &secret.name).is_none()
        });
        missing.configs.retain(|config| {
            state.secret_or_config_by_name(SecretOrConfigKind::Config, &config.name).is_none()
        });
        let mut this = Self { restored: Some(volumes), ..Self::new(control, state, name) };
        this.add_networks(&missing)?;
        this.add_secrets_and_configs(&missing)?;
        let request = DeployRequest { spec, prune: true, ..DeployRequest::default() };
        let Self { deployment, accepted, .. } = this.complete(request, None).await?;
        Ok((deployment, accepted.warnings))
    }

    /// Wraps a deployment that only changes existing services.
    pub(super) fn of_services(
        control: &'a Control,
        state: Arc<ClusterState>,
        deployment: StackDeployment,
        warnings: Vec<String>,
    ) -> Self {
        let mut this = Self::new(control, state, &deployment.name);
        this.accepted.warnings = warnings;
        Self { is_unchanged: deployment.services.is_empty(), deployment, ..this }
    }

    /// Has the operation `id` roll it back if it fails to converge.
    pub(super) fn watched_as(self, id: OperationId) -> Self {
        Self { rollback: true, operation: Some(id), ..self }
    }

    /// Starts the proxy if a service has a route.
    pub(super) async fn enable_ingress(&self) -> Result<(), ControlError> {
        if self.deployment.services.iter().any(|(_, spec)| spec.has_route_labels()) {
            crate::ingress::enable(self.control).await?;
        }
        Ok(())
    }

    fn new(control: &'a Control, state: Arc<ClusterState>, name: &str) -> Self {
        let outdated_node =
            state.node_without(Feature::Stacks).map(|it| it.description.hostname.clone());
        let deployment = StackDeployment {
            name: name.to_owned(),
            planned_at: state.version(),
            ..StackDeployment::default()
        };
        let accepted = Accepted { outdated_node, ..Accepted::default() };
        Self {
            control,
            state,
            deployment,
            accepted,
            is_unchanged: false,
            rollback: false,
            operation: None,
            restored: None,
        }
    }

    async fn complete(
        mut self,
        DeployRequest { mut spec, prune, unbuilt, rollback, .. }: DeployRequest,
        credentials: Option<Credentials>,
    ) -> Result<Self, ControlError> {
        self.rollback = rollback;
        self.add_networks(&spec)?;
        self.add_secrets_and_configs(&spec)?;
        self.add_services(&mut spec, &unbuilt, credentials).await?;
        if prune {
            self.add_removals(&spec);
        }
        let unchecked =
            project::require_ended(self.control, &self.state, &self.deployment).boxed().await?;
        self.accepted.warnings.extend(unchecked);
        let content = serde_json::to_vec(&spec).map_err(|error| ControlError::internal(&error))?;
        if content.len() <= limits::STACK_REVISION_BYTES {
            self.deployment.content = content.into();
        } else {
            self.accepted.warnings.push(format!(
                "the stack exceeds {} MiB, so this revision cannot be exported or restored",
                limits::STACK_REVISION_BYTES >> 20
            ));
        }
        let name = &self.deployment.name;
        let (before, after) = (&self.state, self.outcome()?);
        let warnings = review::review(before, &after, &self.deployment)?;
        self.accepted.warnings.extend(warnings);
        let record = |state: &ClusterState| {
            let stack = state.stacks().get(name)?;
            Some((stack.revisions.last()?.number, stack.retired_networks.clone()))
        };
        self.is_unchanged = record(before) == record(&after)
            && before.services() == after.services()
            && before.secrets_and_configs() == after.secrets_and_configs()
            && before.networks() == after.networks();
        Ok(self)
    }

    /// Adds a warning for each mount that loses its data.
    pub(super) async fn with_data_warnings(mut self, is_rollback: bool) -> Self {
        let warnings =
            data_plan::warnings(self.control, &self.state, &self.deployment, is_rollback).await;
        self.accepted.warnings.extend(warnings);
        self
    }

    /// Keeps new images from starting before their `VOLUME` paths have mounts.
    pub(super) async fn with_image_volumes(mut self) -> Self {
        image_volumes::mark_unknown(self.control, &self.state, &mut self.deployment).await;
        self
    }

    /// Describes the databases that may not find or open their files, unless their images are `unbuilt`.
    async fn database_warnings(&self, unbuilt: &[String]) -> Vec<String> {
        databases::warnings(self.control, &self.state, &self.deployment, unbuilt).await
    }

    /// Fails if the deployment would create a volume that it expects to find.
    pub(super) async fn require_volumes(mut self) -> Result<Self, ControlError> {
        let outages =
            data_plan::require_volumes(self.control, &self.state, &self.deployment).await?;
        self.accepted.warnings.extend(outages);
        Ok(self.with_data_warnings(true).await)
    }

    /// Proposes the deployment. Once it is in the log, it needs neither the client nor this leader.
    pub(super) async fn commit(self) -> Result<Accepted, ControlError> {
        self.state.require(Feature::Stacks)?;
        self.rerun_failed_jobs().await?;
        self.enable_ingress().await?;
        let id = self.operation.unwrap_or(OperationId::from_random(random_id()?));
        let Self { control, state, deployment, mut accepted, is_unchanged, rollback, .. } = self;
        let (name, retired) = (deployment.name.clone(), deployment.retired_networks.clone());
        let is_watched =
            (rollback || deployment.restores.is_some()) && state.supports(Feature::Rollbacks);
        if is_watched || !is_unchanged {
            let closing = closing_command(&state, &name, (control.cluster.now)());
            let command = if is_watched {
                let operation = watched::operation(&state, id, deployment, closing.is_some())?;
                accepted.operation = Some(operation.batch.to_string());
                Command::Operation(OperationCommand::Start(vec![operation]))
            } else {
                Command::DeployStack(Box::new(deployment))
            };
            if let Some(closing) = closing {
                // Whatever rejects this also rejects the deployment.
                let _ = control.cluster.change(closing).await;
            }
            control.cluster.change(command).await.map_err(|error| match error.status() {
                StatusCode::NOT_FOUND => ControlError::Conflict(error.to_string()),
                _ => error,
            })?;
        }
        let removals = retired
            .iter()
            .map(|id| async move { networks::cluster::remove(control, &id.to_string()).await });
        let _ = tokio::time::timeout(NETWORK_TIMEOUT, join_all(removals)).await;
        let state = control.cluster.state();
        let revision = state.stacks().get(&name).and_then(|stack| stack.revisions.last());
        Ok(Accepted { revision: revision.map_or(0, |it| it.number), ..accepted })
    }

    /// The cause of a job's failure may have been corrected outside the stack's files. This precedes
    /// the deployment, which would otherwise be judged by the earlier run.
    async fn rerun_failed_jobs(&self) -> Result<(), ControlError> {
        for (id, spec) in &self.deployment.services {
            if let Some(job) = self.state.service(*id)
                && job.spec == *spec
                && is_failed_job(&self.state, job)
            {
                edit::restart(self.control, job).await?;
            }
        }
        Ok(())
    }

    /// The state after the changes that are planned so far.
    fn outcome(&self) -> Result<ClusterState, ControlError> {
        self.state.after_deployment(&self.deployment).map_err(|refusal| {
            let (kind, name, rejection) = *refusal;
            rejected(kind, &name, rejection)
        })
    }

    fn owns(&self, labels: &Labels) -> bool {
        labels.get(STACK_LABEL) == Some(&self.deployment.name)
    }

    fn add_networks(&mut self, stack: &StackSpec) -> Result<(), ControlError> {
        for network in &stack.networks {
            let (name, warnings) = (&network.name, &mut Vec::new());
            match self.state.network(name) {
                Some(existing) if self.owns(&existing.spec.labels) => {}
                // As in Compose, projects share a network by giving it the same name.
                Some(_) => warnings.push(
                    "it belongs to another stack or to none, and is used as it is".to_owned(),
                ),
                None => {
                    let refuse = |error| about(Kind::Network, name, &error);
                    let request =
                        networks::request::translate(network.clone().into()).map_err(refuse)?;
                    networks::request::check_nodes(&self.state, &request.spec).map_err(refuse)?;
                    warnings.extend(request.warnings);
                    self.deployment
                        .networks
                        .push((NetworkId::from_random(random_id()?), request.spec));
                }
            }
            self.accepted
                .warnings
                .extend(warnings.iter().map(|it| format!("network {name}: {it}")));
        }
        Ok(())
    }

    fn add_secrets_and_configs(&mut self, stack: &StackSpec) -> Result<(), ControlError> {
        for (kind, specs) in [
            (SecretOrConfigKind::Secret, &stack.secrets),
            (SecretOrConfigKind::Config, &stack.configs),
        ] {
            for spec in specs {
                let existing = self
                    .state
                    .secret_or_config_by_name(kind, &spec.name)
                    .filter(|it| self.owns(&it.spec.labels));
                let converted = spec.clone().into_cluster(kind, existing.map(|it| &it.spec));
                let spec =
                    converted.map_err(|error| about(kind.kind(), &spec.name, &error.into()))?;
                match existing {
                    Some(existing) if existing.spec == spec => {}
                    Some(existing) => self.deployment.secrets_and_configs.push((existing.id, spec)),
                    None => self
                        .deployment
                        .secrets_and_configs
                        .push((SecretOrConfigId::from_random(random_id()?), spec)),
                }
            }
        }
        Ok(())
    }

    /// Also pins the images in `stack`, so that a rollback restores the same ones.
    async fn add_services(
        &mut self,
        stack: &mut StackSpec,
        unbuilt: &[String],
        credentials: Option<Credentials>,
    ) -> Result<(), ControlError> {
        if stack.services.len() > limits::SERVICES {
            return Err(Rejection::OverLimit {
                what: "services".to_owned(),
                limit: limits::SERVICES as u64,
            }
            .into());
        }
        // This state has the new networks, secrets and configs.
        let state = self.outcome()?;
        let login: Option<Content> = credentials.map(|it| it.write().into());
        let resolved =
            stack.services.iter().map(|it| self.resolve(&state, it, unbuilt, login.clone()));
        let mut failures = BTreeMap::new();
        for (resolved, stored) in join_all(resolved).await.into_iter().zip(&mut stack.services) {
            let ResolvedService { id, spec, mut warnings, lookup_failure } =
                resolved.map_err(|error| about(Kind::Service, &stored.name, &error))?;
            warnings.extend(lookup_failure.clone());
            failures.extend(lookup_failure.map(|reason| (id, reason)));
            self.accepted.warnings.extend(warnings.iter().map(|it| format!("{}: {it}", spec.name)));
            stored.task_template.container_spec.image = write_image(&spec.task.container.image);
            self.deployment.services.push((id, spec));
        }
        stack.services.sort_by(|one, other| one.name.cmp(&other.name));
        release::require_whole(&self.state, &self.deployment, &failures)
    }

    async fn resolve(
        &self,
        state: &ClusterState,
        submitted: &bramble_api_types::service::ServiceSpec,
        unbuilt: &[String],
        login: Option<Content>,
    ) -> Result<ResolvedService, ControlError> {
        let existing =
            state.service_by_name(&submitted.name).filter(|it| self.owns(&it.spec.labels));
        let previous = existing.map(|service| &service.spec);
        let (mut spec, warnings) = request::translate(state, submitted.clone().into(), previous)?;
        spec.labels.insert(STACK_LABEL.to_owned(), self.deployment.name.clone());
        spec.registry_login = login.unwrap_or_else(|| request::stored_login(&spec, previous));
        Arc::make_mut(&mut spec.task).force_update = previous.map_or(0, |it| it.task.force_update);
        if let Some(network) =
            spec.task.networks.iter().find(|it| lookup::network(state, &it.target).is_err())
        {
            return Err(ControlError::BadRequest(format!(
                "network {0} not found in the cluster: create it with `docker network create -d \
                 overlay --attachable {0}`; without `-d overlay`, a network is local to one node",
                network.target
            )));
        }
        let mut lookup_failure = None;
        if !unbuilt.iter().any(|name| is_same_tag(name, &spec.task.container.image.name)) {
            lookup_failure = resolve::pin(self.control, &mut spec, previous).await?;
        }
        match &self.restored {
            Some(volumes) => data::check_restored(self.control, &spec, previous, volumes).await?,
            None => data::protect(self.control, &mut spec, previous).await?,
        }
        let id =
            existing.map_or_else(|| random_id().map(ServiceId::from_random), |it| Ok(it.id))?;
        Ok(ResolvedService {
            id,
            spec: *request::pin(state, spec, previous)?,
            warnings,
            lookup_failure,
        })
    }

    fn add_removals(&mut self, stack: &StackSpec) {
        let state = Arc::clone(&self.state);
        let kept: BTreeSet<_> = self.deployment.services.iter().map(|(id, _)| *id).collect();
        let services = state.services_of(&self.deployment.name).map(|service| service.id);
        self.deployment.removed_services = services.filter(|id| !kept.contains(id)).collect();
        let objects = state.secrets_and_configs().values().filter(|it| {
            let kept = if it.spec.kind == SecretOrConfigKind::Secret {
                &stack.secrets
            } else {
                &stack.configs
            };
            self.owns(&it.spec.labels) && kept.iter().all(|kept| kept.name != it.spec.name)
        });
        self.deployment.removed_secrets_and_configs = objects.map(|object| object.id).collect();
        let networks = state.networks().values().filter(|it| {
            self.owns(&it.spec.labels)
                && stack.networks.iter().all(|kept| kept.name != it.spec.name)
        });
        self.deployment.retired_networks = networks.map(|network| network.id).collect();
    }
}

/// Fails unless a stack is in the state `base`. `current` is its revision, if it exists.
pub(super) fn require_base(
    name: &str,
    base: Base,
    current: Option<u64>,
) -> Result<(), ControlError> {
    let message = match (base, current) {
        (Base::New, None) => return Ok(()),
        (Base::Revision(expected), Some(current)) if expected == current => return Ok(()),
        (Base::New, Some(_)) => format!("stack {name} already exists"),
        (Base::Revision(_), None) => format!("stack {name} was removed in the meantime"),
        (Base::Revision(_), Some(current)) => {
            format!("stack {name} was deployed in the meantime and is now at revision {current}")
        }
    };
    Err(ControlError::Refused { status: StatusCode::PRECONDITION_FAILED, message })
}

fn random_id() -> Result<u128, ControlError> {
    Ok(u128::from_le_bytes(random()?))
}
