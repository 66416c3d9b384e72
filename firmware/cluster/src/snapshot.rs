//! The serialized state, which a manager writes to disk and sends to new members.
//!
//! Task specs are deduplicated in a table, because most tasks of a service have the same one.

pub(crate) mod stored_task;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use serde::{Deserialize, Serialize};

use self::stored_task::{Origins, StoredTask};
use crate::{
    AttachedContainer, ClientCredential, Cluster, ClusterState, Command, Image, Network, Node,
    NodeId, OsRollout, PasswordHash, SecretOrConfig, Service, ServiceId, Stack, Task, TaskId,
    TaskSpec, Timestamp, Version, Volumes,
    format::{self, FormatError, SchemaCapabilities, SchemaUsage},
    index::Index,
    restore::RestoreState,
    state::registry_login::RegistryLogin,
    table::{Objects, Table},
};

/// A snapshot could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The snapshot is corrupt or from newer firmware.
    #[error("failed to read the snapshot")]
    Format(#[from] FormatError),
    /// A task refers to a spec that is missing from the table.
    #[error("the snapshot lacks the specification of task {id}")]
    MissingSpec {
        /// The task's ID.
        id: TaskId,
    },
}

/// The serialized form of the state.
#[derive(Serialize, Deserialize)]
struct Snapshot {
    version: Version,
    cluster: Option<Arc<Cluster>>,
    nodes: Vec<Arc<Node>>,
    services: Table<Service>,
    specs: Vec<Arc<TaskSpec>>,
    /// Each task has an empty spec and an index into the spec table.
    tasks: Vec<(StoredTask, usize)>,
    images: Vec<Arc<Image>>,
    removed_nodes: Vec<(NodeId, Timestamp)>,
    #[serde(rename = "accesses")]
    credentials: Table<ClientCredential>,
    #[serde(rename = "owner_password")]
    admin_password: Option<PasswordHash>,
    networks: Table<Network>,
    #[serde(rename = "documents")]
    secrets_and_configs: Table<SecretOrConfig>,
    #[serde(rename = "guests")]
    attached_containers: Vec<Arc<AttachedContainer>>,
    volumes: Volumes,
    os_rollout: Option<Arc<OsRollout>>,
    stacks: Vec<Arc<Stack>>,
    restore: Option<Arc<RestoreState>>,
    offsite: Option<Arc<crate::Offsite>>,
    ingress_settings: Option<Arc<crate::ingress::IngressSettings>>,
    acme: Option<Arc<crate::acme::Acme>>,
    operations: Arc<Vec<Arc<crate::operation::Operation>>>,
    protection: Option<Arc<crate::Protection>>,
    disks: Arc<crate::DiskSpecs>,
    registry_logins: Vec<Arc<RegistryLogin>>,
    clock_steps: Arc<crate::ClockSteps>,
    notifications: Option<Arc<crate::notifications::Notifications>>,
}

impl SchemaCapabilities {
    /// This firmware's capabilities: all fields and variants of commands and state.
    pub fn own() -> &'static Self {
        // One survey of both would build a whole snapshot for each variant of each command.
        static OWN: LazyLock<SchemaCapabilities> =
            LazyLock::new(|| format::survey::<Command>().union(format::survey::<Snapshot>()));
        &OWN
    }
}

/// Encodes the state as a snapshot.
pub fn encode(state: &ClusterState) -> Vec<u8> {
    format::encode(&snapshot(state))
}

/// The fields and variants that a node must support to install a snapshot of this state.
pub fn used(state: &ClusterState) -> SchemaUsage {
    format::used(&snapshot(state))
}

