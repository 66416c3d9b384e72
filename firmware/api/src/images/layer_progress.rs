//! The progress messages of a pull or push. Docker's client draws one line for each layer.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bramble_cluster::Digest;
use serde_json::{Value, json};

use crate::messages::Messages;

const ID_DIGITS: usize = 12;
/// The minimum interval between two byte counts for one layer.
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct LayerProgress {
    messages: Messages,
    /// Held back until the registry has responded, so that a refusal gets its own status code.
    heading: Option<Value>,
    reported: BTreeMap<Digest, Instant>,
}

impl LayerProgress {
    pub(super) fn new(messages: Messages, heading: Value) -> Self {
        Self { messages, heading: Some(heading), reported: BTreeMap::new() }
    }

    /// Takes the heading, unless it has been sent.
    pub(super) fn take_heading(&mut self) -> Option<Value> {
        self.heading.take()
    }

    pub(super) fn send_heading(&mut self) {
        self.heading.take().into_iter().for_each(|heading| self.messages.send(heading));
    }

    /// Reports a layer's status and, during its transfer, the current and total bytes.
    pub(super) fn report(&mut self, layer: Digest, status: &str, bytes: Option<(u64, u64)>) {
        self.send_heading();
        let mut detail = json!({});
        if let Some((current, total)) = bytes {
            if self.reported.get(&layer).is_some_and(|at| at.elapsed() < INTERVAL) {
                return;
            }
            self.reported.insert(layer, Instant::now());
            detail = json!({"current": current, "total": total});
        }
        let id = &layer.hex()[..ID_DIGITS];
        self.messages.send(json!({"status": status, "progressDetail": detail, "id": id}));
    }
}
