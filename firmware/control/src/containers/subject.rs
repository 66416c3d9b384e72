//! One view of the containers on this node, whether they are standalone or run a task.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_agent::LocalContainer;
use bramble_api_types::task::name_in_service;
use bramble_cluster::{ContainerId, Digest, Mount, MountKind, Timestamp};
use bramble_containers::{
    ContainerExit, ContainerRoot, ContainerState, ContainerStatus, Layout, Owner, anonymous_name,
    identity, now,
};
use bramble_engine::{Container, EngineError, MountPoint, MountType, Phase, State};
use bramble_workload::{Config, EffectiveSpec, HostConfig};

use super::compose;
use crate::{Control, ControlError, lookup::TaskName};

/// A container on this node.
#[derive(Debug)]
pub struct Subject {
    pub id: String,
    pub name: String,
    pub created: Timestamp,
    pub image: Option<Digest>,
    pub config: Config,
    pub host: HostConfig,
    pub mounts: Vec<MountPoint>,
    pub state: State,
    /// Whether `config` includes the image's defaults. False only for a task without an effective spec.
    pub is_merged: bool,
    pub kind: Kind,
}

/// The owner of a container, which decides its lifecycle and its networks.
#[derive(Debug)]
pub enum Kind {
    Standalone(Arc<Container>),
    Task(Box<LocalContainer>),
}

impl Subject {
    /// Finds a container by its ID, its name or a unique prefix of its ID. A slot (`web.2`) names
    /// its latest container on this node.
    pub fn find(control: &Control, name: &str) -> Result<Self, ControlError> {
        let (plain, layout) = (name.trim_start_matches('/'), control.engine.supervisor().layout());
        let standalone = control.engine.find(name);
        // A name such as `db` is also the prefix of an ID.
        if !standalone.as_ref().is_ok_and(|it| it.name.trim_start_matches('/') == plain)
            && let Some(container) = with_container_name(control, plain)
        {
            return Ok(Self::task(layout, container));
        }
        match standalone {
            Err(EngineError::NotFound { .. }) => {}
            found => return Ok(Self::standalone(found?)),
        }
        let mut matches = Vec::new();
        for container in with_stand_ins(control).into_iter().filter(|_| !plain.is_empty()) {
            if task_name(&container) == plain {
                return Ok(Self::task(layout, container));
            }
            if container.id.to_string().starts_with(plain) {
                matches.push(container);
            }
        }
        match (matches.pop(), matches.len()) {
            (Some(container), 0) => Ok(Self::task(layout, container)),
            (Some(_), more) => {
                let (kind, name) = ("container", name.to_owned());
                Err(ControlError::Ambiguous { kind, name, count: more + 1 })
            }
            (None, _) => latest_of_task(control, plain)
                .map(|container| Self::task(layout, container))
                .ok_or_else(|| ControlError::NoSuchContainer { name: name.to_owned() }),
        }
    }

    /// Finds a standalone container. For a task, the error recommends `action` on the service.
    pub fn find_standalone(
        control: &Control,
        name: &str,
        action: &str,
    ) -> Result<Arc<Container>, ControlError> {
        match Self::find(control, name)?.kind {
            Kind::Standalone(container) => Ok(container),
            Kind::Task(_) => Err(ControlError::Conflict(format!(
                "container {name} runs a task of a service: {action} the service instead"
            ))),
        }
    }

    /// All containers on this node.
    pub fn all(control: &Control) -> Vec<Self> {
        let layout = control.engine.supervisor().layout();
        let tasks = control.containers.list().into_iter().map(|it| Self::task(layout, it));
        control.engine.list().into_iter().map(Self::standalone).chain(tasks).collect()
    }

    /// [`Self::all`], with a stand-in for each stopped container of a stack that no longer exists.
    pub fn all_with_stopped(control: &Control) -> Vec<Self> {
        let layout = control.engine.supervisor().layout();
        let tasks =
            with_stand_ins(control).into_iter().map(|container| Self::task(layout, container));
        control.engine.list().into_iter().map(Self::standalone).chain(tasks).collect()
    }

    fn standalone(container: Arc<Container>) -> Self {
        Self {
            id: container.id.to_string(),
            name: container.name.clone(),
            created: container.created_at,
            image: Some(container.image),
            config: container.config.clone(),
            host: container.host.clone(),
            mounts: standalone_mounts(&container),
            state: container.state.clone(),
            is_merged: true,
            kind: Kind::Standalone(container),
        }
    }

