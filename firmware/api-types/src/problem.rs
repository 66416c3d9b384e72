//! The response of `GET /bramble/problems`.

use serde::{Deserialize, Serialize};

/// Everything that needs attention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProblemList {
    /// The problems, most urgent first.
    pub problems: Vec<Problem>,
}

/// One cause, with everything that follows from it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// Identifies it while it lasts.
    pub key: String,
    /// Its kind, such as `crash_loop`.
    pub kind: String,
    /// The object at fault.
    pub subject: Subject,
    /// `critical`, `warning` or `info`.
    pub severity: String,
    /// When it began, in milliseconds since the Unix epoch.
    pub since: u64,
    /// A short headline.
    pub title: String,
    /// The explanation, in sentences.
    pub cause: String,
    /// The error of a task, or empty.
    pub detail: String,
    /// The remedies, best first.
    pub remedies: Vec<Remedy>,
    /// The problems that it causes.
    pub consequences: Vec<Consequence>,
    /// Its page in the dashboard, as a URL fragment.
    pub link: String,
    /// The ID of the task whose log shows the cause.
    pub task: Option<String>,
    /// Whether it is an expected part of maintenance or of a recovery.
    pub is_planned: bool,
}

/// The object that a problem is about.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Subject {
    /// `cluster`, `node`, `stack`, `service`, `volume` or `certificate`.
    pub kind: String,
    /// Its ID, or its name if it has none.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The stack that it belongs to.
    pub stack: Option<String>,
}

/// An action that addresses a problem.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Remedy {
    /// The action, such as `view_logs`.
    pub action: String,
    /// The action's target: a node's ID, or another object's name.
    pub target: String,
    /// The text of its button.
    pub label: String,
    /// The command, quoted for a shell.
    pub command: String,
}

/// A secondary problem, which is resolved together with its cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consequence {
    /// The key that it would have as an independent problem.
    pub key: String,
    /// The affected object.
    pub subject: Subject,
    /// A short headline.
    pub text: String,
}

impl Problem {
    /// Its subject, and those of its consequences.
    pub fn subjects(&self) -> impl Iterator<Item = &Subject> {
        [&self.subject].into_iter().chain(self.consequences.iter().map(|it| &it.subject))
    }
}
