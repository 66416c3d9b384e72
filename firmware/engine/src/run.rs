//! Starts, stops and signals containers.

use std::{collections::BTreeMap, io, time::Duration};

use bramble_cluster::{ContainerId, chain};
use bramble_containers::{
    CallError, Layout, NetworkMode, Owner, Refusal, StartFailure, create_host_path,
    logs::LogSource, now, signal_number,
};
use bramble_threads::blocking;
use bramble_workload::{EffectiveSpec, HostConfig, RestartPolicy, Workload, own_network};
use tokio::time::timeout;

use crate::{
    connection::join_request,
    container::{Container, MountPoint, MountType, Phase},
    engine::{Engine, generate_run_id},
    error::EngineError,
    event::Event,
    id::Id,
    wait::Condition,
};

/// The default stop grace period.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long to wait for an exit after SIGKILL before reporting an error.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// SIGKILL.
const KILL: i32 = 9;
/// The default exit code for a failed start.
const NOT_STARTED: i32 = 128;

/// Whether a request changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The state changed.
    Done,
    /// The container was already in the requested state.
    None,
}

impl Container {
    /// The container's effective spec, without the variables of its links.
    pub fn effective_spec(&self) -> EffectiveSpec {
        EffectiveSpec {
            config: self.config.clone(),
            host: self.host.clone(),
            mounts: self.mounts.iter().map(MountPoint::to_mount).collect(),
            stop_grace_period: self.config.stop_grace_period(),
        }
    }
}

impl Engine {
    /// Starts a container.
    ///
    /// # Errors
    /// If its program cannot be executed, a resource is unavailable, or it is paused.
    pub async fn start(&self, id: Id) -> Result<Change, EngineError> {
        let guard = self.lock(id).await?;
        let container = self.get(id)?;
        if container.state.is_paused {
            let reason = "cannot start a paused container, try unpause instead";
            return Err(EngineError::Conflict(reason.to_owned()));
        }
        if container.is_running() {
            return Ok(Change::None);
        }
        let reset_restarts = |container: &mut Container| {
            (container.state.restarts, container.state.restart_delay) = (0, 0);
        };
        self.change(id, reset_restarts).await?;
        let started = self.run(id).await;
        drop(guard);
        if started.is_err() && container.host.auto_remove {
            self.remove(id, true, true).await?;
        }
        started.map(|()| Change::Done)
    }

    /// Starts a run. The caller must hold the container's lock.
    pub(crate) async fn run(&self, id: Id) -> Result<(), EngineError> {
        let container = self.get(id)?;
        let started = self.prepare_and_start(&container).await;
        match started {
            Ok(pid) => {
                let container = self.change(id, |container| {
                    let state = &mut container.state;
                    (state.phase, state.pid, state.was_stopped) = (Phase::Running, pid, false);
                    (state.exit_code, state.is_out_of_memory) = (0, false);
                    (state.started_at, state.error) = (Some(now()), String::new());
                });
                let container = container.await?;
                self.emit(Event::of(&container, "start"));
                // The container may already have exited.
                self.inner.wake.notify_one();
                Ok(())
            }
            Err(error) => {
                self.release(container.state.run).await;
                let (reason, code) = (chain(&error), exit_code(&error));
                self.change(id, |container| {
                    let state = &mut container.state;
                    (state.exit_code, state.error) = (code, reason);
                    state.run = generate_run_id();
                    state.phase = match state.started_at {
                        None => Phase::Created,
                        Some(_) => Phase::Exited,
                    };
                })
                .await?;
                self.notify_exit(id, code);
                Err(error)
            }
        }
    }

    async fn prepare_and_start(&self, container: &Container) -> Result<u32, EngineError> {
        let (id, run) = (container.id, container.state.run);
        self.require_volumes(container).await?;
        create_directories(self.supervisor().layout().clone(), container).await?;
        let (rootfs, network) = tokio::join!(self.rootfs(id), self.network(container));
        let (network, rootfs) = (network?, rootfs?);
        let Container { config, host, .. } = container;
        let mut spec = container.effective_spec();
        // The container's own variables come last and take precedence.
        spec.config.env.splice(..0, self.link_variables(container));
        let workload = Workload {
            gateway: self.networks().node(run),
            peers: self.peers(host)?,
            log: Some(self.supervisor().layout().persistent_log(&id.to_string())),
            log_source: LogSource {
                id: id.to_string(),
                name: container.name.clone(),
                image_id: container.image_id.to_string(),
                image_name: config.image.clone(),
            },
            ..Workload::new(run, Owner::Standalone, spec, rootfs, network)
        };
        self.runtime().create(workload).await?;
        self.supervisor().start(run).await.map_err(|error| match error {
            CallError::Refused(Refusal::NotStarted { reason }) => {
                let (failure, reason) = StartFailure::decode(&reason);
                EngineError::NotStarted { failure, reason: reason.to_owned() }
            }
            error => error.into(),
        })
    }

