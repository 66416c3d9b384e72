//! Removes applications' passwords and stacks' mounted files from JSON for read-only credentials.
//!
//! A long password is replaced in every string. A short one may be an ordinary word, so it is
//! replaced only in variables, commands and configs. Where the passwords are unknown, those fields
//! are masked entirely.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use bramble_cluster::STACK_LABEL;
use bytes::Bytes;
use serde_json::{Deserializer, Value};
use tokio::time::timeout;

use crate::{
    Control, ControlError,
    confidential::{Confidential, longest_first},
    leader,
    peer::{Call, QUERY_TIMEOUT},
};

/// The route at which other nodes read the leader's [`Confidential`] values.
pub const ROUTE: &str = "/bramble/confidential";

const MASK: &str = "********";
/// The length from which a password does not occur by chance. Generated ones are longer.
const LONG_BYTES: usize = 16;
/// The keys of variables, commands and health checks, in an object that has its stack's label.
const SPEC_KEYS: [&str; 7] = ["Env", "Args", "Command", "Cmd", "Entrypoint", "Test", "Output"];
/// The keys of command lines in `top` and in an exec, which do not name their stack.
const PROCESS_KEYS: [&str; 3] = ["Processes", "entrypoint", "arguments"];
/// The actions of events that end in a command line.
const EXEC_ACTIONS: [&str; 2] = ["exec_create: ", "exec_start: "];
/// The key of a config's content.
const DATA_KEY: &str = "Data";
/// The key of a container's ID. A container can outlive its stack and its task.
const CONTAINER_KEY: &str = "Id";

/// The confidential values in this node's state. A worker has none.
pub async fn local(control: &Arc<Control>) -> Confidential {
    let control = Arc::clone(control);
    bramble_threads::blocking(move || {
        Confidential::read(&control.cluster.state(), &control.cluster.service_cache.confidential)
    })
    .await
}

/// Redacts one or more whole JSON documents. Runs on any node.
pub async fn redact(control: &Arc<Control>, json: Bytes) -> Result<Bytes, ControlError> {
    // Other responses must not wait for a leader.
    let confidential =
        if describes_process(&json) { current(control).await } else { local(control).await };
    bramble_threads::blocking(move || redact_documents(&confidential, json)).await
}

/// The leader's values, because this node may run a task that its own state does not have.
async fn current(control: &Arc<Control>) -> Confidential {
    let own = async { Ok(local(control).await) };
    let query = leader::run::<Confidential>(control, Call::get(ROUTE), own);
    match timeout(QUERY_TIMEOUT, query).await {
        Ok(Ok(confidential)) => confidential,
        Ok(Err(ControlError::Standalone)) => local(control).await,
        Ok(Err(_)) | Err(_) => Confidential { is_complete: false, ..local(control).await },
    }
}

fn describes_process(json: &[u8]) -> bool {
    let text = String::from_utf8_lossy(json);
    SPEC_KEYS.iter().chain(&PROCESS_KEYS).any(|key| has_key(&text, key))
        || EXEC_ACTIONS.iter().any(|action| text.contains(*action))
}

fn has_key(json: &str, key: &str) -> bool {
    json.contains(&format!("\"{key}\":"))
}

/// Whether parsing is worthwhile. Most responses have nothing to hide.
fn may_be_confidential(confidential: &Confidential, json: &[u8]) -> bool {
    let text = String::from_utf8_lossy(json);
    let occurs = |password: &String| {
        let quoted = Value::from(password.as_str()).to_string();
        text.contains(&quoted[1..quoted.len() - 1])
    };
    !confidential.is_complete
        || has_key(&text, DATA_KEY)
        || has_key(&text, CONTAINER_KEY)
        || confidential.passwords().any(occurs)
}

fn redact_documents(confidential: &Confidential, json: Bytes) -> Result<Bytes, ControlError> {
    if !may_be_confidential(confidential, &json) {
        return Ok(json);
    }
    let long = longest_first(confidential.passwords().filter(|text| text.len() >= LONG_BYTES));
    let mut redactor = Redactor { confidential, long, has_changed: false };
    let mut lines = Vec::new();
    for document in Deserializer::from_slice(&json).into_iter::<Value>() {
        let mut document = document.map_err(|error| ControlError::internal(&error))?;
        redactor.visit(&mut document, None, &Rule::Replace(Vec::new()));
        lines.push(document.to_string());
    }
    if !redactor.has_changed {
        return Ok(json);
    }
    if json.ends_with(b"\n") {
        lines.push(String::new());
    }
    Ok(Bytes::from(lines.join("\n")))
}

/// What to hide in a string, in addition to the long passwords.
enum Rule<'a> {
    /// These passwords.
    Replace(Vec<&'a str>),
    /// All of it.
    Mask,
}

struct Redactor<'a> {
    confidential: &'a Confidential,
    long: Vec<&'a str>,
    has_changed: bool,
}