    pub fn task(layout: &Layout, container: LocalContainer) -> Self {
        let (id, state) = (container.id.to_string(), task_state(&container));
        let stored = EffectiveSpec::load(layout, state.run);
        let is_merged = stored.is_some();
        let assigned = || {
            let spec = &container.task.as_ref()?.spec;
            Some(EffectiveSpec::new(
                spec.container.clone(),
                &spec.resources,
                spec.log_driver.clone(),
            ))
        };
        let EffectiveSpec { mut config, host, mounts, .. } =
            stored.or_else(assigned).unwrap_or_default();
        if config.hostname.is_empty() {
            config.hostname = id.chars().take(12).collect();
        }
        Self {
            id,
            name: task_name(&container),
            created: state.finished_at.or(state.started_at).unwrap_or_else(now),
            image: container.task.as_ref().and_then(|task| task.image),
            config,
            host,
            mounts: task_mounts(state.run, &mounts),
            state,
            is_merged,
            kind: Kind::Task(Box::new(container)),
        }
    }

    /// Its name and labels under Compose, if it belongs to a stack.
    pub fn compose_identity(&self, control: &Control) -> Option<compose::Identity> {
        let Kind::Task(container) = &self.kind else { return None };
        compose::Identity::of(container.task.as_ref()?, &control.node.network_map())
    }

    /// The supervisor's ID of the container, if it runs and is not paused.
    pub fn running(&self) -> Result<ContainerId, ControlError> {
        let id = &self.id;
        if self.state.is_paused {
            let reason = format!("Container {id} is paused, unpause the container before exec");
            return Err(ControlError::Conflict(reason));
        }
        self.run().ok_or_else(|| ControlError::Conflict(format!("container {id} is not running")))
    }

    /// The supervisor's ID of the container, if it has a process.
    pub fn run(&self) -> Option<ContainerId> {
        (self.state.phase == Phase::Running && self.state.pid != 0).then_some(self.state.run)
    }

    /// The container's `/`, with its volumes.
    pub async fn root(&self, control: &Control) -> Result<ContainerRoot, ControlError> {
        if let Kind::Standalone(container) = &self.kind {
            return Ok(control.engine.root(container.id).await?);
        }
        if self.state.phase == Phase::Exited {
            return Err(ControlError::Conflict(format!(
                "{} has exited, and a task's container keeps no files: use `bramble volume cp` for its volumes",
                self.name
            )));
        }
        let root = control.containers.root(self.state.run).await;
        root.map_err(|error| ControlError::internal(&error))
    }

    /// The mount point of its root file system, without its volumes.
    pub async fn rootfs(&self, control: &Control) -> Result<PathBuf, ControlError> {
        if let Kind::Standalone(container) = &self.kind {
            return Ok(control.engine.rootfs(container.id).await?);
        }
        let rootfs = control.containers.rootfs(self.state.run).await;
        rootfs.map_err(|error| ControlError::internal(&error))
    }

    /// The name of its root file system in the image store.
    pub async fn rootfs_name(&self, control: &Control) -> Result<String, ControlError> {
        let rootfs = self.rootfs(control).await?;
        let directory = rootfs.parent().and_then(Path::file_name).unwrap_or_default();
        Ok(directory.to_string_lossy().into_owned())
    }

    /// The user and group that its process starts as.
    pub async fn user(&self, control: &Control) -> Result<(u32, u32), ControlError> {
        let user = identity(&self.rootfs(control).await?, &self.config.user);
        user.map_err(|error| ControlError::BadRequest(error.to_string()))
    }
}

/// The containers of tasks. A reboot removes the exited ones, but a client must still find those that
/// it can start again, so each of them gets a stand-in.
fn with_stand_ins(control: &Control) -> Vec<LocalContainer> {
    let mut containers = control.containers.list();
    for task in control.containers.stopped_tasks() {
        if containers.iter().any(|container| container.id == task.id) {
            continue;
        }
        let exit = ContainerExit {
            code: task.status.exit_code.unwrap_or_default(),
            is_out_of_memory: task.status.is_out_of_memory,
            started_at: task.status.since,
            at: task.status.since,
        };
        let state = ContainerState::Exited(exit);
        let status = ContainerStatus { id: task.id.into(), owner: Owner::Task(task.id), state };
        containers.push(LocalContainer { id: task.id, status, task: Some(task) });
    }
    containers
}

