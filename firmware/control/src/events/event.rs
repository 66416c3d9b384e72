//! A Docker event.

use std::{collections::BTreeMap, fmt::Display, sync::OnceLock};

use bramble_api_types::enum_names::docker_name;
use bramble_cluster::{Change, Changes, Node, SecretOrConfig, SecretOrConfigKind, Service, TaskId};
use bramble_containers::{ContainerState, ContainerStatus};
use bramble_engine::Event as EngineEvent;
use bytes::Bytes;

use crate::filters::Filters;

/// The filters that select an event's subject.
const SUBJECTS: [&str; 8] =
    ["service", "node", "container", "volume", "network", "image", "secret", "config"];

/// The current Unix time in nanoseconds.
pub fn now() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(0)
}

/// An action on an object.
#[derive(Debug)]
pub struct Event {
    /// The Unix time in nanoseconds.
    pub at: u64,
    /// `swarm` for cluster objects, otherwise `local`.
    pub scope: String,
    /// `service`, `node`, `container`, …
    pub kind: String,
    /// `create`, `update`, `remove`, …
    pub action: String,
    /// The object's ID.
    pub id: String,
    /// `name`, `state.old`, `state.new`, …
    pub attributes: BTreeMap<String, String>,
    /// Lets a front end encode the event once for all subscribers.
    pub encoded: OnceLock<Bytes>,
}

impl Event {
    pub fn all(changes: &Changes<'_>) -> Vec<Self> {
        let services = changes.services.iter().map(Self::of_service);
        let nodes = changes.nodes.iter().map(Self::of_node);
        services
            .chain(nodes)
            .chain(changes.secrets_and_configs.iter().map(Self::of_secret_or_config))
            .collect()
    }

    fn of_service(change: &Change<'_, Service>) -> Self {
        let service = change.object();
        Self::new("service", change, service.id, &service.spec.name).with(
            "updatestate",
            change,
            |service| service.update_status.as_ref().map_or("", |status| docker_name(status.state)),
        )
    }

    fn of_node(change: &Change<'_, Node>) -> Self {
        let node = change.object();
        Self::new("node", change, node.id, &node.description.hostname)
            .with("state", change, |node| docker_name(node.status.state))
            .with("availability", change, |node| docker_name(node.spec.availability))
            .with("role", change, |node| docker_name(node.role))
    }

    fn of_secret_or_config(change: &Change<'_, SecretOrConfig>) -> Self {
        let object = change.object();
        let kind = match object.spec.kind {
            SecretOrConfigKind::Secret => "secret",
            SecretOrConfigKind::Config => "config",
        };
        Self::new(kind, change, object.id, &object.spec.name)
    }

    pub fn of_engine(event: EngineEvent) -> Self {
        let EngineEvent { at_nanoseconds: at, kind, action, id, attributes } = event;
        let (scope, kind) = ("local".to_owned(), kind.to_owned());
        Self { at, scope, kind, action, id, attributes, encoded: OnceLock::new() }
    }

    /// The start or exit of a task's container.
    pub fn of_task(
        status: &ContainerStatus,
        attributes: impl FnOnce(TaskId) -> BTreeMap<String, String>,
    ) -> Option<Self> {
        let task = status.owner.task()?;
        let (action, code) = match status.state {
            ContainerState::Running { .. } => ("start", None),
            ContainerState::Exited(exit) => ("die", Some(exit.code)),
            ContainerState::Starting | ContainerState::NotStarted { .. } => return None,
        };
        let mut attributes = attributes(task);
        attributes.extend(code.map(|code| ("exitCode".to_owned(), code.to_string())));
        Some(Self::of_engine(EngineEvent::new("container", action, task, attributes)))
    }

    fn new<T>(kind: &str, change: &Change<'_, T>, id: impl Display, name: &str) -> Self {
        let action = match change {
            Change::Created(_) => "create",
            Change::Updated { .. } => "update",
            Change::Removed(_) => "remove",
        };
        Self {
            at: now(),
            scope: "swarm".to_owned(),
            kind: kind.to_owned(),
            action: action.to_owned(),
            id: id.to_string(),
            attributes: BTreeMap::from([("name".to_owned(), name.to_owned())]),
            encoded: OnceLock::new(),
        }
    }

    /// Records a field's old and new value if it changed.
    fn with<T>(
        mut self,
        field: &str,
        change: &Change<'_, T>,
        docker_name: impl Fn(&T) -> &'static str,
    ) -> Self {
        if let Change::Updated { before, after } = change
            && docker_name(before) != docker_name(after)
        {
            self.attributes.insert(format!("{field}.old"), docker_name(before).to_owned());
            self.attributes.insert(format!("{field}.new"), docker_name(after).to_owned());
        }
        self
    }

    pub fn matches(&self, filters: &Filters) -> bool {
        let attribute = |name: &str| self.attributes.get(name).map_or("", String::as_str);
        let matches_subject = |subject: &str, value: &str| {
            let is_match = self.id.starts_with(value) || attribute("name") == value;
            (self.kind == subject && is_match)
                || (subject == "image" && attribute("image") == value)
        };
        filters.accepts("type", |value| value == self.kind)
            && filters.accepts("event", |value| {
                // `exec_create` also matches `exec_create: ls`.
                self.action
                    .strip_prefix(value)
                    .is_some_and(|it| it.is_empty() || it.starts_with(':'))
            })
            && filters.accepts("scope", |value| value == self.scope)
            && SUBJECTS
                .iter()
                .all(|subject| filters.accepts(subject, |value| matches_subject(subject, value)))
            && filters.matches_labels("label", &self.attributes)
    }
}
