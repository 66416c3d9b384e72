//! Notification channels, the problems that were announced on them, and the undelivered messages.
//!
//! One command records an announcement and queues its message, so an election neither repeats nor
//! loses it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Timestamp};

/// The state of notifications. It exists only while there is a channel.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notifications {
    /// The channels, by name.
    pub channels: BTreeMap<String, Channel>,
    /// The errors of the channels that keep failing.
    pub failures: BTreeMap<String, String>,
    /// The record of announcements.
    pub ledger: Ledger,
    /// The queued messages, oldest first, each with the channels that have not accepted it yet.
    pub outbox: Vec<(Message, BTreeSet<String>)>,
}

/// A destination. Everything but its kind is secret. Unused fields are empty.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    /// The protocol.
    pub kind: ChannelKind,
    /// The topic, endpoint or mail server.
    pub url: String,
    /// The user to log in as.
    pub username: String,
    /// That user's password or, without a user, a bearer token.
    pub password: String,
    /// The sender of an email.
    pub from: String,
    /// The recipients of an email.
    pub to: Vec<String>,
    /// The JSON body of a webhook, with placeholders.
    pub template: String,
    /// Additional trusted certificates, in PEM.
    pub ca: String,
}

/// The protocol of a channel. Variants are only ever appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChannelKind {
    /// A topic on an ntfy server.
    #[default]
    Ntfy,
    /// An HTTP POST with a JSON body.
    Webhook,
    /// SMTP.
    Email,
    /// A dead-man ping, which gets a periodic request and no messages.
    Ping,
}

/// The problems and results that have been announced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// Counts the changes; 0 until the leader has first checked the cluster.
    pub revision: u64,
    /// The open problems, by key.
    pub problems: BTreeMap<String, Announced>,
    /// The keys of the update results that the state still holds.
    pub results: BTreeSet<String>,
}

/// A problem as it was announced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announced {
    /// Its title.
    pub title: String,
    /// Whether it was critical.
    pub is_critical: bool,
    /// The keys of its consequences.
    pub consequences: BTreeSet<String>,
}

/// One notification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Stays the same when the delivery is repeated.
    pub id: String,
    /// When it was created.
    pub at: Timestamp,
    /// What it reports.
    pub event: MessageEvent,
    /// The key of the problem or result.
    pub key: String,
    /// One line.
    pub title: String,
    /// Plain text.
    pub body: String,
    /// The path segments of its dashboard page.
    pub page: Vec<String>,
}

/// What a message reports. Variants are only ever appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageEvent {
    /// A requested test.
    #[default]
    Test,
    /// A problem that can wait.
    Warning,
    /// An urgent problem.
    Critical,
    /// The end of a problem.
    Resolved,
    /// A successful update.
    Updated,
    /// A failed update.
    UpdateFailed,
}

/// A change to notifications. Variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotificationCommand {
    /// Adds a channel, or replaces one and keeps its queue.
    SetChannel(String, Box<Channel>),
    /// Removes a channel and its queue.
    RemoveChannel(String),
    /// Replaces the ledger with its next revision, and queues messages for all channels.
    Announce(Ledger, Vec<Message>),
    /// Takes the message with an ID off a channel's queue.
    Dequeue(String, String),
    /// Sets or clears the error of a channel.
    SetFailure(String, Option<String>),
}

impl Notifications {
    /// The names of the channels that get messages.
    pub fn recipients(&self) -> impl Iterator<Item = &String> {
        self.channels.iter().filter(|(_, it)| it.kind != ChannelKind::Ping).map(|(name, _)| name)
    }

    /// The undelivered messages of a channel, oldest first.
    pub fn queue(&self, channel: &str) -> impl Iterator<Item = &Message> {
        self.outbox.iter().filter(move |(_, names)| names.contains(channel)).map(|(it, _)| it)
    }
}

impl Channel {
    /// The values that no log or report may show.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        let texts = [&self.url, &self.password, &self.template, &self.from, &self.username];
        self.to.iter().chain(texts).filter(|text| !text.is_empty())
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Channel").field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl ChannelKind {
    /// Its name in the CLI and in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ntfy => "ntfy",
            Self::Webhook => "webhook",
            Self::Email => "email",
            Self::Ping => "ping",
        }
    }
}

impl ClusterState {
    /// The state of notifications, which is empty without a channel.
    pub fn notifications(&self) -> &Notifications {
        static UNUSED: Notifications = Notifications {
            channels: BTreeMap::new(),
            failures: BTreeMap::new(),
            ledger: Ledger { revision: 0, problems: BTreeMap::new(), results: BTreeSet::new() },
            outbox: Vec::new(),
        };
        self.notifications.as_deref().unwrap_or(&UNUSED)
    }
}
