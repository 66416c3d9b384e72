//! The response of `GET /bramble/why`.

use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// The explanation of an object's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Why {
    /// The type of the object.
    pub kind: WhyKind,
    /// Its ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The explanation, in one sentence.
    pub answer: String,
    /// Whether it is in its desired state.
    pub is_fine: bool,
    /// The supporting facts, most relevant first.
    pub facts: Vec<Fact>,
    /// The leader's recent decisions about it, oldest first.
    pub decisions: Vec<Decision>,
    /// The problems that affect it, grouped by cause.
    pub problems: Vec<crate::problem::Problem>,
}

open_enum! {
    /// The type of an explained object.
    pub enum WhyKind {
        Cluster = "cluster",
        Stack = "stack",
        Service = "service",
        Task = "task",
        Node = "board",
        Volume = "volume",
        Route = "route",
    }
}

/// A fact that supports an explanation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Fact {
    /// The task or node that it concerns.
    pub about: String,
    /// The statement without its subject, such as `is drained`.
    pub text: String,
}

/// A decision of the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct Decision {
    /// Its time.
    pub at: String,
    /// The decision and its reason.
    pub text: String,
}
