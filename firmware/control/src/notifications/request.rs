//! The HTTP requests of ntfy, webhooks and pings.

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_cluster::notifications::{Channel, ChannelKind, MessageEvent};
use bramble_http::{Body, full_body};
use hyper::{Request, header};

use super::{chat, payload::Payload};

pub(super) fn build(
    channel: &Channel,
    event: MessageEvent,
    payload: &Payload,
) -> Result<Request<Body>, String> {
    let Channel { url, template, .. } = channel;
    let (mut request, body) = match channel.kind {
        // The app replaces a message that has the same sequence ID.
        ChannelKind::Ntfy => (
            Request::post(ntfy_url(url, event, payload)).header("X-Sequence-ID", &payload.id),
            payload.message.clone(),
        ),
        ChannelKind::Webhook => (
            Request::post(url)
                .header(header::CONTENT_TYPE, "application/json")
                .header("Idempotency-Key", &payload.id),
            chat::body(url, template, payload)?,
        ),
        _ => (Request::get(url), String::new()),
    };
    if let Some(value) = authorization(channel) {
        request = request.header(header::AUTHORIZATION, value);
    }
    request.body(full_body(body.into())).map_err(|error| error.to_string())
}

pub(super) fn authorization(channel: &Channel) -> Option<String> {
    let Channel { username, password, .. } = channel;
    if username.is_empty() {
        return (!password.is_empty()).then(|| format!("Bearer {password}"));
    }
    let login = BASE64_STANDARD.encode(format!("{username}:{password}"));
    Some(format!("Basic {login}"))
}

/// Unlike headers, the query carries any text.
fn ntfy_url(url: &str, event: MessageEvent, payload: &Payload) -> String {
    let (priority, tag) = match event {
        MessageEvent::Critical => ("high", "rotating_light"),
        MessageEvent::Warning | MessageEvent::UpdateFailed => ("default", "warning"),
        MessageEvent::Resolved | MessageEvent::Test => ("default", "white_check_mark"),
        MessageEvent::Updated => ("low", "package"),
    };
    let (topic, query) = url.split_once('?').unwrap_or((url, ""));
    let query = form_urlencoded::Serializer::new(query.to_owned())
        .extend_pairs([("title", &payload.title), ("click", &payload.url)])
        .extend_pairs([("priority", priority), ("tags", tag)])
        .finish();
    format!("{}?{query}", topic.trim_end_matches('/'))
}
