//! Sensor readings. They travel with heartbeats and never enter the log.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A node's current sensor readings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Vitals")]
pub struct SensorReadings {
    /// CPU usage since the last reading, in thousandths of all cores.
    pub cpu_permille: u32,
    /// Non-reclaimable memory in use, in bytes.
    pub memory_used_bytes: u64,
    /// Total memory, in bytes.
    pub memory_total_bytes: u64,
    /// The CPU temperature in thousandths of a degree Celsius; `None` without a sensor.
    pub temperature_millicelsius: Option<i32>,
    /// Bytes in use on the file system that holds its data.
    pub disk_used_bytes: u64,
    /// The size of that file system, in bytes.
    pub disk_total_bytes: u64,
    /// The time since boot.
    pub uptime: Duration,
}
