//! `/bramble/nodes/{id}/retirement`: moving everything off a node, and removing it.

use serde::{Deserialize, Serialize};

/// The body of a request to plan or start a retirement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RetirementRequest {
    /// The ID or host name of the successor; `None` lets the cluster choose.
    pub to: Option<String>,
    /// The items of the plan's obstacles that may be left behind.
    pub abandon: Vec<String>,
}

/// What a retirement does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct RetirementPlan {
    /// The successor's host name.
    pub successor: String,
    /// Its first address, for clients that are connected to the retiring node.
    pub successor_address: String,
    /// The steps, in order.
    pub steps: Vec<String>,
    /// What cannot move. The retirement starts only if the request abandons all of these.
    pub obstacles: Vec<RetirementObstacle>,
}

/// Something that cannot move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct RetirementObstacle {
    /// Its kind and name, such as `volume shop_db`.
    pub item: String,
    /// Why it cannot move, and what to do.
    pub reason: String,
}

/// The progress of a node's retirement. A node that has been retired is not found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetirementStatus {
    /// The current step; `None` unless a retirement is in progress.
    pub activity: Option<String>,
    /// Why the last retirement has stopped.
    pub error: Option<String>,
}

/// The response of `GET /bramble/nodes/{id}/removal-plan`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemovalPlan {
    /// The data and backups that the cluster gives up with the node.
    pub losses: Vec<String>,
}
