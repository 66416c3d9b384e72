//! Stops, kills, removes and commits containers. The cluster replaces a task whose container exits.

use std::{collections::BTreeSet, time::Duration};

use bramble_cluster::{ContainerId, Digest, ImageName};
use bramble_containers::{CallError, ContainerState};
use bramble_engine::{Change, Condition};
use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{sleep, timeout};

use super::subject::{Kind, Subject};
use crate::{Control, ControlError};

/// The default time for a task's container to exit after a signal.
const GRACE: Duration = Duration::from_secs(10);
/// How long the agent may take to notice that a task's container has exited.
const REPORT_DELAY: Duration = Duration::from_millis(200);
const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

impl Subject {
    /// Stops the container, and waits until it has exited. A negative `seconds` waits forever.
    pub async fn stop(
        &self,
        control: &Control,
        signal: Option<i32>,
        seconds: Option<i64>,
    ) -> Result<Change, ControlError> {
        if let Kind::Standalone(container) = &self.kind {
            return Ok(control.engine.stop(container.id, signal, seconds).await?);
        }
        let (supervisor, id) = (control.engine.supervisor(), self.state.run);
        let grace = seconds.map(|it| u64::try_from(it).map_or(Duration::MAX, Duration::from_secs));
        let failed = |error: CallError| ControlError::internal(&error);
        if let Some(signal) = signal {
            supervisor.signal(id, signal).await.map_err(failed)?;
            if timeout(grace.unwrap_or(GRACE), exit_code(control, id)).await.is_ok() {
                return Ok(Change::Done);
            }
            supervisor.signal(id, SIGKILL).await.map_err(failed)?;
        } else {
            supervisor.stop(id, grace).await.map_err(failed)?;
        }
        exit_code(control, id).await;
        Ok(Change::Done)
    }

    /// Sends a signal, by default `SIGKILL`.
    pub async fn kill(&self, control: &Control, signal: Option<i32>) -> Result<(), ControlError> {
        let signal = signal.unwrap_or(SIGKILL);
        if let Kind::Standalone(container) = &self.kind {
            return Ok(control.engine.kill(container.id, signal).await?);
        }
        control.engine.supervisor().signal(self.state.run, signal).await.map_err(|_| {
            ControlError::Conflict(format!("cannot kill container: {}: it is not running", self.id))
        })?;
        if [SIGKILL, SIGTERM].contains(&signal) {
            // The next list must not show it as running.
            drop(timeout(GRACE, exit_code(control, self.state.run)).await);
        }
        Ok(())
    }

    /// A future for the exit code. A task's container runs only once, so it ignores `condition`.
    pub fn wait(
        &self,
        control: &Control,
        condition: Condition,
    ) -> Result<BoxFuture<'static, i32>, ControlError> {
        Ok(match &self.kind {
            Kind::Standalone(container) => {
                control.engine.wait(container.id, condition)?.map(|exit| exit.code).boxed()
            }
            Kind::Task(_) => exit_code(control, self.state.run).boxed(),
        })
    }

    /// Removes the container. A running one requires `is_forced`.
    pub async fn remove(
        &self,
        control: &Control,
        is_forced: bool,
        with_volumes: bool,
    ) -> Result<(), ControlError> {
        if let Kind::Standalone(container) = &self.kind {
            return Ok(control.engine.remove(container.id, is_forced, with_volumes).await?);
        }
        if self.run().is_some() {
            if !is_forced {
                return Err(ControlError::Conflict(format!(
                    "cannot remove container \"{}\": container is running: stop the container \
                     before removing or force remove",
                    self.id
                )));
            }
            self.stop(control, Some(SIGKILL), None).await?;
            // The cluster must learn the exit status before the container is gone.
            sleep(REPORT_DELAY).await;
        }
        let removed = control.engine.supervisor().remove(self.state.run).await;
        removed.map_err(|error| ControlError::internal(&error))
    }

    /// Creates an image from the container's files. A container that was already paused stays paused.
    pub async fn commit(
        &self,
        control: &Control,
        change: bramble_images::Change,
        names: BTreeSet<ImageName>,
        pauses: bool,
    ) -> Result<Digest, ControlError> {
        let rootfs = self.rootfs_name(control).await?;
        let (supervisor, run) =
            (control.engine.supervisor(), self.running().ok().filter(|_| pauses));
        if let Some(run) = run {
            supervisor.pause(run, true).await.map_err(|error| ControlError::internal(&error))?;
        }
        let image = control.images.commit(&rootfs, change, names.clone()).await;
        if let Some(run) = run
            && let Err(error) = supervisor.pause(run, false).await
        {
            tracing::warn!(%run, %error, "failed to unpause a container after a commit");
        }
        let image = image.map_err(|error| ControlError::internal(&error))?;
        crate::images::edit::publish_tags(control, image.digest, &names).boxed().await;
        Ok(image.digest)
    }
}

/// Waits until a task's container has exited.
fn exit_code(control: &Control, id: ContainerId) -> impl Future<Output = i32> + use<> {
    let supervisor = control.engine.supervisor().clone();
    async move {
        match supervisor.wait(id).await {
            Some(ContainerState::Exited(exit)) => exit.code,
            Some(_) => 127,
            None => 0,
        }
    }
}