impl<'a> Redactor<'a> {
    fn visit(&mut self, value: &mut Value, stack: Option<&str>, rule: &Rule<'_>) {
        match value {
            Value::String(text) => {
                match EXEC_ACTIONS.iter().find(|action| text.starts_with(**action)) {
                    Some(action) if matches!(rule, Rule::Replace(_)) => {
                        let rule = self.process_rule();
                        self.hide(text, action.len(), &rule);
                    }
                    _ => self.hide(text, 0, rule),
                }
            }
            Value::Array(items) => {
                for item in items {
                    self.visit(item, stack, rule);
                }
            }
            Value::Object(_) => self.visit_object(value, stack, rule),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn visit_object(&mut self, object: &mut Value, stack: Option<&str>, rule: &Rule<'_>) {
        let label = stack_label(object);
        let stack = label.as_deref().or(stack);
        let name = object.get("Name").and_then(Value::as_str).unwrap_or_default().to_owned();
        let Value::Object(fields) = object else { return };
        for (key, value) in fields.iter_mut() {
            let key = key.as_str();
            if key == DATA_KEY && value.is_string() {
                self.hide_config(value, stack, &name);
            } else if key == "Env" && value.is_array() {
                self.hide_variables(value, stack);
            } else if SPEC_KEYS.contains(&key) {
                let rule = self.stack_rule(stack);
                self.visit(value, stack, &rule);
            } else if PROCESS_KEYS.contains(&key) {
                let rule = self.process_rule();
                self.visit(value, stack, &rule);
            } else {
                self.visit(value, stack, rule);
            }
        }
    }

    fn stack_rule(&self, stack: Option<&str>) -> Rule<'a> {
        let Some(stack) = stack else { return Rule::Replace(Vec::new()) };
        let confidential: &'a Confidential = self.confidential;
        match confidential.stacks.get(stack).filter(|values| values.has_all_passwords()) {
            Some(values) => Rule::Replace(longest_first(values.passwords.iter())),
            None => Rule::Mask,
        }
    }

    fn process_rule(&self) -> Rule<'a> {
        let confidential: &'a Confidential = self.confidential;
        if confidential.is_complete {
            Rule::Replace(longest_first(confidential.passwords()))
        } else {
            Rule::Mask
        }
    }

    /// Keeps the names of the variables.
    fn hide_variables(&mut self, variables: &mut Value, stack: Option<&str>) {
        let rule = self.stack_rule(stack);
        for variable in variables.as_array_mut().into_iter().flatten() {
            if let Value::String(text) = variable {
                let start = text.find('=').map_or(text.len(), |position| position + 1);
                self.hide(text, start, &rule);
            }
        }
    }

    fn hide_config(&mut self, data: &mut Value, stack: Option<&str>, name: &str) {
        let is_shown = stack.is_none_or(|stack| {
            self.confidential.stacks.get(stack).is_some_and(|values| values.shows_config(name))
        });
        let rule = if is_shown { self.stack_rule(stack) } else { Rule::Mask };
        let content = BASE64_STANDARD.decode(data.as_str().unwrap_or_default()).unwrap_or_default();
        let original = String::from_utf8_lossy(&content);
        let redacted = self.apply(&original, &rule);
        if redacted != *original {
            *data = Value::String(BASE64_STANDARD.encode(redacted));
            self.has_changed = true;
        }
    }

    /// Redacts a string from the byte at `start`.
    fn hide(&mut self, text: &mut String, start: usize, rule: &Rule<'_>) {
        let redacted = self.apply(&text[start..], rule);
        if redacted != text[start..] {
            text.replace_range(start.., &redacted);
            self.has_changed = true;
        }
    }

    fn apply(&self, text: &str, rule: &Rule<'_>) -> String {
        match rule {
            Rule::Mask if text.is_empty() => String::new(),
            Rule::Mask => MASK.to_owned(),
            Rule::Replace(passwords) => replace(replace(text.to_owned(), &self.long), passwords),
        }
    }
}

fn replace(mut text: String, passwords: &[&str]) -> String {
    for password in passwords {
        if text.contains(*password) {
            text = text.replace(*password, MASK);
        }
    }
    text
}

/// The stack of a specification or a container.
fn stack_label(object: &Value) -> Option<String> {
    let own = object["Labels"][STACK_LABEL].as_str();
    own.or_else(|| object["Config"]["Labels"][STACK_LABEL].as_str()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_without_the_passwords_masks_the_fields_that_could_hold_them() {
        let documents = |password: &str| {
            let config =
                json!({"Labels": {STACK_LABEL: "notes"}, "Env": [format!("A={password}")]});
            json!([
                {"Id": "1", "Args": [password], "Config": config},
                {"Id": "2", "Config": {"Labels": {}, "Env": ["THEME=light"]}},
                {"Titles": ["CMD"], "Processes": [[password]]},
                {"Action": format!("exec_start: {password}")},
            ])
        };
        let unknown = Confidential { stacks: BTreeMap::new(), is_complete: false };
        let line = Bytes::from(format!("{}\n", documents("hunter2")));
        let redacted = redact_documents(&unknown, line).unwrap();
        assert_eq!(String::from_utf8_lossy(&redacted), format!("{}\n", documents(MASK)));
    }
}
