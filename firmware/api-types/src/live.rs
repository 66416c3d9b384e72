//! What the live stream says of boards, services and tasks: what a person looks at, as short as it can be said.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A line: what became different since the one before. The first one tells everything.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The cluster's time, in milliseconds; so are all times below.
    pub at: u64,
    /// What is new or different, by its kind and id: `board 1x…`, `readings 1x…`, `service …`, `task …`.
    pub put: BTreeMap<String, Value>,
    /// What is there no longer.
    pub gone: Vec<String>,
}

/// The cluster itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    /// Whether anybody leads.
    pub has_quorum: bool,
}

/// A board that wants to join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Applicant {
    /// The digest of its key.
    pub id: String,
    /// What it calls itself.
    pub name: String,
    /// From where it asks.
    pub address: String,
    /// Whether it was let in, and has yet to hear of it.
    pub is_admitted: bool,
}

/// A board.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Board {
    /// Its id.
    pub id: String,
    /// Its host name.
    pub name: String,
    /// `leader`, `manager` or `worker`.
    pub role: String,
    /// `active`, `pause` or `drain`.
    pub availability: String,
    /// `ready`, `down` or `unknown`.
    pub state: String,
    /// Since when.
    pub since: u64,
    /// Why.
    pub message: String,
    /// Whether it went by itself.
    pub has_left: bool,
    /// Where it is.
    pub addresses: Vec<String>,
    /// `arm64`, `amd64`.
    pub architecture: String,
    /// Its firmware's.
    pub version: String,
    /// What it needs a person for.
    pub problems: Option<String>,
}

/// What a board's sensors say.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Readings {
    /// How busy its processors are, all together.
    pub cpu_percent: f64,
    /// Memory in use that could not be given to somebody else.
    pub memory_used_bytes: u64,
    /// Memory there is.
    pub memory_total_bytes: u64,
    /// Its processor's temperature, if it has a sensor.
    pub temperature_celsius: Option<f64>,
    /// Bytes in use on the file system that holds its data.
    pub disk_used_bytes: u64,
    /// Bytes that file system has.
    pub disk_total_bytes: u64,
    /// How long it has been on.
    pub uptime_seconds: u64,
}

/// A service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The application that it is a part of.
    pub stack: Option<String>,
    /// What it runs.
    pub image: String,
    /// `replicated`, `global`, `replicated-job` or `global-job`.
    pub mode: String,
    /// How many of its tasks run.
    pub running: usize,
    /// How many should.
    pub desired: usize,
    /// How many of a job's have ended well.
    pub completed: usize,
    /// What it publishes.
    pub ports: Vec<Port>,
    /// Its last update.
    pub update: Option<Update>,
    /// Whether there is anything to go back to.
    pub can_roll_back: bool,
}

/// A published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Port {
    /// On the boards.
    pub published: u16,
    /// In the containers.
    pub target: u16,
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
}

/// An update of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Update {
    /// `updating`, `paused`, `completed` …
    pub state: String,
    /// Why.
    pub message: String,
}

/// A task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Task {
    /// Its id.
    pub id: String,
    /// The id of its service.
    pub service: String,
    /// The name of its service.
    pub name: String,
    /// Its number, or the id of its board if its service is global.
    pub slot: String,
    /// The id of its board, once it has one.
    pub board: Option<String>,
    /// Where it is on its way.
    pub state: String,
    /// Where it should end up.
    pub desired: String,
    /// Since when it is in its state.
    pub since: u64,
    /// What is going on.
    pub message: String,
    /// What went wrong.
    pub error: String,
    /// Its container's, once that ended.
    pub exit_code: Option<i32>,
    /// The change that made it.
    pub created: u64,
    /// When that was.
    pub created_at: u64,
    /// Why there is it: `created`, `restarted`, `updated`, `moved` or `balanced`.
    pub cause: String,
}
