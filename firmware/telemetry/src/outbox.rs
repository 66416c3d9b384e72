//! Messages that the broker has not acknowledged.

use std::collections::{BTreeMap, VecDeque};

/// The maximum number of queued events. Beyond it, the oldest are dropped.
pub(crate) const EVENTS_MAX: usize = 256;
/// The maximum number of state topics: two per service, four per node, and a few for the cluster.
pub(crate) const STATES_MAX: usize = 4_096;

/// An outgoing message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) topic: String,
    pub(crate) payload: Vec<u8>,
    /// The MQTT retain flag, which is set for states but not for events.
    pub(crate) is_retained: bool,
}

/// Pending messages: the latest state of each topic, and events in order.
///
/// Only one message is in flight at a time, so a lost connection leaves no doubt about which to
/// resend.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    states: BTreeMap<String, State>,
    events: VecDeque<Message>,
    in_flight: Option<Message>,
    dropped: u64,
}

#[derive(Debug)]
struct State {
    payload: Vec<u8>,
    is_sent: bool,
}

impl Outbox {
    /// Sets a topic's state. An unchanged state is not resent.
    pub(crate) fn put_state(&mut self, topic: String, payload: Vec<u8>) {
        let is_full = self.states.len() >= STATES_MAX;
        match self.states.get_mut(&topic) {
            Some(state) if state.payload == payload => {}
            Some(state) => *state = State { payload, is_sent: false },
            None if is_full => self.dropped += 1,
            None => {
                self.states.insert(topic, State { payload, is_sent: false });
            }
        }
    }

    /// Clears a retained topic, regardless of its publisher, by sending an empty retained message.
    pub(crate) fn clear_state(&mut self, topic: &str) {
        self.put_state(topic.to_owned(), Vec::new());
    }

    /// Stops publishing a topic, and leaves its retained message to another publisher.
    pub(crate) fn forget_state(&mut self, topic: &str) {
        self.states.remove(topic);
    }

    /// Marks a state for resending.
    pub(crate) fn resend_state(&mut self, topic: &str) {
        if let Some(state) = self.states.get_mut(topic) {
            state.is_sent = false;
        }
    }

    /// Marks all states for resending, for a new subscriber.
    pub(crate) fn resend_all(&mut self) {
        for state in self.states.values_mut() {
            state.is_sent = false;
        }
    }

    /// Queues an event.
    pub(crate) fn put_event(&mut self, topic: String, payload: Vec<u8>) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
            self.dropped += 1;
        }
        self.events.push_back(Message { topic, payload, is_retained: false });
    }

    /// The next message to send; `None` if one is in flight or none is pending.
    pub(crate) fn next(&mut self) -> Option<Message> {
        if self.in_flight.is_some() {
            return None;
        }
        let message = self.next_state().or_else(|| self.events.pop_front())?;
        self.in_flight = Some(message.clone());
        Some(message)
    }

    /// Handles the acknowledgement of the message in flight.
    pub(crate) fn confirm(&mut self) {
        let Some(message) = self.in_flight.take() else { return };
        if !message.is_retained {
            return;
        }
        let is_removed = match self.states.get_mut(&message.topic) {
            Some(state) if state.payload == message.payload => {
                state.is_sent = true;
                state.payload.is_empty()
            }
            _ => false,
        };
        if is_removed {
            self.states.remove(&message.topic);
        }
    }

    /// Requeues all states and the message in flight after a reconnect, because the broker may have
    /// lost them.
    pub(crate) fn requeue_all(&mut self) {
        match self.in_flight.take() {
            Some(message) if !message.is_retained => self.events.push_front(message),
            _ => {}
        }
        self.resend_all();
    }

    /// How many messages were dropped because the outbox was full.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    fn next_state(&self) -> Option<Message> {
        let mut due = self.states.iter().filter(|(_, state)| !state.is_sent);
        // Clear topics in reverse order: Home Assistant must remove a device before it receives the
        // empty state, which it cannot parse.
        let update = due.clone().find(|(_, state)| !state.payload.is_empty());
        let (topic, state) = update.or_else(|| due.next_back())?;
        let payload = state.payload.clone();
        Some(Message { topic: topic.clone(), payload, is_retained: true })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(outbox: &mut Outbox) -> Vec<String> {
        let mut sent = Vec::new();
        while let Some(message) = outbox.next() {
            sent.push(format!("{}={}", message.topic, String::from_utf8_lossy(&message.payload)));
            outbox.confirm();
        }
        sent
    }

    #[test]
    fn only_the_latest_state_is_sent() {
        let mut outbox = Outbox::default();
        outbox.put_state("a".to_owned(), b"1".to_vec());
        outbox.put_state("a".to_owned(), b"2".to_vec());
        assert_eq!(drain(&mut outbox), ["a=2"]);
        outbox.put_state("a".to_owned(), b"2".to_vec());
        assert!(drain(&mut outbox).is_empty(), "the state is unchanged");
    }

    #[test]
    fn a_state_that_changed_in_flight_is_resent() {
        let mut outbox = Outbox::default();
        outbox.put_state("a".to_owned(), b"1".to_vec());
        outbox.next().expect("the state is pending");
        outbox.put_state("a".to_owned(), b"2".to_vec());
        outbox.confirm();
        assert_eq!(drain(&mut outbox), ["a=2"]);
    }

    #[test]
    fn a_reconnect_resends_states_and_the_event_in_flight() {
        let mut outbox = Outbox::default();
        outbox.put_state("a".to_owned(), b"1".to_vec());
        assert_eq!(drain(&mut outbox), ["a=1"]);
        outbox.put_event("e".to_owned(), b"x".to_vec());
        outbox.put_event("e".to_owned(), b"y".to_vec());
        outbox.next().expect("the event is due");
        outbox.requeue_all();
        assert_eq!(drain(&mut outbox), ["a=1", "e=x", "e=y"]);
    }

    #[test]
    fn a_full_outbox_drops_the_oldest_events_and_counts_them() {
        let mut outbox = Outbox::default();
        for number in 0..EVENTS_MAX + 3 {
            outbox.put_event("e".to_owned(), number.to_string().into_bytes());
        }
        assert_eq!(outbox.dropped(), 3);
        assert_eq!(drain(&mut outbox).first().map(String::as_str), Some("e=3"));
    }

    #[test]
    fn the_discovery_topic_is_cleared_before_the_state() {
        let mut outbox = Outbox::default();
        for topic in ["bramble/state", "homeassistant/config", "bramble/other"] {
            outbox.put_state(topic.to_owned(), b"1".to_vec());
        }
        drain(&mut outbox);
        outbox.clear_state("bramble/state");
        outbox.clear_state("homeassistant/config");
        outbox.put_state("bramble/other".to_owned(), b"2".to_vec());
        assert_eq!(
            drain(&mut outbox),
            ["bramble/other=2", "homeassistant/config=", "bramble/state="]
        );
    }

    #[test]
    fn a_cleared_state_is_sent_empty_and_forgotten() {
        let mut outbox = Outbox::default();
        outbox.put_state("a".to_owned(), b"1".to_vec());
        drain(&mut outbox);
        outbox.clear_state("a");
        assert_eq!(drain(&mut outbox), ["a="]);
        assert!(outbox.states.is_empty());
        outbox.requeue_all();
        assert!(drain(&mut outbox).is_empty());
        outbox.clear_state("another's");
        assert_eq!(drain(&mut outbox), ["another's="]);
        outbox.put_state("a".to_owned(), b"1".to_vec());
        outbox.forget_state("a");
        assert!(drain(&mut outbox).is_empty());
    }
}
