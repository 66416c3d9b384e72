//! Finding the container that a request names, whosever it is.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_agent::LocalContainer;
use bramble_api_types::task::name_in_service;
use bramble_cluster::ContainerId;
use bramble_containers::{ContainerRoot, ContainerState, identity};
use bramble_control::{Control, ControlError};
use bramble_engine::{Container, EngineError};
use bramble_workload::{Config, EffectiveSpec};

use super::listed::{Listed, setting};

/// A container of this board.
#[derive(Debug, Clone)]
pub(crate) enum Subject {
    /// Its own.
    Own(Arc<Container>),
    /// That of a task.
    Task(Box<LocalContainer>),
}

impl Subject {
    /// The container of that id or name, or whose id alone begins so.
    pub(crate) fn find(control: &Control, name: &str) -> Result<Self, ControlError> {
        match control.engine.find(name) {
            Ok(container) => return Ok(Self::Own(container)),
            Err(EngineError::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let setting = setting(control);
        let plain = name.trim_start_matches('/');
        let mut beginning = Vec::new();
        for container in control.containers.list() {
            let listed = Listed::of_task(&setting, container.clone());
            if listed.id == plain || listed.name == plain {
                return Ok(Self::Task(Box::new(container)));
            }
            if !plain.is_empty() && listed.id.starts_with(plain) {
                beginning.push(container);
            }
        }
        match (beginning.pop(), beginning.len()) {
            (Some(container), 0) => Ok(Self::Task(Box::new(container))),
            (Some(_), more) => {
                let (kind, name) = ("container", name.to_owned());
                Err(ControlError::Ambiguous { kind, name, count: more + 1 })
            }
            (None, _) => Err(ControlError::NoSuchContainer { name: name.to_owned() }),
        }
    }

    /// This board's own container of that id or name. What only those can do is refused to others.
    pub(crate) fn own(
        control: &Control,
        name: &str,
        what: &str,
    ) -> Result<Arc<Container>, ControlError> {
        match Self::find(control, name)? {
            Self::Own(container) => Ok(container),
            Self::Task(_) => Err(ControlError::Conflict(format!(
                "container {name} runs a task of a service: {what} the service instead"
            ))),
        }
    }

    /// The keeper's name for what runs in it, for whoever runs more there.
    pub(crate) fn running(&self) -> Result<ContainerId, ControlError> {
        let id = self.id();
        if matches!(self, Self::Own(container) if container.state.is_paused) {
            let reason = format!("Container {id} is paused, unpause the container before exec");
            return Err(ControlError::Conflict(reason));
        }
        self.run().ok_or_else(|| ControlError::Conflict(format!("container {id} is not running")))
    }

    /// The keeper's name for what runs in it, paused or not; `None` if nothing does.
    pub(crate) fn run(&self) -> Option<ContainerId> {
        match self {
            Self::Own(container) => container.is_running().then_some(container.state.run),
            Self::Task(task) => match task.status.state {
                ContainerState::Running { .. } => Some(task.id.into()),
                _ => None,
            },
        }
    }

    /// Its name.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Own(container) => container.name.clone(),
            Self::Task(container) => container.task.as_ref().map_or_else(String::new, |task| {
                format!("{}.{}", name_in_service(&task.service_name, task.slot), task.id)
            }),
        }
    }

    /// Its id, whole.
    pub(crate) fn id(&self) -> String {
        match self {
            Self::Own(container) => container.id.to_string(),
            Self::Task(task) => task.id.to_string(),
        }
    }

    /// What it sees as `/`, with its volumes.
    pub(crate) async fn root(&self, control: &Control) -> Result<ContainerRoot, ControlError> {
        match self {
            Self::Own(container) => Ok(control.engine.root(container.id).await?),
            Self::Task(task) => {
                let root = control.containers.root(task.id.into()).await;
                root.map_err(|error| ControlError::internal(&error))
            }
        }
    }

    /// Where its root file system is mounted, without its volumes.
    pub(crate) async fn rootfs(&self, control: &Control) -> Result<PathBuf, ControlError> {
        match self {
            Self::Own(container) => Ok(control.engine.rootfs(container.id).await?),
            Self::Task(task) => {
                let rootfs = control.containers.rootfs(task.id.into()).await;
                rootfs.map_err(|error| ControlError::internal(&error))
            }
        }
    }

    /// What the image store calls its root file system: the folder that this is mounted in.
    pub(crate) async fn rootfs_name(&self, control: &Control) -> Result<String, ControlError> {
        let rootfs = self.rootfs(control).await?;
        let folder = rootfs.parent().and_then(Path::file_name).unwrap_or_default();
        Ok(folder.to_string_lossy().into_owned())
    }

    /// Its configuration, including the image's defaults.
    pub(crate) fn config(&self, control: &Control) -> Result<Config, ControlError> {
        match self {
            Self::Own(container) => Ok(container.config.clone()),
            Self::Task(task) => {
                let spec = EffectiveSpec::load(control.engine.keeper().layout(), task.id.into());
                let reason =
                    || format!("the configuration of container {} is unavailable", task.id);
                spec.map(|spec| spec.config).ok_or_else(|| ControlError::Conflict(reason()))
            }
        }
    }

    /// The user and the group that its program begins as.
    pub(crate) async fn user(&self, control: &Control) -> Result<(u32, u32), ControlError> {
        let user = identity(&self.rootfs(control).await?, &self.config(control)?.user);
        user.map_err(|error| ControlError::BadRequest(error.to_string()))
    }
}
