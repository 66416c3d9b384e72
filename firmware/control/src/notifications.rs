//! Notifications: the operations on channels, which run on the leader, and their controllers.
//!
//! # Invariants
//! - A message is committed before it is sent, and is delivered at least once. The exception is a
//!   lost quorum, which each node with a copy of the state reports from memory.
//! - Each channel has its own sender, and nothing waits for one.
//! - No response, error or log line contains a channel's address or credentials.

mod channel;
mod chat;
mod controller;
mod email;
mod notifier;
mod payload;
mod quorum;
mod reply;
mod request;

use std::{net::IpAddr, sync::Arc};

use bramble_api_types::notifications::{ChannelRequest, ListedChannel, ListedChannels};
use bramble_cluster::{
    ClusterState, Feature,
    notifications::{Channel, Message, NotificationCommand},
};

use self::notifier::Notifier;
use crate::{Control, ControlError, leader_loop, random::random};

/// Sends notifications while the cluster has a channel. `warn` replaces the health warnings.
///
/// # Errors
/// If the manager stops.
pub async fn run(
    control: Arc<Control>,
    warn: impl Fn(Vec<String>) + Send + Sync,
) -> Result<!, ControlError> {
    let mut states = control.cluster.states.clone();
    loop {
        states.wait_for(|state| !state.notifications().channels.is_empty()).await?;
        let lead = || controller::run(&control, &warn);
        tokio::select! {
            Err(error) = leader_loop::run(&control.cluster, "notifications", &warn, lead) => {
                return Err(error);
            }
            Err(error) = Box::pin(quorum::run(&control)) => return Err(error),
            unused = states.wait_for(|it| it.notifications().channels.is_empty()) => drop(unused?),
        }
        warn(Vec::new());
    }
}

/// The channels and their status.
pub fn list(state: &ClusterState) -> ListedChannels {
    let all = state.notifications();
    let channels = all.channels.iter().map(|(name, channel)| ListedChannel {
        name: name.clone(),
        kind: channel.kind.into(),
        queued: all.queue(name).count(),
        error: all.failures.get(name).cloned(),
    });
    let warning = "Every channel runs on this cluster and can fail with it. Add one outside it.";
    let is_fragile =
        !all.channels.is_empty() && all.channels.values().all(|it| is_inside(state, it));
    ListedChannels {
        channels: channels.collect(),
        warnings: Vec::from_iter(is_fragile.then(|| warning.to_owned())),
        dashboard_url: notifier::dashboard_url(state, None),
    }
}

/// Tests a channel, and stores it if it works.
pub async fn add(
    control: &Control,
    name: &str,
    request: ChannelRequest,
) -> Result<(), ControlError> {
    let (state, ChannelRequest { skip_test, replace, .. }) = (control.cluster.state(), &request);
    state.require(Feature::Notifications)?;
    let channel = channel::parse(&request).map_err(ControlError::BadRequest)?;
    state.notifications().check_channel(name, &channel)?;
    if !replace && state.notifications().channels.get(name).is_some_and(|it| *it != channel) {
        return Err(ControlError::Conflict(format!(
            "channel {name} already exists: choose another name, or replace it"
        )));
    }
    if !skip_test {
        send_test(control, name, &channel).await?;
    }
    commit(control, NotificationCommand::SetChannel(name.to_owned(), Box::new(channel))).await
}

/// Removes a channel and its undelivered messages.
pub async fn remove(control: &Control, name: &str) -> Result<(), ControlError> {
    find(control, name)?;
    commit(control, NotificationCommand::RemoveChannel(name.to_owned())).await
}

/// Sends a test message. If that works, the channel's queue is retried at once.
pub async fn test(control: &Control, name: &str) -> Result<(), ControlError> {
    let sent = send_test(control, name, &find(control, name)?).await;
    let recorded = set_failure(control, name, sent.as_ref().err().map(ToString::to_string)).await;
    sent.and(recorded)
}

fn find(control: &Control, name: &str) -> Result<Channel, ControlError> {
    let channel = control.cluster.state().notifications().channels.get(name).cloned();
    channel.ok_or_else(|| ControlError::NotFound { kind: "channel", name: name.to_owned() })
}

async fn commit(control: &Control, command: NotificationCommand) -> Result<(), ControlError> {
    control.cluster.change(command.into()).await.map(drop)
}

/// Records only the start and the end of a failure, because each attempt may have another text.
async fn set_failure(
    control: &Control,
    name: &str,
    error: Option<String>,
) -> Result<(), ControlError> {
    if control.cluster.state().notifications().failures.contains_key(name) == error.is_some() {
        return Ok(());
    }
    commit(control, NotificationCommand::SetFailure(name.to_owned(), error)).await
}

async fn send_test(control: &Control, name: &str, channel: &Channel) -> Result<(), ControlError> {
    let message = Message {
        id: hex::encode(random::<8>()?),
        at: (control.cluster.now)(),
        title: "Test from Bramble".to_owned(),
        body: "Problems, recoveries and update results will arrive here.".to_owned(),
        page: vec!["settings".to_owned(), "notifications".to_owned()],
        ..Message::default()
    };
    let sent = Notifier::new(control, channel).send(&message).await;
    sent.map_err(|error| ControlError::BadRequest(format!("the test of {name} failed: {error}")))
}

/// Whether a channel's server has an address or a name of the cluster.
fn is_inside(state: &ClusterState, channel: &Channel) -> bool {
    let Some(server) = channel::server(channel) else { return false };
    let mut nodes = state.nodes().values().map(|node| &node.description);
    let name = server.host.trim_end_matches(".local");
    match server.host.parse::<IpAddr>() {
        _ if server.is_loopback() => true,
        Ok(ip) => {
            state.cluster().is_some_and(|cluster| cluster.spec.floating_ip == Some(ip))
                || nodes.flat_map(|node| &node.addresses).any(|address| address.ip() == ip)
        }
        Err(_) => {
            name == "bramble"
                || nodes.any(|node| node.hostname.eq_ignore_ascii_case(name))
                || state.routes().iter().any(|route| route.host == server.host)
        }
    }
}
