//! The leader's part: it commits the planner's announcements, and runs a sender for each channel.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_cluster::{
    ClusterState,
    notifications::{Channel, ChannelKind, Message, NotificationCommand},
    settings::NOTIFY_PING_INTERVAL,
};
use bramble_planner::{
    notifications::{Announcer, Observation},
    problems,
};
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, timeout};

use super::{
    commit,
    notifier::{Notifier, backoff},
    set_failure,
};
use crate::{Control, ControlError, health};

/// The minimum time between evaluations.
const PAUSE: Duration = Duration::from_secs(1);
/// Some problems begin or end without a change of the state.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// The consecutive failures that raise a health warning.
const FAILURES_MAX: u32 = 4;

pub(super) async fn run(
    control: &Control,
    warn: &(dyn Fn(Vec<String>) + Sync),
) -> Result<!, ControlError> {
    tokio::select! {
        ended = announce(control) => ended,
        ended = run_senders(control, warn) => ended,
    }
}

async fn announce(control: &Control) -> Result<!, ControlError> {
    let (mut states, started) = (control.cluster.states.clone(), Instant::now());
    let mut announcer = Announcer::default();
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let (now, elapsed) = ((control.cluster.now)(), started.elapsed());
        let command = announcer.plan(
            Observation { state: &state, problems: &health::current(control), now, elapsed },
            |key| problems::is_settled(&state, now, elapsed, key),
        );
        drop(state);
        if let Some(command) = command {
            commit(control, command).await?;
        }
        sleep(PAUSE).await;
        if !announcer.is_waiting() {
            timeout(POLL_INTERVAL, states.changed()).await.unwrap_or(Ok(()))?;
        }
    }
}

async fn run_senders(
    control: &Control,
    warn: &(dyn Fn(Vec<String>) + Sync),
) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    let (mut running, mut senders) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        for (name, channel) in &state.notifications().channels {
            if running.insert(name.clone()) {
                senders.push(serve(control, name.clone(), channel.clone()).boxed());
            }
        }
        let failures = state.notifications().failures.iter();
        warn(failures.map(|(name, error)| format!("failed to notify {name}: {error}")).collect());
        drop(state);
        tokio::select! {
            changed = states.changed() => changed?,
            Some(name) = senders.next() => drop(running.remove(&name?)),
        }
    }
}

/// Sends to a channel until it is replaced or removed, then returns its name.
async fn serve(control: &Control, name: String, channel: Channel) -> Result<String, ControlError> {
    let mut states = control.cluster.states.clone();
    let is_removed =
        |it: &Arc<ClusterState>| it.notifications().channels.get(&name) != Some(&channel);
    let sender = Sender { control, name: &name, courier: Notifier::new(control, &channel) };
    let sending = match channel.kind {
        ChannelKind::Ping => sender.ping().boxed(),
        _ => sender.drain().boxed(),
    };
    tokio::select! {
        biased;
        gone = states.wait_for(is_removed) => drop(gone?),
        Err(error) = sending => return Err(error),
    }
    Ok(name)
}

struct Sender<'a> {
    control: &'a Control,
    name: &'a str,
    courier: Notifier<'a>,
}

impl Sender<'_> {
    async fn drain(self) -> Result<!, ControlError> {
        let mut states = self.control.cluster.states.clone();
        loop {
            let next = states.borrow_and_update().notifications().queue(self.name).next().cloned();
            let Some(message) = next else {
                states.changed().await?;
                continue;
            };
            self.deliver(&message, Duration::MAX).await?;
            let dequeue = NotificationCommand::Dequeue(self.name.to_owned(), message.id.clone());
            commit(self.control, dequeue).await?;
            states
                .wait_for(|it| it.notifications().queue(self.name).next() != Some(&message))
                .await?;
        }
    }

    async fn ping(self) -> Result<!, ControlError> {
        let mut states = self.control.cluster.states.clone();
        loop {
            let interval = states.borrow().settings().duration(NOTIFY_PING_INTERVAL);
            self.deliver(&Message::default(), interval).await?;
            let changed = states
                .wait_for(|state| state.settings().duration(NOTIFY_PING_INTERVAL) != interval);
            timeout(interval, changed).await.ok().transpose()?;
        }
    }

    /// Retries until the server accepts the message, or has rejected its content repeatedly.
    async fn deliver(&self, message: &Message, pause_max: Duration) -> Result<(), ControlError> {
        let (mut states, mut failures) = (self.control.cluster.states.clone(), 0);
        while let Err(error) = self.courier.send(message).await {
            failures += 1;
            if failures >= FAILURES_MAX {
                set_failure(self.control, self.name, Some(error.reason)).await?;
                if error.is_rejected {
                    return Ok(());
                }
            }
            // A successful test clears the failure, which ends the pause.
            let is_failing =
                |it: &ClusterState| it.notifications().failures.contains_key(self.name);
            let was_failing = is_failing(&states.borrow());
            let tested = states.wait_for(|state| was_failing && !is_failing(state));
            timeout(backoff(failures).min(pause_max), tested).await.ok().transpose()?;
        }
        set_failure(self.control, self.name, None).await
    }
}
