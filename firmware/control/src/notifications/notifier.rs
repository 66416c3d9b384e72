//! One attempt to deliver a message.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bramble_cluster::{
    ClusterState, DASHBOARD_PORT, counted,
    notifications::{Channel, ChannelKind, Message},
    settings::NOTIFY_DASHBOARD_URL,
};
use bramble_http::{Client, Connector};
use futures_util::FutureExt;
use hyper::StatusCode;
use tokio::time::timeout;

use super::{channel, email, payload::Payload, request};
use crate::Control;

/// Shorter than a forwarding node's timeout for a test request.
const TIMEOUT: Duration = Duration::from_secs(20);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// A message older than this includes its age.
const LATE_MINUTES: usize = 10;
/// Shorter values are not redacted, because they would match unrelated parts of an error.
const SECRET_BYTES_MIN: usize = 4;

/// Sends to one channel.
pub(super) struct Notifier<'a> {
    control: &'a Control,
    channel: &'a Channel,
    /// The address to link to, unless one is configured.
    pub(super) address: Option<IpAddr>,
}

/// A message was not accepted.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct DeliveryError {
    pub(super) reason: String,
    /// Whether the server objects to the content, so that it may accept the next message.
    pub(super) is_rejected: bool,
}

impl<'a> Notifier<'a> {
    pub(super) const fn new(control: &'a Control, channel: &'a Channel) -> Self {
        Self { control, channel, address: None }
    }

    /// Sends a message. A ping ignores it.
    pub(super) async fn send(&self, message: &Message) -> Result<(), DeliveryError> {
        let sent = timeout(TIMEOUT, self.transmit(message).boxed()).await;
        let sent = sent.unwrap_or_else(|_| Err("the server did not respond".to_owned().into()));
        sent.map_err(|error| DeliveryError { reason: self.redact(&error.reason), ..error })
    }

    /// Whether the server accepts a connection.
    pub(super) async fn is_reachable(&self) -> bool {
        match channel::server(self.channel) {
            Some(server) if self.channel.kind == ChannelKind::Email => {
                let connecting = bramble_http::connect(&server.host, server.port);
                matches!(timeout(TIMEOUT, connecting).await, Ok(Ok(_)))
            }
            _ => self.connector().reaches(self.channel.url.parse().unwrap_or_default()).await,
        }
    }

    fn connector(&self) -> Connector {
        let authorities = channel::authorities(self.channel);
        self.control.images.registries().connector().with_authorities(&authorities)
    }

    async fn transmit(&self, message: &Message) -> Result<(), DeliveryError> {
        let (cluster, channel) = (&self.control.cluster, self.channel);
        let dashboard = dashboard_url(&cluster.state(), self.address);
        let mut payload = Payload::new(message, &dashboard);
        let minutes = (cluster.now)().since(message.at).as_secs() / 60;
        if let Ok(minutes @ LATE_MINUTES..) = usize::try_from(minutes) {
            let (count, unit) =
                if minutes < 120 { (minutes, "minute") } else { (minutes / 60, "hour") };
            payload.message += &format!("\n\nThis message is {} late.", counted(count, unit));
        }
        if channel.kind == ChannelKind::Email {
            let server = channel::server(channel).ok_or_else(|| "invalid URL".to_owned())?;
            let sent = email::send(&self.connector(), &server, channel, &payload).await;
            return sent.map_err(|error| DeliveryError {
                is_rejected: email::is_about_content(&error),
                reason: email::describe(error),
            });
        }
        let request = request::build(channel, message.event, &payload)?;
        let sent = Client::new(self.connector()).send(request).await;
        check_status(sent.map_err(|it| format!("cannot reach the server: {}", it.source))?.status())
    }

    fn redact(&self, reason: &str) -> String {
        let host = channel::server(self.channel).map(|server| server.host);
        let secrets = self.channel.secrets().chain(&host).filter(|it| it.len() >= SECRET_BYTES_MIN);
        let reason = reason.replace(char::is_control, " ");
        secrets.fold(reason, |reason, secret| reason.replace(secret, "[redacted]"))
    }
}

impl From<String> for DeliveryError {
    fn from(reason: String) -> Self {
        Self { reason, is_rejected: false }
    }
}

/// The configured address of the dashboard, or that of `node`, or one that survives a failover.
pub(super) fn dashboard_url(state: &ClusterState, node: Option<IpAddr>) -> String {
    let floating_ip = state.cluster().and_then(|cluster| cluster.spec.floating_ip);
    match (state.settings().get(NOTIFY_DASHBOARD_URL), node.or(floating_ip)) {
        (Some(url), _) => url.trim_end_matches('/').to_owned(),
        (None, Some(ip)) => format!("https://{}", SocketAddr::new(ip, DASHBOARD_PORT)),
        (None, None) => format!("https://bramble.local:{DASHBOARD_PORT}"),
    }
}

/// The pause after consecutive failures.
pub(super) fn backoff(failures: u32) -> Duration {
    Duration::from_secs(2_u64.saturating_pow(failures)).min(BACKOFF_MAX)
}

/// A redirect is not followed, because it could lead the credentials to another server.
fn check_status(status: StatusCode) -> Result<(), DeliveryError> {
    let hint = match status.as_u16() {
        200..=299 => return Ok(()),
        300..=399 => ": use the URL that it redirects to",
        401 | 403 => ": check the login or token",
        404 | 405 => ": check the URL",
        _ => "",
    };
    let is_rejected = matches!(status.as_u16(), 400 | 413 | 422);
    Err(DeliveryError { reason: format!("the server returned {status}{hint}"), is_rejected })
}
