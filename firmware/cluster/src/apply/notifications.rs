//! Applies changes to notifications.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    Applied, ClusterState, Outcome, Rejection, format, limits,
    notifications::{Channel, Ledger, NotificationCommand, Notifications},
};

impl ClusterState {
    pub(super) fn apply_notification(&mut self, command: &NotificationCommand) -> Outcome {
        let mut next = self.notifications().clone();
        match command {
            NotificationCommand::SetChannel(name, channel) => {
                next.check_channel(name, channel)?;
                next.channels.insert(name.clone(), Channel::clone(channel));
                next.failures.remove(name);
            }
            NotificationCommand::RemoveChannel(name) => drop(next.channels.remove(name)),
            NotificationCommand::Announce(ledger, messages) => {
                // Another leader's plan came first.
                if ledger.revision != next.ledger.revision.saturating_add(1) {
                    return Ok(Applied::Unchanged);
                }
                next.ledger = ledger.clone();
                let names: BTreeSet<_> = next.recipients().cloned().collect();
                next.outbox.extend(messages.iter().map(|it| (it.clone(), names.clone())));
            }
            NotificationCommand::Dequeue(name, id) => {
                if let Some((_, names)) = next.outbox.iter_mut().find(|(it, _)| it.id == *id) {
                    names.remove(name);
                }
            }
            NotificationCommand::SetFailure(name, Some(error)) => {
                next.failures.insert(name.clone(), limits::truncated(error).to_owned());
            }
            NotificationCommand::SetFailure(name, None) => drop(next.failures.remove(name)),
        }
        next.prune();
        if next == *self.notifications() {
            return Ok(Applied::Unchanged);
        }
        self.notifications = (!next.channels.is_empty()).then(|| Arc::new(next));
        Ok(Applied::Done)
    }

    /// Adds the channels of a backup. The cluster's own take precedence.
    pub(super) fn restore_channels(&mut self, channels: BTreeMap<String, Channel>) {
        for (name, channel) in channels {
            if self.notifications().check_channel(&name, &channel).is_ok() {
                let own = Arc::make_mut(self.notifications.get_or_insert_default());
                own.channels.entry(name).or_insert(channel);
            }
        }
    }
}

impl Notifications {
    /// Checks that a channel can be stored.
    ///
    /// # Errors
    /// If its name is invalid, or a limit is exceeded.
    pub fn check_channel(&self, name: &str, channel: &Channel) -> Result<(), Rejection> {
        let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        if !(1..64).contains(&name.len()) || !name.chars().all(is_valid) {
            let reason = "expected up to 63 letters, digits, hyphens and underscores";
            return Err(Rejection::invalid("channel name", reason));
        }
        if format::encode(channel).len() > limits::CHANNEL_BYTES {
            return Err(Rejection::over_limit(
                "bytes in a notification channel",
                limits::CHANNEL_BYTES,
            ));
        }
        if self.channels.len() >= limits::CHANNELS && !self.channels.contains_key(name) {
            return Err(Rejection::over_limit("notification channels", limits::CHANNELS));
        }
        Ok(())
    }

    fn prune(&mut self) {
        let recipients: BTreeSet<_> = self.recipients().cloned().collect();
        self.failures.retain(|name, _| self.channels.contains_key(name));
        self.outbox.retain_mut(|(_, names)| {
            names.retain(|name| recipients.contains(name));
            !names.is_empty()
        });
        self.outbox.drain(..self.outbox.len().saturating_sub(limits::QUEUED_NOTIFICATIONS));
        if recipients.is_empty() {
            self.ledger = Ledger::default();
        }
    }
}