/// The container that has this name under Compose: that of a slot's current task, or of its last one
/// while the slot is stopped.
pub(super) fn with_container_name(control: &Control, name: &str) -> Option<LocalContainer> {
    let map = control.node.network_map();
    with_stand_ins(control).into_iter().filter(|_| !name.is_empty()).find(|container| {
        container.task.as_ref().filter(|task| compose::holds_name(task)).is_some_and(|task| {
            task.container_name == name
                || compose::Identity::of(task, &map).is_some_and(|identity| identity.name == name)
        })
    })
}

/// The running container that a task name matches, or else the one that exited last.
fn latest_of_task(control: &Control, name: &str) -> Option<LocalContainer> {
    let map = control.node.network_map();
    let hostname = map.nodes.get(&control.cluster.node).map(|node| node.hostname.as_str());
    let is_named = |container: &LocalContainer| {
        container.task.as_ref().is_some_and(|task| {
            let (id, service, slot) = (task.id, task.service, task.slot);
            TaskName { id, service, service_name: &task.service_name, slot, hostname }.matches(name)
        })
    };
    control.containers.list().into_iter().filter(is_named).max_by_key(|container| {
        let state = task_state(container);
        (state.phase != Phase::Exited, state.finished_at.or(state.started_at))
    })
}

fn task_name(container: &LocalContainer) -> String {
    container.task.as_ref().map_or_else(String::new, |task| {
        format!("{}.{}", name_in_service(&task.service_name, task.slot), task.id)
    })
}

pub fn task_state(container: &LocalContainer) -> State {
    let mut state = State::default();
    (state.run, state.phase) = (container.id.into(), Phase::Running);
    match &container.status.state {
        ContainerState::Starting => state.phase = Phase::Created,
        ContainerState::Running { pid, since } => {
            (state.pid, state.started_at) = (*pid, Some(*since))
        }
        ContainerState::Exited(exit) => {
            (state.phase, state.exit_code) = (Phase::Exited, exit.code);
            (state.started_at, state.finished_at) = (Some(exit.started_at), Some(exit.at));
            state.is_out_of_memory = exit.is_out_of_memory;
        }
        ContainerState::NotStarted { reason, at } => {
            (state.phase, state.exit_code) = (Phase::Exited, 127);
            (state.error, state.finished_at) = (reason.clone(), Some(*at));
        }
    }
    state
}

/// The mounts of a standalone container. As in Docker, `--tmpfs` mounts are left out.
fn standalone_mounts(container: &Container) -> Vec<MountPoint> {
    let is_shown = |mount: &&MountPoint| {
        mount.kind != MountType::Tmpfs
            || container.host.mounts.iter().any(|it| it.target == mount.target)
    };
    container.mounts.iter().filter(is_shown).cloned().collect()
}

/// The mounts of a task, with the names that the supervisor gave to its anonymous volumes.
fn task_mounts(id: ContainerId, mounts: &[Mount]) -> Vec<MountPoint> {
    let mut volumes = 0;
    let point = |mount: &Mount| {
        let (target, is_read_only) = (mount.target.clone(), mount.is_read_only);
        let base = MountPoint { target, is_read_only, ..MountPoint::default() };
        match mount.kind.clone() {
            MountKind::Bind { source, propagation } => {
                MountPoint { kind: MountType::Bind, source, propagation, ..base }
            }
            MountKind::Volume { name, .. } => {
                let source = if name.is_empty() { anonymous_name(id, volumes) } else { name };
                volumes += 1;
                MountPoint { source, ..base }
            }
            MountKind::Tmpfs { .. } => MountPoint { kind: MountType::Tmpfs, ..base },
        }
    };
    mounts.iter().map(point).collect()
}

#[cfg(test)]
mod tests {
    use bramble_cluster::TaskId;

    use super::*;

    #[test]
    fn a_task_without_a_process_is_not_listed_as_running() {
        let id = TaskId::from_random(1);
        let status = ContainerStatus {
            id: id.into(),
            owner: Owner::Task(id),
            state: ContainerState::Starting,
        };
        assert_eq!(task_state(&LocalContainer { id, status, task: None }).phase, Phase::Created);
    }
}
