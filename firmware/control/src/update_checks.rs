//! The leader's record of each stack's last check for updates.
//!
//! This is held only in memory, so a check writes nothing, and a new leader checks again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bramble_api_types::{
    json::rfc3339,
    stack::ImageState,
    stack_update::{AvailableUpdate, UpdateCheck},
};
use bramble_cluster::{ClusterState, ImageReference, Timestamp};
use tokio::time::Instant;

const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The time until a failed check, or an unattended update that was refused, is repeated.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// The results by stack, whether the daily check or a client has asked for them.
#[derive(Debug, Default)]
pub struct UpdateChecks(BTreeMap<String, Record>);

#[derive(Debug)]
struct Record {
    deployed: Deployed,
    due: Instant,
    result: UpdateCheck,
}

/// What a stack ran when it was checked. A result does not apply to anything else.
#[derive(Debug, PartialEq, Eq)]
struct Deployed {
    /// Revision numbers start again when a stack is removed and installed again.
    revised_at: Option<Timestamp>,
    images: Vec<ImageReference>,
}

impl UpdateChecks {
    /// Stores the result of a check that began in `state`, and forgets removed stacks.
    pub(crate) fn record(&mut self, state: &ClusterState, result: UpdateCheck, has_failed: bool) {
        self.0.retain(|stack, _| state.services_of(stack).next().is_some());
        let deployed = Deployed::of(state, &result.stack);
        let due = Instant::now() + if has_failed { RETRY_INTERVAL } else { CHECK_INTERVAL };
        self.0.insert(result.stack.clone(), Record { deployed, due, result });
    }

    /// The results that still apply.
    pub(crate) fn results(&self, state: &ClusterState) -> Vec<UpdateCheck> {
        let records = self.0.keys().filter_map(|stack| self.get(state, stack));
        records.map(|record| record.result.clone()).collect()
    }

    pub(crate) fn is_due(&self, state: &ClusterState, stack: &str) -> bool {
        self.get(state, stack).is_none_or(|record| record.due <= Instant::now())
    }

    fn get(&self, state: &ClusterState, stack: &str) -> Option<&Record> {
        self.0.get(stack).filter(|record| record.deployed == Deployed::of(state, stack))
    }
}

impl Deployed {
    fn of(state: &ClusterState, stack: &str) -> Self {
        let revision = state.stacks().get(stack).and_then(|stack| stack.revisions.last());
        let services = state.services_of(stack);
        Self {
            revised_at: revision.map(|revision| revision.created_at),
            images: services.map(|service| service.spec.task.container.image.clone()).collect(),
        }
    }
}

/// One result for the services of a stack. A failed request never reads as "current".
pub(crate) fn summarize(
    stack: &str,
    services: &[&AvailableUpdate],
    has_failed: bool,
    now: Timestamp,
) -> UpdateCheck {
    let mut versions = BTreeSet::new();
    // The store's entry usually brings the newer tags with it.
    if let Some(version) = services.iter().find_map(|service| service.app_version.clone()) {
        versions.insert(version);
    } else {
        versions.extend(services.iter().filter_map(|service| service.newer_tag.clone()));
    }
    let has_state = |state| services.iter().any(|service| service.image.state == state);
    let state = if !versions.is_empty() || has_state(ImageState::Outdated) {
        ImageState::Outdated
    } else if has_failed || has_state(ImageState::Unknown) {
        ImageState::Unknown
    } else {
        ImageState::Current
    };
    let versions = versions.into_iter().filter(|version| !version.is_empty()).collect();
    UpdateCheck { stack: stack.to_owned(), state, versions, checked_at: rfc3339(now) }
}
