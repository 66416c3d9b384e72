//! The state as bytes: what a manager writes to disk and sends to a new member.
//!
//! Tasks share their specifications in a table, since most tasks of a service run the same.

pub(crate) mod written_task;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use serde::{Deserialize, Serialize};

use self::written_task::{Origins, WrittenTask};
use crate::{
    Access, Cluster, ClusterState, Command, Document, Guest, Image, Network, Node, NodeId,
    OsRollout, PasswordHash, Service, ServiceId, Stack, Task, TaskId, TaskSpec, Timestamp, Version,
    Volumes,
    format::{self, FormatError, Used, Vocabulary},
    restore::RestoreState,
    table::Table,
};

/// The bytes are not a snapshot that this firmware reads.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// They are damaged, or of a newer firmware.
    #[error("failed to read the snapshot")]
    Format(#[from] FormatError),
    /// A task names a specification that is not there.
    #[error("the snapshot lacks the specification of task {id}")]
    MissingSpec {
        /// Which task.
        id: TaskId,
    },
}

/// What is written.
#[derive(Serialize, Deserialize)]
struct Snapshot {
    version: Version,
    cluster: Option<Arc<Cluster>>,
    nodes: Vec<Arc<Node>>,
    services: Table<Service>,
    specs: Vec<Arc<TaskSpec>>,
    /// Each with the place of its specification in the table, and an empty one of its own.
    tasks: Vec<(WrittenTask, usize)>,
    images: Vec<Arc<Image>>,
    removed_nodes: Vec<(NodeId, Timestamp)>,
    accesses: Table<Access>,
    owner_password: Option<PasswordHash>,
    networks: Table<Network>,
    documents: Table<Document>,
    guests: Vec<Arc<Guest>>,
    volumes: Volumes,
    os_rollout: Option<Arc<OsRollout>>,
    stacks: Vec<Arc<Stack>>,
    restore: Option<Arc<RestoreState>>,
    offsite: Option<Arc<crate::Offsite>>,
    ingress_settings: Option<Arc<crate::ingress::IngressSettings>>,
    acme: Option<Arc<crate::acme::Acme>>,
}

impl Vocabulary {
    /// This firmware's: everything that a command or the state can say.
    pub fn own() -> &'static Self {
        static OWN: LazyLock<Vocabulary> = LazyLock::new(format::survey::<(Command, Snapshot)>);
        &OWN
    }
}

/// The state as bytes.
pub fn encode(state: &ClusterState) -> Vec<u8> {
    format::encode(&snapshot(state))
}

/// What of the vocabulary the state makes use of: a board must know it to be told the state.
pub fn used(state: &ClusterState) -> Used {
    format::used(&snapshot(state))
}

fn snapshot(state: &ClusterState) -> Snapshot {
    let mut table = SpecTable::default();
    let nothing = Arc::<TaskSpec>::default();
    let tasks = state.tasks.values();
    let tasks = tasks.map(|task| (WrittenTask::of(task, Arc::clone(&nothing)), table.place(task)));
    Snapshot {
        version: state.version,
        cluster: state.cluster.clone(),
        nodes: state.nodes.values().cloned().collect(),
        services: state.services.clone(),
        tasks: tasks.collect(),
        specs: table.specs,
        images: state.images.values().cloned().collect(),
        removed_nodes: state.removed_nodes.iter().map(|(id, at)| (*id, *at)).collect(),
        accesses: state.accesses.clone(),
        owner_password: state.owner_password.clone(),
        networks: state.networks.clone(),
        documents: state.documents.clone(),
        guests: state.guests.values().cloned().collect(),
        volumes: state.volumes.clone(),
        os_rollout: state.os_rollout.clone(),
        offsite: state.offsite.clone(),
        stacks: state.stacks.values().cloned().collect(),
        restore: state.restore.clone(),
        ingress_settings: state.ingress_settings.clone(),
        acme: state.acme.clone(),
    }
}

/// The state that the bytes hold.
///
/// # Errors
/// If they are damaged, or say anything that this firmware does not know.
pub fn decode(bytes: &[u8]) -> Result<ClusterState, DecodeError> {
    let held: Snapshot = format::decode_whole(bytes)?;
    let mut state = ClusterState {
        version: held.version,
        cluster: held.cluster,
        nodes: held.nodes.into_iter().map(|node| (node.id, node)).collect(),
        images: held.images.into_iter().map(|image| (image.digest, image)).collect(),
        removed_nodes: Arc::new(held.removed_nodes.into_iter().collect()),
        accesses: held.accesses,
        owner_password: held.owner_password,
        networks: held.networks,
        documents: held.documents,
        volumes: held.volumes,
        os_rollout: held.os_rollout,
        offsite: held.offsite,
        restore: held.restore,
        ingress_settings: held.ingress_settings,
        acme: held.acme,
        stacks: held.stacks.into_iter().map(|stack| (stack.name.clone(), stack)).collect(),
        ..ClusterState::default()
    };
    let mut specs = held.specs;
    for service in held.services.all().values() {
        let mut service = Service::clone(service);
        // The tasks share what they run with their service again.
        match specs.iter().find(|spec| **spec == service.spec.task) {
            Some(spec) => service.spec.task = Arc::clone(spec),
            None => specs.push(Arc::clone(&service.spec.task)),
        }
        state.index.readdress(&[], &service.endpoint.addresses);
        state.services.put(service);
    }
    let mut origins = Origins::new();
    for (task, place) in held.tasks {
        let spec = specs.get(place).cloned();
        let spec = spec.ok_or(DecodeError::MissingSpec { id: task.id })?;
        state.put_task(WrittenTask { spec, ..task }.read(&mut origins));
    }
    for guest in held.guests {
        state.enter_guest(Arc::unwrap_or_clone(guest));
    }
    Ok(state)
}

/// The specifications met so far. One is found by its service and version first: comparing them is
/// the slow way.
#[derive(Default)]
struct SpecTable {
    specs: Vec<Arc<TaskSpec>>,
    known: BTreeMap<(ServiceId, Version), usize>,
}

impl SpecTable {
    fn place(&mut self, task: &Task) -> usize {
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
