//! Node-local events in Docker's format.

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use crate::container::Container;

/// An event on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Nanoseconds since the Unix epoch.
    pub at_nanoseconds: u64,
    /// The object type: `container`, `network` or `volume`.
    pub kind: &'static str,
    /// The action, such as `start` or `die`.
    pub action: String,
    /// The object's ID.
    pub id: String,
    /// Docker's `Actor.Attributes`.
    pub attributes: BTreeMap<String, String>,
}

impl Event {
    /// Creates an event with the current time.
    pub fn new(
        kind: &'static str,
        action: impl Into<String>,
        id: impl ToString,
        attributes: BTreeMap<String, String>,
    ) -> Self {
        let (action, id) = (action.into(), id.to_string());
        Self { at_nanoseconds: nanoseconds(), kind, action, id, attributes }
    }

    /// Creates a container event with the container's labels, image and name.
    pub fn of(container: &Container, action: impl Into<String>) -> Self {
        let mut attributes = container.config.labels.clone();
        attributes.insert("image".to_owned(), container.config.image.clone());
        attributes.insert("name".to_owned(), container.name.clone());
        Self::new("container", action, container.id, attributes)
    }

    /// Adds an attribute.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.attributes.insert(name.to_owned(), value.to_string());
        self
    }
}

fn nanoseconds() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
