//! The subset of Go templates that Swarm users write: `{{.Task.Slot}}`,
//! `{{index .Service.Labels "room"}}` and string literals.

use crate::{ContainerSpec, Labels, MountKind, NodeId, Platform, ServiceId, Slot, TaskId};

/// The maximum size of an expanded text. A placeholder may stand for a large secret.
const BYTES: usize = 4 << 20;
/// The field that holds the labels of the task's service.
pub const SERVICE_LABELS: &str = ".Service.Labels";

/// The values that templates can name.
#[derive(Debug, Clone, Default)]
pub struct Context {
    /// The service's ID and name.
    pub service: (ServiceId, String),
    /// The service's labels.
    pub labels: Labels,
    /// The node's ID and host name.
    pub node: (NodeId, String),
    /// The node's platform.
    pub platform: Platform,
    /// The task's ID.
    pub task: TaskId,
    /// The task's slot; `None` stands for the first replica.
    pub slot: Option<Slot>,
}

impl Context {
    /// Expands a text. An error does not quote it, because it may be a secret.
    pub fn expand(&self, text: &str) -> Result<String, String> {
        self.expand_with(text, |_| None)
    }

    /// [`Self::expand`] with further functions, which `call` evaluates.
    pub fn expand_with(
        &self,
        text: &str,
        call: impl Fn(&str) -> Option<Result<String, String>>,
    ) -> Result<String, String> {
        let (mut expanded, mut rest) = (String::with_capacity(text.len()), text);
        while let Some((before, after)) = rest.split_once("{{") {
            let (action, after) = after.split_once("}}").ok_or("a `{{` without its `}}`")?;
            let value = self.value(action).map(Ok).or_else(|| call(action.trim()));
            let value = value.ok_or(
                "unknown placeholder: expected a field of .Service, .Node or .Task, such as \
                 {{.Task.Slot}}; write {{\"{{\"}} for literal braces",
            )??;
            expanded.extend([before, &value]);
            if expanded.len() > BYTES {
                return Err(format!("the expanded template exceeds {BYTES} bytes"));
            }
            rest = after;
        }
        Ok(expanded + rest)
    }

    fn value(&self, action: &str) -> Option<String> {
        let slot = || match self.slot.unwrap_or(Slot::Replica(1)) {
            Slot::Replica(number) => number.to_string(),
            Slot::Node(node) => node.to_string(),
        };
        Some(match action.trim() {
            ".Service.ID" => self.service.0.to_string(),
            ".Service.Name" => self.service.1.clone(),
            ".Node.ID" => self.node.0.to_string(),
            ".Node.Hostname" => self.node.1.clone(),
            ".Node.Platform.OS" => self.platform.os.clone(),
            ".Node.Platform.Architecture" => self.platform.architecture.clone(),
            ".Task.ID" => self.task.to_string(),
            ".Task.Name" => format!("{}.{}.{}", self.service.1, slot(), self.task),
            ".Task.Slot" => slot(),
            action => match literal(action) {
                Some(text) => text.to_owned(),
                None => self.labels.get(label_key(action)?).cloned().unwrap_or_default(),
            },
        })
    }
}

impl ContainerSpec {
    /// Whether one of its [`Self::templates`] contains the node's host name.
    pub fn uses_node_name(&self) -> bool {
        self.templates().any(|(_, text)| text.contains(".Node.Hostname"))
    }

    /// The texts in which templates are expanded, each with a name for errors.
    pub fn templates(&self) -> impl Iterator<Item = (&str, &str)> {
        let variables = self.environment.iter().filter_map(|entry| entry.split_once('='));
        let binds = self.mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Bind { source, .. } => Some((&*mount.target, &**source)),
            _ => None,
        });
        [("hostname", &*self.hostname)].into_iter().chain(variables).chain(binds)
    }
}

/// Quotes every `{{` that does not start one of Swarm's placeholders, so that a program receives
/// its own templates unchanged.
pub fn escape_unknown(text: &str) -> String {
    /// Bounds the search for the end of a placeholder.
    const ACTION_BYTES: usize = 512;
    let (mut escaped, mut rest, context) = (String::new(), text, Context::default());
    while let Some((before, after)) = rest.split_once("{{") {
        let action = after[..after.floor_char_boundary(ACTION_BYTES)].split_once("}}");
        let is_known = action.is_some_and(|(action, _)| {
            literal(action).is_none() && context.value(action).is_some()
        });
        escaped.extend([before, if is_known { "{{" } else { r#"{{"{{"}}"# }]);
        rest = after;
    }
    escaped + rest
}

fn label_key(action: &str) -> Option<&str> {
    match action.strip_prefix("index ") {
        Some(arguments) => literal(arguments.trim().strip_prefix(SERVICE_LABELS)?),
        None => {
            let key = action.strip_prefix(SERVICE_LABELS)?.strip_prefix('.')?;
            key.chars().all(|it| it.is_alphanumeric() || it == '_').then_some(key)
        }
    }
}

/// The content of a string literal without escape sequences.
fn literal(text: &str) -> Option<&str> {
    let inside = |quote: char| {
        text.trim()
            .strip_prefix(quote)?
            .strip_suffix(quote)
            .filter(|it| !it.contains([quote, '\\']))
    };
    inside('"').or_else(|| inside('`'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::*;

    #[test]
    fn labels_expand_beside_a_programs_own_templates() {
        let context =
            Context { labels: [("room".into(), "attic".into())].into(), ..Context::default() };
        let text = r#"{{ index .Service.Labels "room" }} {{.Service.Labels.room}} {{ year }}"#;
        assert_eq!(context.expand(&escape_unknown(text)).unwrap(), "attic attic {{ year }}");
        assert!(!context.expand(text).unwrap_err().contains("year"));
    }

    proptest! {
        #[test]
        fn escaped_text_expands_to_itself(text in r#"[{}"` .aé]{0,24}"#) {
            prop_assert_eq!(Context::default().expand(&escape_unknown(&text)), Ok(text));
        }
    }
}
