//! Tracks container exits and applies restart policies.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Duration,
};

use bramble_cluster::{ContainerId, chain};
use bramble_containers::{ContainerExit, ContainerState, Health, now};
use bramble_planner::restart::{FinishedRun, restart_after, starts_with_node};
use bramble_threads::JoinSet;
use tokio::time::sleep;

use crate::{
    container::{Container, Phase},
    engine::{Engine, generate_run_id},
    error::EngineError,
    event::Event,
    id::Id,
};

/// The exit code of a container that went down with its node.
const UNOBSERVED_EXIT_CODE: i32 = 255;
/// A marker directory that the supervisor removes at startup. If it exists, the previous daemon's
/// containers may still be running.
const BOOT_MARKER: &str = "engine";

impl Engine {
    /// Keeps the records current and applies restart policies until the future is dropped.
    /// Containers keep running after that.
    pub async fn supervise(self) -> ! {
        let mut runs = self.supervisor().containers();
        self.recover().await;
        // The task is aborted when this future is dropped.
        let mut health = JoinSet::new();
        health.spawn(self.clone().emit_health_events());
        let (mut jobs, mut in_progress) = (JoinSet::new(), BTreeSet::new());
        loop {
            runs.borrow_and_update();
            for container in self.list().into_iter().filter(|it| self.has_exited(it)) {
                if in_progress.insert(container.id) {
                    let engine = self.clone();
                    jobs.spawn(async move {
                        engine.check_exit(container.id).await;
                        container.id
                    });
                }
            }
            tokio::select! {
                changed = runs.changed() => if changed.is_err() {
                    // The supervisor is gone, so the daemon is about to exit.
                    std::future::pending::<()>().await;
                },
                () = self.inner.wake.notified() => {}
                Some(done) = jobs.join_next(), if !jobs.is_empty() => match done {
                    Ok(id) => drop(in_progress.remove(&id)),
                    Err(error) => {
                        tracing::error!(%error, "container supervision failed");
                        in_progress.clear();
                    }
                },
            }
        }
    }