#[deny(unused_variables)]
fn snapshot(state: &ClusterState) -> Snapshot {
    let ClusterState {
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
    } = state;
    let mut table = SpecTable::default();
    let empty = Arc::<TaskSpec>::default();
    let tasks =
        tasks.values().map(|task| (StoredTask::of(task, Arc::clone(&empty)), table.index_of(task)));
    Snapshot {
        version: *version,
        cluster: cluster.clone(),
        nodes: nodes.values().cloned().collect(),
        services: services.clone(),
        tasks: tasks.collect(),
        specs: table.specs,
        images: images.values().cloned().collect(),
        removed_nodes: removed_nodes.iter().map(|(id, at)| (*id, *at)).collect(),
        credentials: credentials.clone(),
        admin_password: admin_password.clone(),
        networks: networks.clone(),
        secrets_and_configs: secrets_and_configs.clone(),
        attached_containers: attached_containers.values().cloned().collect(),
        volumes: volumes.clone(),
        os_rollout: os_rollout.clone(),
        offsite: offsite.clone(),
        stacks: stacks.values().cloned().collect(),
        restore: restore.clone(),
        ingress_settings: ingress_settings.clone(),
        acme: acme.clone(),
        operations: Arc::clone(operations),
        protection: protection.clone(),
        disks: Arc::clone(disks),
        clock_steps: Arc::clone(clock_steps),
        notifications: notifications.clone(),
        registry_logins: registry_logins.values().cloned().collect(),
    }
}

/// Decodes a snapshot.
///
/// # Errors
/// If it is corrupt or has an unknown field or variant.
#[deny(unused_variables)]
pub fn decode(bytes: &[u8]) -> Result<ClusterState, DecodeError> {
    let Snapshot {
        version,
        cluster,
        nodes,
        services,
        mut specs,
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
    } = format::decode_strict(bytes)?;
    let mut state = ClusterState {
        version,
        cluster,
        nodes: nodes.into_iter().map(|node| (node.id, node)).collect(),
        images: images.into_iter().map(|image| (image.digest, image)).collect(),
        removed_nodes: Arc::new(removed_nodes.into_iter().collect()),
        credentials,
        admin_password,
        networks,
        secrets_and_configs,
        volumes,
        os_rollout,
        offsite,
        restore,
        ingress_settings,
        acme,
        operations,
        protection,
        disks,
        clock_steps,
        notifications,
        registry_logins: registry_logins.into_iter().map(|it| (it.registry.clone(), it)).collect(),
        stacks: stacks.into_iter().map(|stack| (stack.name.clone(), stack)).collect(),
        // These are filled below, together with the index.
        services: Table::default(),
        tasks: Objects::default(),
        attached_containers: Objects::default(),
        index: Index::default(),
        last_origin: None,
    };
    install_services(&mut state, &services, &mut specs);
    let mut origins = Origins::new();
    for (task, index) in tasks {
        let spec = specs.get(index).cloned();
        let spec = spec.ok_or(DecodeError::MissingSpec { id: task.id })?;
        state.put_task(StoredTask { spec, ..task }.read(&mut origins));
    }
    for attached in attached_containers {
        state.insert_attached_container(Arc::unwrap_or_clone(attached));
    }
    Ok(state)
}

fn install_services(
    state: &mut ClusterState,
    services: &Table<Service>,
    specs: &mut Vec<Arc<TaskSpec>>,
) {
    for service in services.all().values() {
        let mut service = Service::clone(service);
        // Restore the sharing of specs between a service and its tasks.
        match specs.iter().find(|spec| **spec == service.spec.task) {
            Some(spec) => service.spec.task = Arc::clone(spec),
            None => specs.push(Arc::clone(&service.spec.task)),
        }
        state.index.replace_addresses(&[], &service.endpoint.addresses);
        state.services.put(service);
    }
}

/// Deduplicates specs. Lookups try service and version first, because comparing specs is slow.
#[derive(Default)]
struct SpecTable {
    specs: Vec<Arc<TaskSpec>>,
    known: BTreeMap<(ServiceId, Version), usize>,
}

impl SpecTable {
    fn index_of(&mut self, task: &Task) -> usize {
        let specs = &mut self.specs;
        *self.known.entry((task.service, task.spec_version)).or_insert_with(|| {
            let known = specs.iter().position(|spec| *spec == task.spec);
            known.unwrap_or_else(|| {
                specs.push(Arc::clone(&task.spec));
                specs.len() - 1
            })
        })
    }
}

#[cfg(test)]
mod tests;
