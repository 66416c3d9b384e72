//! Runs the reporter, the commands and the leader's duties together.

use std::convert::Infallible;

use bramble_cluster::chain;
use bramble_config::MqttConfig;
use bramble_control::{leader_loop, os_rollout::WARNING_SOURCE, volumes::status::Observations};
use bramble_node::Stopped;
use tokio::sync::{mpsc, watch};

use crate::{
    builtin_broker, commands, offers::Offers, reporter::Reporter, sources::Sources,
    updates::Updates, volumes,
};

/// The number of commands that may be pending.
const COMMANDS_MAX: usize = 16;

/// Reports to the broker and runs its commands. Unusable settings only raise a health warning.
///
/// # Errors
/// If the manager stops.
pub async fn run(config: MqttConfig, sources: Sources) -> Result<Infallible, Stopped> {
    let (offers, observed) = (watch::Sender::default(), watch::Sender::default());
    let (sender, queue) = mpsc::channel(COMMANDS_MAX);
    let reporter =
        Reporter::new(&config, &sources, offers.subscribe(), observed.subscribe(), sender);
    tokio::select! {
        Err(error) = reporter.run() => sources.warnings.add("telemetry", chain(&error)),
        never = commands::run(&sources.control, &offers, queue) => match never {},
        ended = lead(&config, &sources, &offers, &observed) => return ended,
    }
    std::future::pending().await
}

/// On the leader, checks for updates, polls resyncs and deploys the built-in broker.
async fn lead(
    config: &MqttConfig,
    Sources { control, warnings, .. }: &Sources,
    offers: &watch::Sender<Offers>,
    observed: &watch::Sender<Observations>,
) -> Result<Infallible, Stopped> {
    let cluster = &control.cluster;
    let updates = Updates { control, url: config.updates.as_deref(), offers, warnings };
    let warn_of_updates = |texts| warnings.set(WARNING_SOURCE, texts);
    let observe = || async {
        tokio::select! {
            ended = updates.run() => ended,
            ended = volumes::poll(control, observed) => ended,
        }
    };
    let warn_of_broker = |texts| warnings.set("broker", texts);
    let maintain = || builtin_broker::maintain(config, control, &warn_of_broker);
    tokio::select! {
        _ = leader_loop::run(cluster, "[mqtt] updates", &warn_of_updates, observe) => {}
        _ = leader_loop::run(cluster, "[mqtt] broker", &warn_of_broker, maintain) => {}
        _ = leader_loop::on_takeover(cluster, || drop(offers.send_replace(Offers::default()))) => {}
    }
    Err(Stopped("the manager"))
}
