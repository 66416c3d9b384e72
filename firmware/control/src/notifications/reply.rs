//! An HTTP server's reply: whether it reports a failure, and what of it may be shown.

use std::time::Duration;

use bramble_cluster::notifications::{Channel, ChannelKind};
use http_body_util::BodyExt;
use hyper::{Response, StatusCode, body::Incoming};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::request;

const BODY_BYTES_MAX: usize = 16 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
const EXCERPT_CHARACTERS: usize = 200;
/// Shorter values are not redacted, because they would match unrelated parts of an error.
pub(super) const SECRET_BYTES_MIN: usize = 4;
/// Parts of well-known URLs that their servers' errors also use.
const PUBLIC_WORDS: [&str; 4] = ["chat", "message", "token", "webhook"];

pub(super) struct Reply {
    status: StatusCode,
    /// Empty unless it arrived whole, because half a secret would escape redaction.
    body: String,
}

impl Reply {
    /// A slow or long body is ignored, so that an accepted message is not repeated.
    pub(super) async fn read(response: Response<Incoming>, deadline: Instant) -> Self {
        let status = response.status();
        let deadline = deadline.min(Instant::now() + BODY_TIMEOUT);
        let body = timeout_at(deadline, read_body(response.into_body())).await;
        Self { status, body: body.ok().flatten().unwrap_or_default() }
    }

    /// Whether the server objects to the content.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self.status.as_u16(), 400 | 413 | 422)
    }

    /// Whether Gotify 2 refused the default body. Its URL alone could be any webhook's.
    pub(super) fn needs_gotify_body(&self, channel: &Channel) -> bool {
        channel.kind == ChannelKind::Webhook
            && channel.template.is_empty()
            && channel.url.split('?').next().is_some_and(|path| path.ends_with("/message"))
            && self.status == StatusCode::BAD_REQUEST
            && self.body.contains("\"errorDescription\"")
    }

    /// A redirect is a failure, because it could lead the credentials to another server.
    pub(super) fn failure(&self, channel: &Channel) -> Option<String> {
        let json: Value = self.body.parse().unwrap_or_default();
        let hint = match self.status.as_u16() {
            200..=299 if self.body == "OK (not found)" => ": check the URL",
            200..=299 if self.body == "OK (rate limited)" => ": send less often",
            200..=299 if json["ok"].as_bool() == Some(false) => " with an error",
            200..=299 => return None,
            300..=399 => ": use the URL that it redirects to",
            401 | 403 => ": check the login or token",
            404 | 405 => ": check the URL",
            _ => "",
        };
        let reason = format!("the server returned {}{hint}", self.status);
        // JSON is decoded first, because its escapes would hide a secret.
        let text = if json.is_null() { self.body.clone() } else { values(&json).join(", ") };
        if text.is_empty() || text.starts_with('<') || self.status.is_redirection() {
            return Some(reason);
        }
        Some(format!("{reason} (reply: {})", excerpt(&text, channel)))
    }
}

async fn read_body(mut body: Incoming) -> Option<String> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame.ok()?.into_data().unwrap_or_default();
        if bytes.len() + data.len() > BODY_BYTES_MAX {
            return None;
        }
        bytes.extend_from_slice(&data);
    }
    Some(String::from_utf8(bytes).ok()?.trim().to_owned())
}

fn values(json: &Value) -> Vec<String> {
    match json {
        Value::String(text) => vec![text.clone()],
        Value::Number(number) => vec![number.to_string()],
        Value::Array(items) => items.iter().flat_map(values).collect(),
        Value::Object(fields) => fields.values().flat_map(values).collect(),
        Value::Null | Value::Bool(_) => Vec::new(),
    }
}

/// A server may quote a part of a secret, or encode its punctuation, so each word counts too.
fn secrets(channel: &Channel) -> Vec<String> {
    let mut texts = vec![channel.url.clone(), channel.username.clone(), channel.password.clone()];
    texts.extend(request::authorization(channel));
    texts.extend(values(&channel.template.parse::<Value>().unwrap_or_default()));
    for part in channel.url.split(['/', '?', '&', '=']) {
        texts.push(part.to_owned());
        texts.extend(form_urlencoded::parse(part.as_bytes()).map(|(text, _)| text.into_owned()));
    }
    let mut secrets = texts.clone();
    for text in &texts {
        secrets.push(form_urlencoded::byte_serialize(text.as_bytes()).collect());
        secrets.extend(text.split(|letter: char| !letter.is_alphanumeric()).map(str::to_owned));
    }
    secrets.retain(|secret| {
        let is_public = secret == "chat_id" || PUBLIC_WORDS.contains(&secret.as_str());
        secret.len() >= SECRET_BYTES_MIN && !is_public
    });
    secrets
}

/// Redacts before it shortens. Secrets may overlap.
fn excerpt(text: &str, channel: &Channel) -> String {
    let lowercase = text.to_ascii_lowercase();
    let mut is_secret = vec![false; text.len()];
    for secret in secrets(channel) {
        for (start, found) in lowercase.match_indices(&secret.to_ascii_lowercase()) {
            is_secret[start..start + found.len()].fill(true);
        }
    }
    let mut shown = String::new();
    for (index, letter) in text.char_indices() {
        if !is_secret[index] {
            shown.push(letter);
        } else if !shown.ends_with("[redacted]") {
            shown.push_str("[redacted]");
        }
    }
    shown.chars().take(EXCERPT_CHARACTERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successful_status_can_carry_a_failure() {
        let failure = |body: &str| {
            Reply { status: StatusCode::OK, body: body.to_owned() }.failure(&Channel::default())
        };
        assert_eq!(["", "OK", "[]", r#"{"ok": true}"#].into_iter().find_map(failure), None);
        assert!(failure("OK (not found)").unwrap().contains("not found"));
        assert!(failure(r#"{"ok": false, "error": "archived"}"#).unwrap().contains("archived"));
    }

    #[test]
    fn an_error_is_shown_without_secrets() {
        let channel = Channel {
            kind: ChannelKind::Webhook,
            url: "http://localhost/hidden/message?token=a%2Fbc".to_owned(),
            username: "me".to_owned(),
            password: "pass".to_owned(),
            ..Channel::default()
        };
        let body = r#"{"errorDescription": "bad token a\/bc HIDDEN bWU6cGFzcw"}"#.to_owned();
        let reply = Reply { status: StatusCode::BAD_REQUEST, body };
        let reason = reply.failure(&channel).unwrap();
        assert!(reason.ends_with("bad token [redacted] [redacted] [redacted])"), "{reason}");
        assert!(reply.needs_gotify_body(&channel));
        assert_eq!(excerpt(&"x".repeat(999), &channel).len(), EXCERPT_CHARACTERS);
    }
}
