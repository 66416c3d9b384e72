//! Cluster state in storage format 1, which is read once and converted.
//!
//! A [`State`] holds the objects exactly as the format 1 release held them, and applies log entries
//! by that release's rules. The current rules would reject some entries that were accepted then.
//! [`State::upgrade`] depends on the state alone, so managers that took their snapshots at
//! different log positions arrive at the same result.

mod replay;
mod schema;

use std::sync::Arc;

use crate::{ClusterState, Entry, NetworkAttachment, Service, Task, TaskSpec, format::FormatError};

/// The replicated state of a format 1 cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State(ClusterState);

/// Decodes the log entry at the start of `bytes`, and returns it with the remaining bytes.
///
/// # Errors
/// If the bytes do not start with a format 1 entry.
pub fn take_entry(bytes: &[u8]) -> Result<(Entry, &[u8]), FormatError> {
    schema::take(bytes)
}

impl State {
    /// Decodes the state of a snapshot.
    ///
    /// # Errors
    /// If the bytes are not a format 1 state.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        schema::decode_snapshot(bytes).map(Self)
    }

    /// Applies the next log entry.
    pub fn apply(&mut self, entry: &Entry) {
        replay::apply(&mut self.0, entry);
    }

    /// Converts the state, making explicit what format 1 left implicit: containers use the host
    /// network, and a replica's volumes are on the node where it last ran.
    pub fn upgrade(&self) -> ClusterState {
        let mut state = self.0.clone();
        for service in self.0.services().values() {
            let mut service = Service::clone(service);
            use_host_network(&mut service.spec.task);
            if let Some(previous) = &mut service.previous_spec {
                use_host_network(&mut previous.task);
            }
            state.services.put(service);
        }
        for (id, task) in self.0.tasks() {
            let mut task = Task::clone(task);
            use_host_network(&mut Arc::make_mut(&mut task.origin).spec);
            state.put_task(task);
            state.record_volume_location(*id);
        }
        state
    }
}

/// Format 1 had no other network. A spec named it, gave its id, or listed no network at all.
fn use_host_network(spec: &mut Arc<TaskSpec>) {
    let host = NetworkAttachment { target: "host".to_owned(), aliases: Vec::new() };
    Arc::make_mut(spec).networks = vec![host];
}
