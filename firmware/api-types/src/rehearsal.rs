//! What would become of the cluster without some of its boards, as the leader tells it.

use serde::{Deserialize, Serialize};

/// What would become of the cluster without some of its boards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rehearsal {
    /// The host names of the boards that are taken for lost.
    pub lost: Vec<String>,
    /// What it comes to, in a sentence or two.
    pub answer: String,
    /// Whether everything would run on, with all of its data.
    pub is_fine: bool,
    /// How many managers there are.
    pub managers: usize,
    /// How many of them would be left.
    pub managers_left: usize,
    /// Whether those could decide anything.
    pub has_quorum: bool,
    /// How many more could be lost after that, one after the other.
    pub spare_managers: usize,
    /// Tasks that would run on another board.
    pub moves: Vec<Move>,
    /// Tasks that would run nowhere.
    pub waits: Vec<Wait>,
    /// Tasks that would end with their board: each board has its own.
    pub ends: Vec<String>,
    /// Volumes that would be out of reach.
    pub volumes: Vec<Volume>,
    /// Images of tasks that would move, which no other board has. It would have to pull them.
    pub images: Vec<String>,
}

/// A task that would run on another board.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Move {
    /// `web.2`
    pub task: String,
    /// The host name of the board that it is on.
    pub from: String,
    /// That of the one that it would run on.
    pub to: String,
    /// The volume whose data it would have to do without.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub without: Option<String>,
}

/// A task that would run nowhere.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wait {
    /// `web.2`
    pub task: String,
    /// Why.
    pub reason: String,
}

/// A volume that would be out of reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Volume {
    /// Its name.
    pub name: String,
    /// The host name of the board that has it.
    pub board: String,
    /// The services that use it.
    pub services: Vec<String>,
    /// The bytes of its files, if its board could tell.
    pub size: Option<u64>,
    /// When its last backup was made; empty is never, as far as is known.
    pub backup: String,
}