    /// Sets up the requested network mode.
    async fn network(&self, container: &Container) -> Result<NetworkMode, EngineError> {
        let (run, networks) = (container.state.run, self.networks());
        Ok(match container.host.network_mode.as_str() {
            _ if container.config.network_disabled => networks.isolate(run).await?,
            "none" => networks.isolate(run).await?,
            "host" => NetworkMode::Host,
            mode => match mode.strip_prefix("container:") {
                Some(name) => self.network_of(name)?,
                None => networks.join(join_request(container)?).await?,
            },
        })
    }

    /// The network of another container.
    fn network_of(&self, name: &str) -> Result<NetworkMode, EngineError> {
        let other = self.find_running(name)?;
        if other.host.network_mode == "host" {
            return Ok(NetworkMode::Host);
        }
        let namespace = format!("/proc/{}/ns/net", other.state.pid).into();
        let linked = self.networks().container(other.state.run);
        let ip =
            linked.and_then(|linked| linked.attachments.last().map(|attachment| attachment.ip));
        Ok(own_network(namespace, ip))
    }

    /// The PIDs of the containers whose namespaces a container joins.
    fn peers(&self, host: &HostConfig) -> Result<BTreeMap<String, u32>, EngineError> {
        let modes = [&host.pid_mode, &host.ipc_mode, &host.uts_mode].into_iter();
        let names = modes.filter_map(|mode| mode.strip_prefix("container:"));
        names.map(|name| Ok((name.to_owned(), self.find_running(name)?.state.pid))).collect()
    }

    fn find_running(&self, name: &str) -> Result<std::sync::Arc<Container>, EngineError> {
        let other = self.find(name)?;
        match other.is_running() {
            true => Ok(other),
            false => {
                let reason = format!("cannot join namespace of a non running container: {name}");
                Err(EngineError::Conflict(reason))
            }
        }
    }

    /// Removes the container and the network endpoints of a run or a build step.
    pub async fn release(&self, run: ContainerId) {
        tokio::join!(self.runtime().remove(run), self.networks().disconnect(run));
    }

