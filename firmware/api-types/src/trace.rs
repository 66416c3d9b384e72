//! The response of `GET /bramble/network/trace`.

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// The path of a request to a service, up to where it fails.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Trace {
    /// The hostname of the node that traced it.
    pub board: String,
    /// The checks, in the order of the path.
    pub steps: Vec<Step>,
    /// Whether no step is broken.
    pub is_working: bool,
    /// The conclusion.
    pub verdict: String,
}

/// One check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "TraceStep"))]
#[serde(default)]
pub struct Step {
    /// The part of the path that it checks.
    pub part: PathPart,
    /// Its result.
    pub finding: Finding,
    /// The finding and its remedy.
    pub text: String,
    /// The connection time, if a probe succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub microseconds: Option<u64>,
}

open_enum! {
    /// A part of the path to a service.
    pub enum PathPart {
        Service = "service",
        Name = "name",
        Task = "task",
        Port = "port",
        Firewall = "firewall",
    }
}

/// The result of a check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// Requests pass.
    #[default]
    Fine,
    /// Requests pass, with a remark.
    Noted,
    /// Some or all requests fail here.
    Broken,
}
