//! Runs the reporter, the commands and the leader's duties together.

use bramble_cluster::{
    chain,
    settings::{MQTT_BROKER, MQTT_COMMANDS, MQTT_PASSWORD, MQTT_URL, MQTT_USERNAME, Settings},
};
use bramble_config::{BUILTIN_BROKER_URL, Broker, MqttConfig};
use bramble_control::{leader_loop, volumes::status::Observations};
use bramble_node::Stopped;
use bramble_node::health::Source;
use tokio::sync::{mpsc, watch};

use crate::{
    builtin_broker, commands, offers::Offers, reporter::Reporter, sources::Sources,
    updates::Updates, volumes,
};

/// The number of commands that may be pending.
const COMMANDS_MAX: usize = 16;

/// Uses the broker of `bramble.toml`, or else the one in the cluster's settings.
///
/// # Errors
/// If the manager stops.
pub async fn run(file: Option<MqttConfig>, sources: Sources) -> Result<!, Stopped> {
    // A leader with its own external broker still deploys the built-in one for the other nodes.
    let builtin = file.clone().filter(|config| config.broker.is_some());
    let is_from_file = builtin.is_some();
    let warnings = [Source::Telemetry, Source::Mqtt];
    tokio::select! {
        () = follow(file, &sources, &warnings, |config| report(config, &sources)) => {}
        () = follow(builtin, &sources, &[Source::Broker], |config| host(config, is_from_file, &sources)) => {}
    }
    Err(Stopped("the manager"))
}

/// Runs `task` with `file`, or else restarts it and clears its warnings whenever the cluster's MQTT
/// settings change. Returns if the task does.
async fn follow<F: Future<Output = ()>>(
    file: Option<MqttConfig>,
    sources: &Sources,
    warnings: &[Source],
    task: impl Fn(MqttConfig) -> F,
) {
    if let Some(config) = file {
        return Box::pin(task(config)).await;
    }
    let mut settings = Settings::default();
    loop {
        let config = from_settings(&settings);
        let changed = async {
            while from_settings(&settings) == config {
                settings = sources.agent.next_settings(Some(&settings)).await;
            }
        };
        match config.clone() {
            Some(config) => tokio::select! {
                () = Box::pin(task(config)) => return,
                () = changed => {}
            },
            None => changed.await,
        }
        for source in warnings {
            sources.warnings.set(*source, Vec::new());
        }
    }
}

fn from_settings(settings: &Settings) -> Option<MqttConfig> {
    let broker = settings.get(MQTT_BROKER).map(|_| Broker::Builtin);
    let url = if broker.is_some() { BUILTIN_BROKER_URL } else { settings.get(MQTT_URL)? };
    Some(MqttConfig {
        url: url.to_owned(),
        username: settings.get(MQTT_USERNAME).map(str::to_owned),
        password: settings.get(MQTT_PASSWORD).map(str::to_owned),
        commands: settings.get(MQTT_COMMANDS) == Some("true"),
        broker,
        ..MqttConfig::default()
    })
}

/// Reports to the broker and runs its commands. Unusable settings only raise a health warning.
async fn report(config: MqttConfig, sources: &Sources) {
    let (offers, observed) = (watch::Sender::default(), watch::Sender::default());
    let (sender, queue) = mpsc::channel(COMMANDS_MAX);
    let reporter =
        Reporter::new(&config, sources, offers.subscribe(), observed.subscribe(), sender);
    tokio::select! {
        Err(error) = reporter.run() => sources.warnings.add(Source::Telemetry, chain(&error)),
        never = commands::run(&sources.control, &offers, queue) => match never {},
        () = lead(sources, &offers, &observed) => return,
    }
    std::future::pending().await
}

/// On the leader, deploys the built-in broker.
async fn host(config: MqttConfig, is_from_file: bool, Sources { control, warnings, .. }: &Sources) {
    let warn = |texts| warnings.set(Source::Broker, texts);
    let maintain = || builtin_broker::maintain(&config, is_from_file, control, &warn);
    drop(leader_loop::run(&control.cluster, "[mqtt] broker", &warn, maintain).await);
}

/// On the leader, offers updates and polls resyncs.
async fn lead(
    Sources { control, warnings, .. }: &Sources,
    offers: &watch::Sender<Offers>,
    observed: &watch::Sender<Observations>,
) {
    let cluster = &control.cluster;
    let updates = Updates { control, offers, warnings };
    let warn = |texts| warnings.set(Source::OsUpdates, texts);
    let observe = || async {
        tokio::select! {
            ended = updates.run() => ended,
            ended = volumes::poll(control, observed) => ended,
        }
    };
    tokio::select! {
        _ = leader_loop::run(cluster, "[mqtt] updates", &warn, observe) => {}
        _ = leader_loop::on_takeover(cluster, || drop(offers.send_replace(Offers::default()))) => {}
    }
}
