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
use bramble_http::{Body, Client, Connector};
use futures_util::FutureExt;
use hyper::Request;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    channel, email,
    payload::Payload,
    reply::{Reply, SECRET_BYTES_MIN},
    request,
};
use crate::Control;

/// Shorter than a forwarding node's timeout for a test request.
const TIMEOUT: Duration = Duration::from_secs(20);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// A message older than this includes its age.
const LATE_MINUTES: usize = 10;
const GOTIFY_TEMPLATE: &str = r#"{"title": "{{title}}", "message": "{{message}}\n{{url}}"}"#;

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
        let deadline = Instant::now() + TIMEOUT;
        let sent = timeout_at(deadline, self.transmit(message, deadline).boxed()).await;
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

    async fn transmit(&self, message: &Message, deadline: Instant) -> Result<(), DeliveryError> {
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
        let mut reply = self.exchange(request, deadline).await?;
        if reply.needs_gotify_body(channel) {
            let gotify = Channel { template: GOTIFY_TEMPLATE.to_owned(), ..channel.clone() };
            let request = request::build(&gotify, message.event, &payload)?;
            reply = self.exchange(request, deadline).await?;
        }
        let Some(reason) = reply.failure(channel) else { return Ok(()) };
        Err(DeliveryError { reason, is_rejected: reply.is_rejection() })
    }

    async fn exchange(&self, request: Request<Body>, deadline: Instant) -> Result<Reply, String> {
        let client = Client::new(self.connector());
        let sent = client.send(request).await;
        let response =
            sent.map_err(|error| format!("cannot reach the server: {}", error.source))?;
        Ok(Reply::read(response, deadline).await)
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
    let floating_ip = state.usable_floating_ip();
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
