//! Reports a lost quorum and its return. Without a leader nothing can be committed, so each manager
//! and the standby sends its own messages.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use bramble_cluster::{
    notifications::{Channel, ChannelKind, Message},
    settings::NOTIFY_RESOLVE_DELAY,
};
use bramble_manager::Leadership;
use bramble_planner::{notifications, problems};
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::time::{sleep, timeout};

use super::notifier::{Notifier, backoff};
use crate::{Control, ControlError, health};

/// The time for a node whose own network was down to find its cluster again. The leader has already
/// reported that node.
const REJOIN_TIME: Duration = Duration::from_secs(15);
/// The attempts to deliver a recovery, which take about an hour.
const RECOVERY_ATTEMPTS: u32 = 20;

pub(super) async fn run(control: &Control) -> Result<!, ControlError> {
    let (mut leadership, mut reports) =
        (control.cluster.leadership.clone(), FuturesUnordered::new());
    let mut running = BTreeSet::new();
    loop {
        if is_lost(control, &leadership.borrow_and_update()) {
            for (name, channel) in control.cluster.state().notifications().channels.clone() {
                if channel.kind != ChannelKind::Ping && running.insert(name.clone()) {
                    let task = async move { report(control, &name, &channel).await.map(|()| name) };
                    reports.push(task.boxed());
                }
            }
        }
        tokio::select! {
            changed = leadership.changed() => changed?,
            Some(name) = reports.next() => drop(running.remove(&name?)),
        }
    }
}

fn is_lost(control: &Control, view: &Leadership) -> bool {
    let node = &control.cluster.node;
    view.quorum_lost.is_some() && (view.voters.contains(node) || view.learners.contains(node))
}

/// Whether the quorum stays lost, or stays present, for a period.
async fn stays(control: &Control, lost: bool, period: Duration) -> Result<bool, ControlError> {
    let mut leadership = control.cluster.leadership.clone();
    let changed = leadership.wait_for(|view| is_lost(control, view) != lost);
    Ok(timeout(period, changed).await.ok().transpose()?.is_none())
}

/// Follows one outage. A channel that missed its start gets no recovery either.
async fn report(control: &Control, name: &str, channel: &Channel) -> Result<(), ControlError> {
    let cluster = &control.cluster;
    let Some(lost) = announce(control, channel).await? else { return Ok(()) };
    let mut leadership = cluster.leadership.clone();
    while !stays(control, false, cluster.state().settings().duration(NOTIFY_RESOLVE_DELAY)).await? {
        leadership.wait_for(|view| !is_lost(control, view)).await?;
    }
    let message = sign(control, notifications::recovery(&lost.key, &lost.title));
    for failures in 1..=RECOVERY_ATTEMPTS {
        let channel = cluster.state().notifications().channels.get(name).cloned();
        let Some(channel) = channel else { break };
        if Notifier::new(control, &channel).send(&message).await.is_ok() {
            break;
        }
        sleep(backoff(failures)).await;
    }
    Ok(())
}

/// Returns the delivered message, or `None` if the quorum came back first.
async fn announce(control: &Control, channel: &Channel) -> Result<Option<Message>, ControlError> {
    let (state, since) = (control.cluster.state(), (control.cluster.now)());
    let (mut pause, mut failures) = (notifications::quorum_delay(&state), 0);
    // Every attempt has the same ID, so that a receiver can drop a repetition.
    let id = sign(control, Message::default()).id;
    // `bramble.local` needs a leader, so the link leads to this node.
    let mut notifier = Notifier::new(control, channel);
    let own = state.node(control.cluster.node).and_then(|it| it.description.addresses.first());
    notifier.address = own.map(SocketAddr::ip);
    while stays(control, true, pause).await? {
        if notifier.is_reachable().await && stays(control, true, REJOIN_TIME).await? {
            let problem = problems::no_quorum(&state, since, &health::peers(control).await);
            let message =
                Message { id: id.clone(), ..sign(control, notifications::announcement(&problem)) };
            match notifier.send(&message).await {
                Ok(()) => return Ok(Some(message)),
                Err(error) => tracing::warn!(%error, "failed to report the lost quorum"),
            }
        }
        failures += 1;
        pause = backoff(failures);
    }
    Ok(None)
}

fn sign(control: &Control, message: Message) -> Message {
    let (state, node, at) =
        (control.cluster.state(), control.cluster.node, (control.cluster.now)());
    let hostname = state.node(node).map_or("a manager", |node| &node.description.hostname);
    let body = format!("{}\n\nReported by {hostname}.", message.body);
    Message { id: format!("{}-{node}", at.as_millis()), at, body, ..message }
}
