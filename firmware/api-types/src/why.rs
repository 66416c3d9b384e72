//! Why something is as it is, as the leader tells it.

use serde::{Deserialize, Serialize};

/// Why something is as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Why {
    /// `service`, `task` or `board`.
    pub kind: String,
    /// Its id.
    pub id: String,
    /// What people call it.
    pub name: String,
    /// The answer, in one sentence.
    pub answer: String,
    /// Whether it is as people want it.
    pub is_fine: bool,
    /// What the answer follows from, the most telling first.
    pub facts: Vec<Fact>,
    /// What the leader decided about it lately, the oldest first.
    pub decisions: Vec<Decision>,
}

/// Something that an answer follows from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fact {
    /// The task or the board that it is about.
    pub about: String,
    /// What is so, without its subject: `is drained`.
    pub text: String,
}

/// What the leader decided.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Decision {
    /// When.
    pub at: String,
    /// What, and why.
    pub text: String,
}
