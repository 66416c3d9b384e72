//! The chat services that a webhook's URL identifies: their bodies, limits and mentions.

use hyper::Uri;
use serde_json::{Value, json};

use super::payload::Payload;

/// A service that has mentions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Chat {
    Discord,
    Slack,
    Telegram,
}

/// The body of a webhook. Other servers than chat services get the payload unchanged.
pub(super) fn body(url: &str, template: &str, payload: &Payload) -> Result<String, &'static str> {
    let uri: Uri = url.parse().unwrap_or_default();
    let Some(chat) = Chat::of(&uri) else { return payload.render(template) };
    let payload = payload.map_text(|text| chat.neutralize(text));
    // Slack's workflows take the default body's keys as their variables.
    let is_workflow = chat == Chat::Slack && !uri.path().starts_with("/services/");
    if !template.is_empty() || is_workflow {
        return payload.render(template);
    }
    Ok(chat.default_body(&uri, &payload).to_string())
}

impl Chat {
    fn of(uri: &Uri) -> Option<Self> {
        let host = uri.host()?.to_ascii_lowercase();
        let labels: Vec<&str> = host.trim_end_matches('.').split('.').collect();
        match labels.as_slice() {
            [.., "discord" | "discordapp", "com"] => Some(Self::Discord),
            [.., "slack" | "slack-gov", "com"] => Some(Self::Slack),
            ["api", "telegram", "org"] => Some(Self::Telegram),
            _ => None,
        }
    }

    /// A zero-width space breaks a mention. Image digests stay intact, so that they can be copied.
    fn neutralize(self, text: &str) -> String {
        let text = text.replace('@', "@\u{200b}");
        let text = match self {
            Self::Discord => text.replace("<!", "<\u{200b}!"),
            Self::Slack => text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
            // In a template with markup, a link to a user is a mention.
            Self::Telegram => text.replace("](", "]\u{200b}(").replace('<', "‹"),
        };
        let mut parts = text.split("@\u{200b}sha256:");
        let mut restored = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let is_digest = restored.ends_with(|letter: char| letter.is_ascii_alphanumeric());
            restored.extend([if is_digest { "@" } else { "@\u{200b}" }, "sha256:", part]);
        }
        restored
    }

    fn default_body(self, uri: &Uri, payload: &Payload) -> Value {
        match self {
            Self::Discord if uri.path().ends_with("/slack") => json!({"text": fit(payload, 2_000)}),
            Self::Discord => {
                let content = fit(&payload.map_text(escape_markdown), 2_000);
                json!({"content": content, "allowed_mentions": {"parse": []}})
            }
            Self::Slack => json!({"text": fit(payload, 4_000), "mrkdwn": false}),
            Self::Telegram => {
                let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
                let id = query.find(|(name, _)| name == "chat_id").map(|(_, id)| id.into_owned());
                json!({"chat_id": id.unwrap_or_default(), "text": fit(payload, 4_096)})
            }
        }
    }
}

fn escape_markdown(text: &str) -> String {
    let escape = |text: String, mark: char| text.replace(mark, &format!("\\{mark}"));
    "\\*_~`|[".chars().fold(text.to_owned(), escape)
}

/// The title, message and link. A limit in bytes holds however a service counts characters.
fn fit(payload: &Payload, bytes_max: usize) -> String {
    let mut text = format!("{}\n{}", payload.title, payload.message);
    let has_room = payload.url.len() < bytes_max / 2;
    let link = if has_room { format!("\n{}", payload.url) } else { String::new() };
    if text.len() + link.len() > bytes_max {
        while text.len() + '…'.len_utf8() + link.len() > bytes_max {
            text.pop();
        }
        text.push('…');
    }
    text + &link
}

#[cfg(test)]
mod tests {
    use bramble_cluster::notifications::Message;

    use super::*;

    #[test]
    fn only_chat_services_get_short_text_without_mentions() {
        let title = "@everyone <!here> <@1> web@sha256:0".to_owned();
        let message = Message { title, body: "ü".repeat(5_000), ..Message::default() };
        let payload = Payload::new(&message, "");
        for (url, key, limit) in [
            ("https://discord.com/api/webhooks/1/a", "content", 2_000),
            ("https://hooks.slack.com/services/a", "text", 4_000),
            ("https://api.telegram.org/bot1:a/sendMessage?chat_id=1", "text", 4_096),
        ] {
            for template in ["", r#"{"content": "{{title}}", "text": "{{title}}"}"#] {
                let sent: Value = body(url, template, &payload).unwrap().parse().unwrap();
                let text = sent[key].as_str().unwrap();
                assert!(text.len() <= limit && text.contains("web@sha256:0"), "{text}");
                assert!(!["@e", "<!", "@1"].iter().any(|mention| text.contains(mention)), "{text}");
            }
        }
        assert_eq!(
            body("https://discord.com.test/message?token=a", "", &payload),
            payload.render("")
        );
    }
}
