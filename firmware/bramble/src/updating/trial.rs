//! The trial of a new system: noticed at the daemon's start, watched, kept or given up.

use std::{
    convert::Infallible,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Result;
use bramble_agent::Agent;
use bramble_cluster::{Command, DesiredState, chain};
use bramble_containers::ContainerState;
use bramble_control::NodeError;
use bramble_host::{
    Places, Sources,
    update::{Ledger, Reboot, choose_try_boot},
};
use bramble_manager::Manager;
use bramble_network::uplink::Status;
use bramble_node::CurrentAgent;
use tokio::sync::watch;
use tracing::{error, info, warn};

use super::{
    Updating, failed,
    health::{HEALTHY, Health, PATIENCE, answers, patience},
    now,
};

/// How often the daemon may start in a trial.
const STARTS_MAX: u32 = 5;
/// Between two looks at the health of a trial.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// How long the API may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// How the daemon started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Started {
    /// Whether what runs is on trial.
    is_trial: bool,
    /// How often it started in this trial.
    starts: u32,
    /// Whether it noticed that a trial is over.
    has_ended: bool,
    /// Whether an OS on trial could start the next trial boot.
    can_update: bool,
}

impl Updating {
    /// Gives up what runs on trial: the old slot boots.
    async fn give_up(&self, reason: String) -> Result<(), NodeError> {
        self.changing(move |this| {
            let mut ledger = Ledger::read(&this.0.data_dir);
            ledger.fail(reason, now());
            // Even if the data folder refuses: the reboot is what matters.
            if let Err(error) = ledger.write(&this.0.data_dir) {
                warn!(error = chain(&error), "failed to record why the update failed");
            }
            this.reboot(Reboot::Plain)
        })
        .await
    }

    /// Watches over a trial until it is kept or given up; returns whether one has just ended.
    /// `health` is asked again and again.
    async fn watch_trial<Look>(
        &self,
        started: Started,
        patience: Duration,
        health: impl Fn() -> Look,
    ) -> Result<bool, NodeError>
    where
        Look: Future<Output = Health>,
    {
        let Started { is_trial, starts, has_ended, .. } = started;
        if !is_trial {
            return Ok(has_ended);
        }
        if starts > STARTS_MAX {
            self.give_up(format!("the daemon exited {STARTS_MAX} times")).await?;
            return Ok(false);
        }
        info!("this OS is in a trial boot");
        let begun = Instant::now();
        let mut healthy_since = None;
        loop {
            let missing = health().await.missing();
            let since = healthy_since.get_or_insert_with(Instant::now);
            match missing {
                None if since.elapsed() >= HEALTHY => {
                    self.commit().await?;
                    return Ok(true);
                }
                None => {}
                Some(reason) if begun.elapsed() >= patience => {
                    self.give_up(reason.to_owned()).await?;
                    return Ok(false);
                }
                Some(_) => healthy_since = None,
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Writes down that the daemon started, and in what. Before the API answers: whoever saw the old
    /// slot back, and not that its trial is over, would try the update again.
    pub(crate) async fn start(&self) -> Result<Started, NodeError> {
        if self.0.appliance.is_none() {
            return Ok(Started::default());
        }
        self.changing(Self::note_start).await
    }

    fn note_start(&self) -> Result<Started, NodeError> {
        let (appliance, mut card) = self.open()?;
        let is_default = card.default_slot().map_err(|error| failed(&error))? == appliance.slot;
        let mut ledger = Ledger::read(&self.0.data_dir);
        let is_news = ledger.started(appliance.slot, is_default, now());
        if is_news {
            ledger.write(&self.0.data_dir).map_err(|error| failed(&error))?;
        }
        if let Some(failure) = &ledger.failure {
            warn!(version = %failure.version, reason = failure.reason, "an OS update was rolled back");
        }
        let has_ended = is_news && ledger.trial.is_none();
        let starts = ledger.trial.map_or(0, |trial| trial.starts);
        let can_update =
            is_default || choose_try_boot(&mut card, &Sources::default()).is_available();
        Ok(Started { is_trial: !is_default, starts, has_ended, can_update })
    }
}

/// Watches over a trial, if there is one, and lets the board take tasks again that was drained for
/// it. Then there is nothing more to do, for ever. The board's API answers at `socket`.
///
/// # Errors
/// Never: what goes wrong is told, and the next reset brings the old slot back.
pub(crate) async fn watch(
    updating: Updating,
    started: Result<Started, NodeError>,
    manager: Manager,
    agent: CurrentAgent,
    network: Option<watch::Receiver<Status>>,
    socket: PathBuf,
) -> Result<Infallible> {
    let has_its_data =
        !updating.0.appliance.as_ref().is_some_and(|appliance| appliance.data_is_temporary);
    let can_update = started.as_ref().is_ok_and(|started| started.can_update);
    let health = || async {
        let agent = agent.get();
        Health {
            has_its_data,
            can_update,
            has_network: network.as_ref().is_none_or(|it| !it.borrow().addresses.is_empty()),
            is_member: agent.is_some() && manager.leader().is_some(),
            answers: answers(&socket, ANSWER_WITHIN).await,
            has_its_tasks: agent.is_some_and(has_its_tasks),
        }
    };
    let patience = patience(&Places::default().command_line());
    let watched = async { updating.watch_trial(started?, patience, health).await };
    match watched.await {
        Ok(false) => {}
        Ok(true) => {
            let begun = Instant::now();
            while let Err(error) = activate(&manager).await {
                if begun.elapsed() >= PATIENCE {
                    warn!(%error, "failed to reactivate this node after draining it for an update");
                    break;
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        }
        Err(error) => error!(%error, "failed to evaluate the trial boot"),
    }
    std::future::pending().await
}

/// Lets this board take tasks again, if it was drained for the update.
async fn activate(manager: &Manager) -> Result<()> {
    let command = Command::ActivateAfterUpdate { id: manager.node_id() };
    let outcomes = manager.propose(vec![command]).await?;
    outcomes.into_iter().try_for_each(|outcome| Ok(outcome.map(|_| ())?))
}

/// Whether every container whose task is to run does.
fn has_its_tasks(agent: &Agent) -> bool {
    agent.containers().iter().all(|local| {
        let is_wanted =
            local.task.as_ref().is_some_and(|task| task.desired == DesiredState::Running);
        !is_wanted || matches!(local.status.state, ContainerState::Running { .. })
    })
}