    /// Emits an event when a container becomes healthy or unhealthy.
    async fn emit_health_events(self) -> ! {
        let mut health_statuses = self.supervisor().health_statuses();
        let mut before: BTreeMap<ContainerId, Health> = BTreeMap::new();
        loop {
            let found: BTreeMap<ContainerId, Health> = health_statuses
                .borrow_and_update()
                .iter()
                .map(|(id, it)| (*id, it.health))
                .collect();
            for container in self.list() {
                let run = container.state.run;
                let status = match found.get(&run) {
                    Some(Health::Healthy) => "healthy",
                    Some(Health::Unhealthy) => "unhealthy",
                    _ => continue,
                };
                if before.get(&run) != found.get(&run) {
                    self.emit(Event::of(&container, format!("health_status: {status}")));
                }
            }
            before = found;
            if health_statuses.changed().await.is_err() {
                // The supervisor is gone, so the daemon is about to exit.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Resumes after a daemon restart, or applies the restart policies after a reboot.
    async fn recover(&self) {
        let marker = self.supervisor().layout().bundles().join(BOOT_MARKER);
        let has_rebooted = !marker.is_dir();
        if let Err(error) = fs::create_dir_all(&marker) {
            tracing::warn!(%error, "failed to write the boot marker; the next daemon start will be treated as a \
                 reboot");
        }
        let live: BTreeSet<ContainerId> = self
            .list()
            .into_iter()
            .filter(|it| it.is_running() && self.status(it.state.run).is_some())
            .map(|it| it.state.run)
            .collect();
        self.networks().recover(|run| live.contains(&run)).await;
        for container in self.list() {
            if has_rebooted {
                let engine = self.clone();
                bramble_threads::spawn(
                    async move { engine.recover_after_reboot(&container).await },
                );
            } else if container.state.phase == Phase::Restarting {
                self.restart_later(
                    container.id,
                    Duration::from_millis(container.state.restart_delay),
                );
            } else if container.state.phase == Phase::Created && container.host.auto_remove {
                // The client that created it lost its connection and will not return.
                self.remove_abandoned(container.id).await;
            }
        }
    }

    /// Recovers a container after a reboot, when nothing is running.
    async fn recover_after_reboot(&self, container: &Container) {
        let id = container.id;
        let was_running = matches!(container.state.phase, Phase::Running | Phase::Restarting);
        if container.host.auto_remove {
            return self.remove_abandoned(id).await;
        }
        let recovery = async {
            let guard = self.lock(id).await?;
            if was_running {
                self.record_exit(container, unobserved_exit(container), None).await?;
            }
            let run = FinishedRun {
                code: container.state.exit_code,
                was_stopped: container.state.was_stopped,
                restarts: container.state.restarts,
                ..FinishedRun::default()
            };
            let was_started = container.state.phase != Phase::Created;
            if !was_started || !starts_with_node(container.restart_rule(), &run, was_running) {
                return Ok(());
            }
            // Allow other operations on the container while waiting for its networks.
            drop(guard);
            self.networks().wait_for_network(container.endpoints.keys()).await;
            let _guard = self.lock(id).await?;
            match self.get(id)?.is_running() {
                true => Ok(()),
                false => self.run(id).await,
            }
        };
        if let Err(error) = recovery.await {
            tracing::warn!(%id, error = chain(&error), "failed to start a container at boot");
        }
    }

    async fn remove_abandoned(&self, id: Id) {
        let removed = async {
            let _guard = self.lock(id).await?;
            self.remove_stopped(id, true).await
        };
        if let Err(error) = removed.await {
            tracing::warn!(%id, error = chain(&error), "failed to clean up a container");
        }
    }

    /// Whether a container that is recorded as running has exited.
    fn has_exited(&self, container: &Container) -> bool {
        let status = self.status(container.state.run);
        container.is_running() && !status.is_some_and(|it| it.state.is_live())
    }

    async fn check_exit(&self, id: Id) {
        let check = async {
            let guard = self.lock(id).await?;
            let container = self.get(id)?;
            if !self.has_exited(&container) {
                return Ok(());
            }
            let run = container.state.run;
            let exit = match self.status(run).map(|status| status.state) {
                Some(ContainerState::Exited(exit)) => exit,
                _ => unobserved_exit(&container),
            };
            let state = &container.state;
            let ended = FinishedRun {
                code: exit.code,
                length: exit.at.since(exit.started_at),
                was_stopped: state.was_stopped,
                restarts: state.restarts,
                delay: Duration::from_millis(state.restart_delay),
            };
            let restart = restart_after(container.restart_rule(), &ended);
            self.record_exit(&container, exit, restart).await?;
            match restart {
                Some(delay) => self.restart_later(id, delay),
                None if container.host.auto_remove && !state.skips_auto_remove => {
                    self.remove_stopped(id, true).await?;
                }
                None => {}
            }
            drop(guard);
            Ok::<_, EngineError>(())
        };
        match check.await {
            Ok(()) | Err(EngineError::NotFound { .. }) => {}
            Err(error) => {
                tracing::warn!(%id, error = chain(&error), "failed to handle a container's exit")
            }
        }
    }

    /// Records a run's exit and releases its resources.
    async fn record_exit(
        &self,
        container: &Container,
        exit: ContainerExit,
        restart: Option<Duration>,
    ) -> Result<(), EngineError> {
        let id = container.id;
        let saved = self.change(id, |container| {
            let state = &mut container.state;
            (state.exit_code, state.is_out_of_memory) = (exit.code, exit.is_out_of_memory);
            (state.finished_at, state.is_paused) = (Some(exit.at), false);
            (state.pid, state.run) = (0, generate_run_id());
            state.phase = if restart.is_some() { Phase::Restarting } else { Phase::Exited };
            if let Some(delay) = restart {
                state.restart_delay = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
            }
        });
        let saved = saved.await;
        if exit.is_out_of_memory {
            self.emit(Event::of(container, "oom"));
        }
        let length = exit.at.since(exit.started_at).as_secs();
        let died = Event::of(container, "die").with("exitCode", exit.code);
        self.emit(died.with("execDuration", length));
        self.notify_exit(id, exit.code);
        if exit.code != 0 && !container.state.was_stopped && !container.host.auto_remove {
            let (logs, name) = (self.runtime().logs(), id.to_string());
            let log = self.supervisor().layout().persistent_log(&name);
            if let Err(error) =
                bramble_threads::blocking(move || logs.record_failure(&log, name)).await
            {
                tracing::warn!(%id, %error, "failed to keep the last lines of a container");
            }
        }
        self.release(container.state.run).await;
        saved.map(drop)
    }

    /// Restarts a container after `delay`, unless its phase changes first.
    fn restart_later(&self, id: Id, delay: Duration) {
        let engine = self.clone();
        bramble_threads::spawn(async move {
            sleep(delay).await;
            let started = async {
                let endpoints = engine.get(id)?.endpoints.clone();
                engine.networks().wait_for_network(endpoints.keys()).await;
                let _guard = engine.lock(id).await?;
                if engine.get(id)?.state.phase != Phase::Restarting {
                    return Ok(());
                }
                engine.change(id, |container| container.state.restarts += 1).await?;
                engine.run(id).await
            };
            match started.await {
                Ok(()) | Err(EngineError::NotFound { .. }) => {}
                Err(error) => {
                    tracing::warn!(%id, error = chain(&error), "failed to restart a container");
                }
            }
        });
    }
}

/// The exit of a container that the supervisor has no record of.
fn unobserved_exit(container: &Container) -> ContainerExit {
    let started_at = container.state.started_at.unwrap_or_default();
    ContainerExit { code: UNOBSERVED_EXIT_CODE, is_out_of_memory: false, started_at, at: now() }
}