    /// Signals a container, kills it after `seconds`, and waits for the exit. Both arguments
    /// default to the container's settings; a negative timeout is infinite.
    ///
    /// # Errors
    /// If it does not exit after SIGKILL.
    pub async fn stop(
        &self,
        id: Id,
        signal: Option<i32>,
        seconds: Option<i64>,
    ) -> Result<Change, EngineError> {
        // Let a start in progress finish first.
        drop(self.lock(id).await?);
        let exit = self.wait(id, Condition::NextExit)?;
        if !self.get(id)?.is_running() {
            return self.cancel_restart(id).await;
        }
        let container = self.mark_stopped(id).await?;
        let run = container.state.run;
        let grace = match seconds {
            Some(seconds) => u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs),
            None => container.config.stop_grace_period().unwrap_or(DEFAULT_GRACE_PERIOD),
        };
        match signal {
            Some(signal) => ignore_missing(self.supervisor().signal(run, signal).await)?,
            // The supervisor completes the stop even if this daemon exits.
            None => ignore_missing(self.supervisor().stop(run, Some(grace)).await)?,
        }
        self.thaw(&container).await?;
        let mut exit = Box::pin(exit);
        if timeout(grace, &mut exit).await.is_err() {
            ignore_missing(self.supervisor().signal(run, KILL).await)?;
            if timeout(KILL_TIMEOUT, &mut exit).await.is_err() {
                let reason = format!("container {id} was killed but has not exited");
                return Err(EngineError::Conflict(reason));
            }
        }
        self.emit(Event::of(&container, "stop"));
        Ok(Change::Done)
    }

    /// Sends a signal to a container's PID 1.
    ///
    /// # Errors
    /// If the container is not running.
    pub async fn kill(&self, id: Id, signal: i32) -> Result<(), EngineError> {
        drop(self.lock(id).await?);
        let container = self.get(id)?;
        if !container.is_running() {
            let reason = format!("cannot kill container: {id}: container {id} is not running");
            return Err(EngineError::Conflict(reason));
        }
        let stop_signal = signal_number(&container.config.stop_signal);
        let terminates = signal == KILL || signal == stop_signal.unwrap_or(15);
        let exit = self.wait(id, Condition::NextExit)?;
        if terminates {
            self.mark_stopped(id).await?;
        }
        // Emit this first: on a busy node, the `die` event can precede the supervisor's response.
        self.emit(Event::of(&container, "kill").with("signal", signal));
        ignore_missing(self.supervisor().signal(container.state.run, signal).await)?;
        if terminates {
            self.thaw(&container).await?;
        }
        if signal == KILL {
            // Wait so that the next request sees the exit. A timeout is not an error.
            drop(timeout(KILL_TIMEOUT, exit).await);
        }
        Ok(())
    }

    /// Stops a container and starts it again.
    ///
    /// # Errors
    /// As [`Self::stop`] and [`Self::start`].
    pub async fn restart(
        &self,
        id: Id,
        signal: Option<i32>,
        seconds: Option<i64>,
    ) -> Result<(), EngineError> {
        // Suppress `--rm` for this exit.
        let skip_removal =
            |is_kept| self.change(id, move |it| it.state.skips_auto_remove = is_kept);
        skip_removal(true).await?;
        let stopped = self.stop(id, signal, seconds).await;
        let container = skip_removal(false).await?;
        stopped?;
        self.start(id).await?;
        self.emit(Event::of(&container, "restart"));
        Ok(())
    }

    /// Pauses or unpauses a container.
    ///
    /// # Errors
    /// If it is not running, or is already in the requested state.
    pub async fn pause(&self, id: Id, is_paused: bool) -> Result<(), EngineError> {
        let _guard = self.lock(id).await?;
        let container = self.get(id)?;
        let reason = match (container.is_running(), container.state.is_paused == is_paused) {
            (false, _) => format!("container {id} is not running"),
            (true, true) if is_paused => format!("container {id} is already paused"),
            (true, true) => format!("Container {id} is not paused"),
            (true, false) => String::new(),
        };
        if !reason.is_empty() {
            return Err(EngineError::Conflict(reason));
        }
        self.supervisor().pause(container.state.run, is_paused).await?;
        self.change(id, |container| container.state.is_paused = is_paused).await?;
        self.emit(Event::of(&container, if is_paused { "pause" } else { "unpause" }));
        Ok(())
    }

    /// Updates a container's resource limits and restart policy. Zero leaves a limit unchanged.
    ///
    /// # Errors
    /// If the settings are invalid or the kernel rejects them.
    pub async fn update(
        &self,
        id: Id,
        update: &HostConfig,
        policy: Option<RestartPolicy>,
    ) -> Result<(), EngineError> {
        let _guard = self.lock(id).await?;
        let container = self.get(id)?;
        if policy.as_ref().is_some_and(|it| !it.name.is_empty() && it.name != "no")
            && container.host.auto_remove
        {
            let reason = "Restart policy cannot be updated because AutoRemove is enabled for the \
                          container";
            return Err(EngineError::Conflict(reason.to_owned()));
        }
        let host = container.host.updated(update);
        // Validate the merged settings, or the next start could fail.
        let (limits, share) = (update.limits(), host.share()?);
        if container.is_running() {
            self.supervisor().limit(container.state.run, limits, share).await?;
        }
        let container = self.change(id, |container| {
            container.host = host;
            if let Some(policy) = policy.filter(|policy| !policy.name.is_empty()) {
                container.host.restart_policy = policy;
            }
        });
        let container = container.await?;
        self.emit(Event::of(&container, "update"));
        Ok(())
    }

    async fn mark_stopped(&self, id: Id) -> Result<std::sync::Arc<Container>, EngineError> {
        let container = self.get(id)?;
        match container.state.was_stopped {
            true => Ok(container),
            false => self.change(id, |container| container.state.was_stopped = true).await,
        }
    }

    /// Cancels a pending automatic restart.
    async fn cancel_restart(&self, id: Id) -> Result<Change, EngineError> {
        if self.get(id)?.state.phase != Phase::Restarting {
            return Ok(Change::None);
        }
        let _guard = self.lock(id).await?;
        self.change(id, |container| {
            if container.state.phase == Phase::Restarting {
                (container.state.phase, container.state.was_stopped) = (Phase::Exited, true);
            }
        })
        .await?;
        Ok(Change::Done)
    }

    /// Unpauses a container, because frozen processes cannot handle the stop signal.
    async fn thaw(&self, container: &Container) -> Result<(), EngineError> {
        if container.state.is_paused {
            self.supervisor().pause(container.state.run, false).await?;
            self.change(container.id, |container| container.state.is_paused = false).await?;
        }
        Ok(())
    }
}

fn ignore_missing(result: Result<(), CallError>) -> Result<(), EngineError> {
    match result {
        Err(CallError::Refused(Refusal::NotFound { .. } | Refusal::NotRunning { .. })) => Ok(()),
        result => Ok(result?),
    }
}

/// Creates missing bind mount sources, as Docker does. An appliance's root is in memory, so there
/// they are created on the data partition.
async fn create_directories(layout: Layout, container: &Container) -> Result<(), EngineError> {
    let binds = container.mounts.iter().filter(|it| it.kind == MountType::Bind && it.is_made);
    let paths: Vec<String> = binds.map(|mount| mount.source.clone()).collect();
    blocking(move || {
        for path in paths {
            let path = std::path::PathBuf::from(path);
            let created = match create_host_path(&layout, &path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    std::fs::create_dir_all(&path)
                }
                result => result,
            };
            created.map_err(|source| EngineError::File { path, source })?;
        }
        Ok(())
    })
    .await
}

/// The exit code for a failed start.
fn exit_code(error: &EngineError) -> i32 {
    let EngineError::NotStarted { failure, .. } = error else { return NOT_STARTED };
    failure.exit_code().unwrap_or(NOT_STARTED)
}
