//! The replicated state: all cluster objects, and lookups over them.

pub(crate) mod registry_login;

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    Address, AttachedContainer, ClientCredential, Cluster, ContainerId, CredentialId, Digest,
    Image, ImageName, ImageReference, Network, NetworkId, Node, NodeId, Origin, OsRollout,
    PasswordHash, Resources, SecretOrConfig, SecretOrConfigId, SecretOrConfigKind, Service,
    ServiceId, Slot, Stack, Task, TaskId, Timestamp, Version, Volumes,
    index::Index,
    restore::RestoreState,
    table::{Objects, Table},
};

/// Everything that the managers agree on.
///
/// Cloning is O(1). Only [`ClusterState::apply`] changes it, so that the indexes always follow the
/// objects. Equality, snapshots and backups destructure it without `..`, so that the compiler
/// reports a field that they omit.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    pub(crate) version: Version,
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) nodes: Objects<NodeId, Node>,
    pub(crate) services: Table<Service>,
    pub(crate) tasks: Objects<TaskId, Task>,
    pub(crate) images: Objects<Digest, Image>,
    pub(crate) removed_nodes: Arc<BTreeMap<NodeId, Timestamp>>,
    pub(crate) credentials: Table<ClientCredential>,
    pub(crate) admin_password: Option<PasswordHash>,
    pub(crate) networks: Table<Network>,
    pub(crate) secrets_and_configs: Table<SecretOrConfig>,
    pub(crate) attached_containers: Objects<ContainerId, AttachedContainer>,
    pub(crate) volumes: Volumes,
    pub(crate) os_rollout: Option<Arc<OsRollout>>,
    pub(crate) stacks: Objects<String, Stack>,
    pub(crate) restore: Option<Arc<RestoreState>>,
    pub(crate) offsite: Option<Arc<crate::Offsite>>,
    pub(crate) ingress_settings: Option<Arc<crate::ingress::IngressSettings>>,
    pub(crate) acme: Option<Arc<crate::acme::Acme>>,
    pub(crate) operations: Arc<Vec<Arc<crate::operation::Operation>>>,
    pub(crate) protection: Option<Arc<crate::Protection>>,
    pub(crate) disks: Arc<crate::DiskSpecs>,
    pub(crate) registry_logins: Objects<String, registry_login::RegistryLogin>,
    pub(crate) clock_steps: Arc<crate::ClockSteps>,
    pub(crate) notifications: Option<Arc<crate::notifications::Notifications>>,
    pub(crate) index: Index,
    /// The origin of the most recently created task, which the next task may share.
    pub(crate) last_origin: Option<Arc<Origin>>,
}

/// Compares only the objects, because the indexes are derived from them.
impl PartialEq for ClusterState {
    #[deny(unused_variables)]
    fn eq(&self, other: &Self) -> bool {
        let Self {
            version,
            cluster,
            nodes,
            services,
            tasks,
            images,
            removed_nodes,
            credentials,
            admin_password,
            networks,
            secrets_and_configs,
            attached_containers,
            volumes,
            os_rollout,
            stacks,
            restore,
            offsite,
            ingress_settings,
            acme,
            operations,
            protection,
            disks,
            registry_logins,
            clock_steps,
            notifications,
            index: _,
            last_origin: _,
        } = self;
        *version == other.version
            && *cluster == other.cluster
            && *nodes == other.nodes
            && *services == other.services
            && *tasks == other.tasks
            && *images == other.images
            && *removed_nodes == other.removed_nodes
            && *credentials == other.credentials
            && *admin_password == other.admin_password
            && *networks == other.networks
            && *secrets_and_configs == other.secrets_and_configs
            && *attached_containers == other.attached_containers
            && *volumes == other.volumes
            && *os_rollout == other.os_rollout
            && *stacks == other.stacks
            && *restore == other.restore
            && *offsite == other.offsite
            && *ingress_settings == other.ingress_settings
            && *acme == other.acme
            && *operations == other.operations
            && *protection == other.protection
            && *disks == other.disks
            && *notifications == other.notifications
            && *clock_steps == other.clock_steps
            && *registry_logins == other.registry_logins
    }
}

impl Eq for ClusterState {}

impl ClusterState {
    /// The periods that timeouts must not count.
    pub const fn clock_steps(&self) -> &Arc<crate::ClockSteps> {
        &self.clock_steps
    }

    /// The number of the last entry applied.
    pub const fn version(&self) -> Version {
        self.version
    }

