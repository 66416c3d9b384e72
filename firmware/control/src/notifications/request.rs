//! The HTTP requests of ntfy, webhooks and pings.

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_cluster::notifications::{Channel, ChannelKind, MessageEvent};
use bramble_http::{Body, full_body};
use hyper::{Request, header};

use super::payload::Payload;

pub(super) fn build(
    channel: &Channel,
    event: MessageEvent,
    payload: &Payload,
) -> Result<Request<Body>, String> {
    let Channel { url, username, password, template, .. } = channel;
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
            payload.render(template)?,
        ),
        _ => (Request::get(url), String::new()),
    };
    if !username.is_empty() {
        let login = BASE64_STANDARD.encode(format!("{username}:{password}"));
        request = request.header(header::AUTHORIZATION, format!("Basic {login}"));
    } else if !password.is_empty() {
        request = request.header(header::AUTHORIZATION, format!("Bearer {password}"));
    }
    request.body(full_body(body.into())).map_err(|error| error.to_string())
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
