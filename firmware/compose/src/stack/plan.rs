//! The steps that lead from the objects in a cluster to those of a stack.

use std::fmt;

use bramble_api_types::{
    network::{Network, NewNetwork},
    secret_or_config::{SecretOrConfig, SecretOrConfigSpec},
    service::{Service, ServiceSpec},
    stack::ObjectKind,
    volume::NewVolume,
};
use bramble_cluster::SecretOrConfigKind;

use super::Stack;

/// The objects in the cluster that have a stack's label.
#[derive(Debug, Clone, Default)]
pub struct Existing {
    /// Networks.
    pub networks: Vec<Network>,
    /// Secrets, without their data.
    pub secrets: Vec<SecretOrConfig>,
    /// Configs.
    pub configs: Vec<SecretOrConfig>,
    /// Services.
    pub services: Vec<Service>,
}

impl Existing {
    /// Finds a service by name.
    #[must_use]
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.spec.name == name)
    }

    pub(super) fn network(&self, name: &str) -> Option<&Network> {
        self.networks.iter().find(|network| network.name == name)
    }

    pub(crate) fn secret_or_config(
        &self,
        kind: SecretOrConfigKind,
        name: &str,
    ) -> Option<&SecretOrConfig> {
        let objects =
            if kind == SecretOrConfigKind::Secret { &self.secrets } else { &self.configs };
        objects.iter().find(|object| object.spec.name == name)
    }

    /// The objects that `stack` no longer has: services first, then the objects that they may use.
    pub(super) fn obsolete(&self, stack: &Stack) -> Vec<(ObjectKind, &str, &str)> {
        use ObjectKind::{Config, Network, Secret, Service};
        let services = self.services.iter().map(|it| (Service, &*it.id, &*it.spec.name));
        let secrets = self.secrets.iter().map(|it| (Secret, &*it.id, &*it.spec.name));
        let configs = self.configs.iter().map(|it| (Config, &*it.id, &*it.spec.name));
        let networks = self.networks.iter().map(|it| (Network, &*it.id, &*it.name));
        let services = services.filter(|it| stack.services.iter().all(|own| own.name != it.2));
        let secrets = secrets.filter(|it| stack.secrets.iter().all(|own| own.name != it.2));
        let configs = configs.filter(|it| stack.configs.iter().all(|own| own.name != it.2));
        let networks = networks.filter(|it| stack.networks.iter().all(|own| own.name != it.2));
        services.chain(secrets).chain(configs).chain(networks).collect()
    }
}

/// One change to the cluster. It is displayed as `docker stack deploy` prints it.
#[derive(Debug, Clone, PartialEq)]
#[expect(missing_docs, reason = "the fields are the arguments of the operation")]
pub enum Step {
    /// Creates a volume on the node with the given ID.
    CreateVolume { node: String, volume: NewVolume },
    /// Creates a network.
    CreateNetwork(NewNetwork),
    /// Creates a secret or config.
    CreateSecretOrConfig(SecretOrConfigKind, SecretOrConfigSpec),
    /// Updates a secret or config.
    UpdateSecretOrConfig {
        kind: SecretOrConfigKind,
        id: String,
        version: u64,
        spec: SecretOrConfigSpec,
    },
    /// Creates a service.
    CreateService(ServiceSpec),
    /// Updates a service at its current version, which an earlier step may have advanced by
    /// changing one of its secrets or configs.
    UpdateService { id: String, spec: ServiceSpec },
    /// Removes a service, network, secret or config.
    Remove { kind: ObjectKind, id: String, name: String },
}

impl Step {
    /// The kind and name of the object that the step changes.
    #[must_use]
    pub fn object(&self) -> (ObjectKind, &str) {
        match self {
            Self::CreateVolume { volume, .. } => (ObjectKind::Volume, &volume.name),
            Self::CreateNetwork(network) => (ObjectKind::Network, &network.name),
            Self::CreateSecretOrConfig(kind, spec)
            | Self::UpdateSecretOrConfig { kind, spec, .. } => ((*kind).into(), &spec.name),
            Self::CreateService(spec) | Self::UpdateService { spec, .. } => {
                (ObjectKind::Service, &spec.name)
            }
            Self::Remove { kind, name, .. } => (*kind, name),
        }
    }

    /// The API path of the step's request. For [`Self::UpdateService`], that of the service, whose
    /// version must be read first.
    #[must_use]
    pub fn path(&self) -> String {
        let kind = self.object().0;
        match self {
            Self::CreateVolume { node, .. } => format!("/bramble/volumes?node={node}"),
            Self::UpdateSecretOrConfig { id, version, .. } => {
                format!("/{kind}s/{id}/update?version={version}")
            }
            Self::UpdateService { id, .. } | Self::Remove { id, .. } => format!("/{kind}s/{id}"),
            _ => format!("/{kind}s/create"),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = self.object();
        match self {
            Self::UpdateService { id, .. } => {
                write!(formatter, "Updating {kind} {name} (id: {id})")
            }
            Self::UpdateSecretOrConfig { .. } => write!(formatter, "Updating {kind} {name}"),
            Self::Remove { .. } => write!(formatter, "Removing {kind} {name}"),
            _ => write!(formatter, "Creating {kind} {name}"),
        }
    }
}

/// Plans a deployment. With `prunes`, it removes the objects that the stack no longer has.
pub fn plan(stack: &Stack, existing: &Existing, prunes: bool) -> Vec<Step> {
    let obsolete = existing.obsolete(stack).into_iter().filter(|_| prunes);
    let removals = obsolete.map(|(kind, id, name)| Step::Remove {
        kind,
        id: id.to_owned(),
        name: name.to_owned(),
    });
    let adoptions = stack.adoptions.iter().cloned();
    let mut steps: Vec<_> =
        adoptions.map(|(node, volume)| Step::CreateVolume { node, volume }).collect();

    let networks = stack.networks.iter().filter(|it| existing.network(&it.name).is_none());
    steps.extend(networks.cloned().map(Step::CreateNetwork));
    for (kind, specs) in
        [(SecretOrConfigKind::Secret, &stack.secrets), (SecretOrConfigKind::Config, &stack.configs)]
    {
        steps.extend(specs.iter().cloned().map(|spec| {
            match existing.secret_or_config(kind, &spec.name) {
                Some(SecretOrConfig { id, version, .. }) => Step::UpdateSecretOrConfig {
                    kind,
                    id: id.clone(),
                    version: version.index,
                    spec,
                },
                None => Step::CreateSecretOrConfig(kind, spec),
            }
        }));
    }
    for mut spec in stack.services.iter().cloned() {
        steps.push(match existing.service(&spec.name) {
            Some(current) => {
                // A different counter would restart the tasks of an unchanged service.
                spec.task_template.force_update = current.spec.task_template.force_update;
                Step::UpdateService { id: current.id.clone(), spec }
            }
            None => Step::CreateService(spec),
        });
    }
    steps.extend(removals);
    steps
}

/// Plans the removal of a whole stack.
pub fn removal(existing: &Existing) -> Vec<Step> {
    plan(&Stack::default(), existing, true)
}