    /// The cluster object; `None` before bootstrap.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_deref()
    }

    /// The nodes, by ID.
    pub const fn nodes(&self) -> &Objects<NodeId, Node> {
        &self.nodes
    }

    /// The services, by ID.
    pub const fn services(&self) -> &Objects<ServiceId, Service> {
        self.services.all()
    }

    /// The tasks, by ID; history included.
    pub const fn tasks(&self) -> &Objects<TaskId, Task> {
        &self.tasks
    }

    /// The images that at least one node holds, by digest.
    pub const fn images(&self) -> &Objects<Digest, Image> {
        &self.images
    }

    /// The client credentials, by ID. Expired ones remain until new ones are issued.
    pub const fn credentials(&self) -> &Objects<CredentialId, ClientCredential> {
        self.credentials.all()
    }

    /// Client credentials by name.
    pub fn credential_by_name(&self, name: &str) -> Option<&ClientCredential> {
        self.credentials.by_name(name)
    }

    /// The networks, by ID.
    pub const fn networks(&self) -> &Objects<NetworkId, Network> {
        self.networks.all()
    }

    /// Looks up a network by name or ID, as a service spec refers to it.
    pub fn network(&self, target: &str) -> Option<&Network> {
        let by_id = || self.networks.all().get(&target.parse::<NetworkId>().ok()?).map(Arc::as_ref);
        self.networks.by_name(target).or_else(by_id)
    }

    /// The ingress network, which carries published ports.
    pub fn ingress(&self) -> Option<&Network> {
        self.networks.all().values().find(|network| network.spec.is_ingress).map(Arc::as_ref)
    }

    /// The secrets and configs, by ID.
    pub const fn secrets_and_configs(&self) -> &Objects<SecretOrConfigId, SecretOrConfig> {
        self.secrets_and_configs.all()
    }

    /// A secret or a config by its name.
    pub fn secret_or_config_by_name(
        &self,
        kind: SecretOrConfigKind,
        name: &str,
    ) -> Option<&SecretOrConfig> {
        self.secrets_and_configs.by_kind_and_name(kind.kind(), name)
    }

    /// The standalone containers on overlay networks.
    pub const fn attached_containers(&self) -> &Objects<ContainerId, AttachedContainer> {
        &self.attached_containers
    }

    /// Whether an address is allocated to a service, a standalone container or a non-terminal task.
    pub fn is_taken(&self, address: &Address) -> bool {
        self.index.is_taken(address)
    }

    /// The removed nodes and their removal times. They cannot rejoin.
    pub fn removed_nodes(&self) -> &BTreeMap<NodeId, Timestamp> {
        &self.removed_nodes
    }

    /// Whether the cluster has been used, so that dissolving it would lose something.
    pub fn is_used(&self) -> bool {
        let is_manual = self.cluster().is_some_and(|cluster| cluster.spec.is_manually_initialized);
        is_manual || !self.services().is_empty() || !self.tasks.is_empty()
    }

    /// A node by ID.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id).map(Arc::as_ref)
    }

    /// A service by ID.
    pub fn service(&self, id: ServiceId) -> Option<&Service> {
        self.services.all().get(&id).map(Arc::as_ref)
    }

    /// A task by ID.
    pub fn task(&self, id: TaskId) -> Option<&Task> {
        self.tasks.get(&id).map(Arc::as_ref)
    }

    /// A service by its name.
    pub fn service_by_name(&self, name: &str) -> Option<&Service> {
        self.services.by_name(name)
    }

    /// The tasks of a service by slot, including history, even if the service was removed.
    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.index.of_service(service).filter_map(|task| self.tasks.get(&task))
    }

    /// The tasks of one slot of a service, by ID; history included.
    pub fn tasks_in(&self, service: ServiceId, slot: Slot) -> impl Iterator<Item = &Arc<Task>> {
        self.index.in_slot(service, slot).filter_map(|task| self.tasks.get(&task))
    }

    /// The tasks on a node, by ID; history included.
    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.index.on_node(node).filter_map(|task| self.tasks.get(&task))
    }

    /// The resources reserved by a node's non-terminal tasks.
    pub fn reserved_on(&self, node: NodeId) -> Resources {
        self.index.reserved_on(node)
    }

    /// Resolves a familiar or full name: by digest if it has one, otherwise to the image tagged
    /// last.
    pub fn image_by_name(&self, name: &str) -> Option<&Image> {
        let name: ImageName = name.parse().ok()?;
        if let Some(digest) = name.digest() {
            return self.images.get(&digest).map(Arc::as_ref);
        }
        // The built-in registry can be addressed through any node.
        let own = self.own_image_name(&name).map(|name| name.full());
        let name = name.full();
        let is_named = |image: &&Arc<Image>| {
            image.names.contains(&name) || own.as_ref().is_some_and(|own| image.names.contains(own))
        };
        let named = self.images.values().filter(is_named);
        named.max_by_key(|image| (image.named_at, image.digest)).map(Arc::as_ref)
    }

    /// Resolves a spec's image reference.
    pub fn image(&self, reference: &ImageReference) -> Option<&Image> {
        match reference.digest {
            Some(digest) => self.images.get(&digest).map(Arc::as_ref),
            None => self.image_by_name(&reference.name),
        }
    }

    /// Inserts or replaces a task.
    pub(crate) fn put_task(&mut self, task: Task) {
        let task = Arc::new(task);
        let before = self.tasks.insert(task.id, Arc::clone(&task));
        self.index.update_task(before.as_deref(), Some(&task));
    }

    /// Removes a task.
    pub(crate) fn take_task(&mut self, id: TaskId) -> Option<Arc<Task>> {
        let task = self.tasks.remove(&id)?;
        self.index.update_task(Some(&task), None);
        Some(task)
    }

    /// Inserts or replaces a standalone container.
    pub(crate) fn insert_attached_container(&mut self, attached: AttachedContainer) {
        self.take_attached_container(attached.id);
        self.index.replace_addresses(&[], &attached.addresses);
        self.attached_containers.insert(attached.id, Arc::new(attached));
    }

    /// Removes a standalone container.
    pub(crate) fn take_attached_container(
        &mut self,
        id: ContainerId,
    ) -> Option<Arc<AttachedContainer>> {
        let attached = self.attached_containers.remove(&id)?;
        self.index.replace_addresses(&attached.addresses, &[]);
        Some(attached)
    }
}
