//! Changes to one setting of a service. Each is rejected if the service has changed since it was read.

use std::sync::Arc;

use bramble_cluster::{Command, Digest, Service, ServiceMode, ServiceSpec};
use bramble_planner::stack_restart::forced_update;

use crate::{Control, ControlError};

/// Sets the number of replicas.
pub async fn scale(
    control: &Control,
    service: &Service,
    replicas: u32,
) -> Result<(), ControlError> {
    if !matches!(service.spec.mode, ServiceMode::Replicated { .. }) {
        let mode = service.spec.mode.name();
        return Err(ControlError::BadRequest(format!(
            "the service is {mode} and cannot be scaled"
        )));
    }
    edit(control, service, |spec| spec.mode = ServiceMode::Replicated { replicas }).await
}

/// Explains why a change to a stopped service starts no task.
pub fn stopped_warning(service: &Service) -> Option<String> {
    let stack = service.spec.stack().filter(|_| service.is_stopped)?;
    let name = &service.spec.name;
    Some(format!("{name} stays stopped: start it with `bramble stack start {stack}`"))
}

/// Replaces all tasks in a rolling update.
pub async fn restart(control: &Control, service: &Service) -> Result<(), ControlError> {
    control.cluster.change(forced_update(service)).await.map(drop)
}

/// Pins the image to another digest and keeps its name.
pub async fn set_image(
    control: &Control,
    service: &Service,
    digest: Digest,
) -> Result<(), ControlError> {
    edit(control, service, |spec| {
        Arc::make_mut(&mut spec.task).container.image.digest = Some(digest)
    })
    .await
}

async fn edit(
    control: &Control,
    service: &Service,
    change: impl FnOnce(&mut ServiceSpec),
) -> Result<(), ControlError> {
    let (id, version, mut spec) = (service.id, service.version, Box::new(service.spec.clone()));
    change(&mut spec);
    control.cluster.change(Command::UpdateService { id, version, spec }).await.map(drop)
}
