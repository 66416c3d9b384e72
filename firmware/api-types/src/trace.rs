//! The way of a request to a service, as a board tells it.

use serde::{Deserialize, Serialize};

/// The way of a request to a service, up to where it stops.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trace {
    /// The host name of the board that looked.
    pub board: String,
    /// What it looked at, in the order of the way.
    pub steps: Vec<Step>,
    /// Whether no step is broken.
    pub is_working: bool,
    /// What it comes to.
    pub verdict: String,
}

/// One thing that was looked at.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Step {
    /// `service`, `name`, `task` or `port`.
    pub part: String,
    /// What became of it.
    pub finding: Finding,
    /// What was found, and what to do about it.
    pub text: String,
    /// How long it took to connect, if that was tried with success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub microseconds: Option<u64>,
}

/// What became of a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// Requests pass.
    #[default]
    Fine,
    /// Requests pass, and there is something to know.
    Noted,
    /// Requests stop here, or some of them.
    Broken,
}
