//! Notification channels.

use std::fmt;

use bramble_cluster::notifications::ChannelKind;
use serde::{Deserialize, Serialize};

use crate::open_enum::open_enum;

/// The route of the channels.
pub const NOTIFICATIONS_ROUTE: &str = "/bramble/notifications";

/// A request to add a channel.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct ChannelRequest {
    /// The protocol; required.
    pub kind: Option<ChannelKind>,
    /// The topic, endpoint or mail server.
    pub url: String,
    /// The user to log in as.
    pub username: String,
    /// That user's password or, without a user, a bearer token.
    pub password: String,
    /// The sender of an email; by default the user, or else the first recipient.
    pub from: String,
    /// The recipients of an email.
    pub to: Vec<String>,
    /// The JSON body of a webhook, with placeholders.
    pub template: String,
    /// Additional trusted certificates, in PEM.
    pub ca: String,
    /// Whether to store the channel without testing it.
    pub skip_test: bool,
    /// Whether it may replace a channel of the same name.
    pub replace: bool,
}

/// The channels, without their secrets.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "PascalCase")]
pub struct ListedChannels {
    /// The channels, by name.
    pub channels: Vec<ListedChannel>,
    /// Weaknesses of the setup.
    pub warnings: Vec<String>,
    /// The address that messages link to.
    pub dashboard_url: String,
}

/// The status of a channel.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "PascalCase")]
pub struct ListedChannel {
    /// Its name.
    pub name: String,
    /// Its protocol.
    pub kind: ChannelProtocol,
    /// The number of undelivered messages.
    pub queued: usize,
    /// Why it keeps failing.
    pub error: Option<String>,
}

open_enum! {
    /// The protocol of a listed channel.
    pub enum ChannelProtocol from ChannelKind {
        Ntfy = "ntfy",
        Webhook = "webhook",
        Email = "email",
        Ping = "ping",
    }
}

impl fmt::Debug for ChannelRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ChannelRequest").field("kind", &self.kind).finish_non_exhaustive()
    }
}
