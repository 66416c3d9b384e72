//! What happens on a board, as Docker's engine tells it.

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use crate::container::Container;

/// Something that happened on this board.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// When, in nanoseconds since 1970.
    pub at_nanoseconds: u64,
    /// To what: `container`, `network`, `volume`.
    pub kind: &'static str,
    /// What: `start`, `die`, …
    pub action: String,
    /// The id of what it happened to.
    pub id: String,
    /// More about it.
    pub attributes: BTreeMap<String, String>,
}

impl Event {
    /// What happens now.
    pub fn new(
        kind: &'static str,
        action: impl Into<String>,
        id: impl ToString,
        attributes: BTreeMap<String, String>,
    ) -> Self {
        let (action, id) = (action.into(), id.to_string());
        Self { at_nanoseconds: nanoseconds(), kind, action, id, attributes }
    }

    /// What happens to a container now: with its labels, its image and its name.
    pub fn of(container: &Container, action: impl Into<String>) -> Self {
        let mut attributes = container.config.labels.clone();
        attributes.insert("image".to_owned(), container.config.image.clone());
        attributes.insert("name".to_owned(), container.name.clone());
        Self::new("container", action, container.id, attributes)
    }

    /// With one thing more about it.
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
