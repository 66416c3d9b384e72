//! A message as its receivers see it.

use bramble_cluster::notifications::{Message, MessageEvent};
use serde::{Serialize, de::IgnoredAny};
use serde_json::{Value, json};

/// The default body of a webhook. Its fields are the placeholders of a template.
#[derive(Clone, Serialize)]
pub(super) struct Payload {
    pub(super) id: String,
    event: &'static str,
    severity: &'static str,
    key: String,
    pub(super) title: String,
    pub(super) message: String,
    pub(super) url: String,
    time: String,
}

impl Payload {
    pub(super) fn new(message: &Message, dashboard: &str) -> Self {
        let Message { id, at, event, key, title, body, page } = message.clone();
        let (event, severity) = match event {
            MessageEvent::Test => ("test", "info"),
            MessageEvent::Warning => ("problem", "warning"),
            MessageEvent::Critical => ("problem", "critical"),
            MessageEvent::Resolved => ("resolved", "info"),
            MessageEvent::Updated => ("update", "info"),
            MessageEvent::UpdateFailed => ("update", "warning"),
        };
        let encode = |it: &String| form_urlencoded::byte_serialize(it.as_bytes()).collect();
        let page = page.iter().map(encode).collect::<Vec<String>>().join("/").replace('+', "%20");
        let url = format!("{dashboard}/#/{page}");
        let time = jiff::Timestamp::from_second((at.as_millis() / 1_000).cast_signed());
        let time = time.unwrap_or_default().to_string();
        Self { id, event, severity, key, title, message: body, url, time }
    }

    /// A copy with `change` applied to the fields that can hold users' text.
    pub(super) fn map_text(&self, change: impl Fn(&str) -> String) -> Self {
        Self {
            key: change(&self.key),
            title: change(&self.title),
            message: change(&self.message),
            ..self.clone()
        }
    }

    /// The JSON body. Values are escaped, and are not searched for further placeholders.
    pub(super) fn render(&self, template: &str) -> Result<String, &'static str> {
        let fields = json!(self);
        if template.is_empty() {
            return Ok(fields.to_string());
        }
        let (mut body, mut rest) = (String::new(), template);
        while let Some((text, after)) = rest.split_once("{{") {
            let (name, after) = after.split_once("}}").unwrap_or_default();
            let quoted = fields.get(name.trim()).map(Value::to_string).ok_or(
                "invalid placeholder: expected {{title}}, {{message}}, {{url}}, {{event}}, \
                 {{severity}}, {{key}}, {{id}} or {{time}}",
            )?;
            body.extend([text, &quoted[1..quoted.len() - 1]]);
            rest = after;
        }
        Ok(body + rest)
    }
}

pub(super) fn check_template(template: &str) -> Result<(), String> {
    let text = || "x".to_owned();
    let sample =
        Message { id: text(), key: text(), title: text(), body: text(), ..Message::default() };
    let body = Payload::new(&sample, "").render(template)?;
    serde_json::from_str::<IgnoredAny>(&body).map(drop).map_err(|error| {
        let line = error.line();
        format!("invalid template on line {line}: expected JSON, with placeholders inside strings")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped_in_templates_and_links() {
        let (title, page) = ("\"}\\\n{{url}} ü".to_owned(), vec!["a/b c+#".to_owned()]);
        let message = Message { title: title.clone(), page, ..Message::default() };
        let body = Payload::new(&message, "").render(r#"{"a": {"b": "{{ title }}|{{url}}"}}"#);
        let body: Value = serde_json::from_str(&body.unwrap()).unwrap();
        assert_eq!(body, json!({"a": {"b": title + "|/#/a%2Fb%20c%2B%23"}}));
    }
}
