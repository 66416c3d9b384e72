//! Polls the node's sensors.

use std::time::Duration;

use bramble_cluster::SensorReadings;
use bramble_host::Sensors;
use bramble_threads::JoinSet;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};

use crate::error::AgentError;

/// The sensor polling interval.
const SENSOR_INTERVAL: Duration = Duration::from_secs(10);

/// Reads the sensors now, and then periodically.
pub(crate) fn spawn_sensor_task(
    tasks: &mut JoinSet<Result<!, AgentError>>,
    mut sensors: Sensors,
) -> watch::Receiver<SensorReadings> {
    let (sender, readings) = watch::channel(sensors.read());
    tasks.spawn(watch_sensors(sensors, sender));
    readings
}

async fn watch_sensors(
    mut sensors: Sensors,
    readings: watch::Sender<SensorReadings>,
) -> Result<!, AgentError> {
    let mut ticks = interval(SENSOR_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    loop {
        ticks.tick().await;
        readings.send_replace(sensors.read());
    }
}
