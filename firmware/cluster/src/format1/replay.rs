//! Applies format 1 log entries by the rules under which they were written.
//!
//! Commands whose rules are unchanged go through [`ClusterState::apply`]. The log also holds
//! rejected commands: for those the functions here return `None` and change nothing. Service specs
//! are not validated again, because the API validated them before it proposed them.

use std::{collections::BTreeMap, mem, sync::Arc};

use crate::{
    ClusterState, Command, Endpoint, Entry, Node, NodeId, NodeState, NodeStatus, PortConfig,
    PublishMode, Role, Service, ServiceId, ServiceSpec, Task, Timestamp, UpdateState, UpdateStatus,
    Version, limits, validate,
};

/// Format 1's limit on nodes. It has been raised since, as has the one on tasks.
const NODES: usize = 256;
const TASKS: usize = 20_000;

struct Replay<'a> {
    state: &'a mut ClusterState,
    at: Timestamp,
    version: Version,
}

pub(super) fn apply(state: &mut ClusterState, entry: &Entry) {
    let version = Version(state.version.0.saturating_add(1));
    let mut replay = Replay { state, at: entry.at, version };
    for command in entry.commands.iter().take(limits::COMMANDS) {
        replay.command(command);
    }
    state.version = version;
}

impl Replay<'_> {
    fn command(&mut self, command: &Command) -> Option<()> {
        match command {
            Command::AdmitNode(node)
                if self.state.nodes.len() >= NODES && self.state.node(node.id).is_none() =>
            {
                None
            }
            Command::CreateTask(_) if self.state.tasks.len() >= TASKS => None,
            Command::UpdateNode { id, version, spec, .. } => {
                let node = self.node(*id, *version).filter(|node| node.spec != *spec)?;
                validate::node_spec(spec).ok()?;
                self.put_node(Node { spec: spec.clone(), ..node });
                Some(())
            }
            Command::SetNodeState { id, version, state, message, .. } => {
                let node = self.node(*id, *version).filter(|node| node.status.state != *state)?;
                let message = limits::truncated(message).to_owned();
                let status = NodeStatus { state: *state, since: self.at, message };
                self.put_node(Node { status, ..node });
                Some(())
            }
            Command::RemoveNode { id, .. } => self.remove_node(*id, command),
            Command::CreateService { id, spec, .. } => self.create_service(*id, spec),
            Command::UpdateService { id, version, spec, .. } => {
                self.update_service(self.state.services.clone_for_update(*id, *version).ok()?, spec)
            }
            Command::RollbackService { id, version, message, .. } => {
                self.roll_back(self.state.services.clone_for_update(*id, *version).ok()?, message)
            }
            Command::ReportTasks { .. } => {
                // Format 1 did not record volume locations, and moved tasks regardless of them.
                let services = self.state.services.clone();
                self.apply_current(command)?;
                self.state.services = services;
                Some(())
            }
            _ => self.apply_current(command),
        }
    }

    fn apply_current(&mut self, command: &Command) -> Option<()> {
        self.state.version = Version(self.version.0 - 1);
        let entry = Entry { at: self.at, commands: vec![command.clone()] };
        self.state.apply(&entry).pop()?.ok().map(drop)
    }

    fn node(&self, id: NodeId, version: Version) -> Option<Node> {
        let node = self.state.node(id)?;
        (version == Version(0) || version == node.version).then(|| node.clone())
    }

    fn put_node(&mut self, node: Node) {
        let node = Node { version: self.version, updated_at: self.at, ..node };
        self.state.nodes.insert(node.id, Arc::new(node));
    }

    fn remove_node(&mut self, id: NodeId, command: &Command) -> Option<()> {
        let node = self.state.node(id)?.clone();
        if node.status.state == NodeState::Down {
            // A manager that was down was exempt from the quorum check.
            self.put_node(Node { role: Role::Worker, ..node });
        }
        let alive = self.state.tasks_on(id).filter(|task| task.is_alive());
        let orphans: Vec<_> = alive.map(|task| task.id).collect();
        self.apply_current(command)?;
        for orphan in orphans {
            let mut task = Task::clone(self.state.task(orphan)?);
            // Replicated state: it must match what other managers have in their snapshots.
            task.status.error = "its board was removed from the cluster".into();
            self.state.put_task(task);
        }
        Some(())
    }

    fn create_service(&mut self, id: ServiceId, spec: &ServiceSpec) -> Option<()> {
        self.state.services.check_new(id, &spec.name).ok()?;
        self.put_service(Service {
            id,
            version: self.version,
            created_at: self.at,
            updated_at: self.at,
            spec: spec.clone(),
            spec_version: self.version,
            previous_spec: None,
            update_status: None,
            volumes: BTreeMap::new(),
            endpoint: Endpoint::default(),
            is_stopped: false,
            is_held: false,
            is_gated: false,
            late_mounts: None,
            stopped_slots: Default::default(),
            resumed: crate::Version(0),
            prefetches: Default::default(),
        })
    }

    fn update_service(&mut self, mut service: Service, spec: &ServiceSpec) -> Option<()> {
        let old = mem::replace(&mut service.spec, spec.clone());
        if old.name != spec.name || mem::discriminant(&old.mode) != mem::discriminant(&spec.mode) {
            return None;
        }
        let is_paused = matches!(
            service.update_status.as_ref().map(|status| status.state),
            Some(UpdateState::Paused | UpdateState::RollbackPaused)
        );
        if old.task != spec.task {
            service.spec_version = self.version;
            service.update_status = Some(self.status(UpdateState::Updating, "update in progress"));
        } else if is_paused && old.mode == spec.mode {
            service.update_status = Some(self.status(UpdateState::Updating, "update resumed"));
        } else if old == *spec {
            return None;
        }
        if old != *spec {
            service.previous_spec = Some(Box::new(old));
        }
        self.put_service(service)
    }

    fn roll_back(&mut self, mut service: Service, message: &str) -> Option<()> {
        let previous = service.previous_spec.as_deref_mut()?;
        mem::swap(previous, &mut service.spec);
        service.update_status = Some(if previous.task == service.spec.task {
            let status = self.status(UpdateState::RollbackCompleted, message);
            UpdateStatus { completed_at: Some(self.at), ..status }
        } else {
            service.spec_version = self.version;
            self.status(UpdateState::RollbackStarted, message)
        });
        self.put_service(service)
    }

    fn status(&self, state: UpdateState, message: &str) -> UpdateStatus {
        let message = limits::truncated(message).to_owned();
        UpdateStatus { state, started_at: self.at, completed_at: None, message, reason: None }
    }

    /// Stores the service, unless another one publishes one of its ports.
    fn put_service(&mut self, service: Service) -> Option<()> {
        let ports = &service.spec.endpoint.ports;
        let others = self.state.services().values().filter(|other| other.id != service.id);
        let has_conflict = others
            .flat_map(|other| &other.spec.endpoint.ports)
            .any(|taken| ports.iter().any(|port| is_conflict(port, taken)));
        if has_conflict {
            return None;
        }
        self.state.services.put(Service { version: self.version, updated_at: self.at, ..service });
        Some(())
    }
}

fn is_conflict(one: &PortConfig, other: &PortConfig) -> bool {
    one.published != 0
        && (one.published, one.protocol) == (other.published, other.protocol)
        && (one.mode == PublishMode::Ingress || other.mode == PublishMode::Ingress)
}
