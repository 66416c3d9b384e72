//! The progress of moves into shared folders. Only the leader that started a move knows it.

use std::collections::BTreeMap;

/// The unfinished moves, by stack.
pub type SharedMoves = BTreeMap<String, SharedMove>;

/// A move that has not succeeded yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SharedMove {
    /// It is running.
    Running,
    /// It has failed for this reason, and the application still has its own directories.
    Failed(String),
}
