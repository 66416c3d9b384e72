//! Health warnings: faults that the administrator should know about, and that do not stop the node.

pub mod clock;
pub mod cluster;
pub mod disk;
pub mod host;
pub mod lan;
pub mod layers;
pub mod memory;
pub mod ports;
pub mod power;
pub mod subnets;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bramble_cluster::{Metric, PROBLEMS_LABEL};
use bramble_manager::Manager;
use bramble_peering::Peering;
pub use bramble_planner::problems::Source;
use bramble_planner::problems::{About, CONDITIONS_LABEL, Onsets, Warning};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tracing::{info, warn};

use crate::Stopped;

/// The sustained minimum time between changes of the label. Each change is a write to the Raft log.
const LABEL_INTERVAL: Duration = Duration::from_secs(60);
/// The changes that may follow each other without that interval, after a quiet period.
const LABEL_BURST: u32 = 5;
/// The minimum time between those changes.
const BURST_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two readings of the other nodes' warnings.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);
const WARNINGS_MAX: usize = 32;
/// Leaves room for a remedy that names a backup.
const TEXT_BYTES_MAX: usize = 640;
const LABEL_BYTES_MAX: usize = 2_048;

/// One health warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthWarning {
    /// The component that raised it.
    pub source: Source,
    /// The condition.
    pub about: About,
    /// The fault and its remedy.
    pub text: String,
}

/// The node's health warnings, oldest first. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct HealthWarnings(Arc<watch::Sender<Vec<HealthWarning>>>);

impl HealthWarnings {
    /// Raises a warning, unless it is already active.
    pub fn add(&self, source: Source, text: impl Into<String>) {
        self.raise(source, About::Source.warning(bounded(text.into(), TEXT_BYTES_MAX)));
    }

    fn raise(&self, source: Source, Warning { about, text }: Warning) {
        let is_new = self.0.send_if_modified(|warnings| {
            let warning = HealthWarning { source, about, text: text.clone() };
            let is_new = warnings.len() < WARNINGS_MAX && !warnings.contains(&warning);
            if is_new {
                warnings.push(warning);
            }
            is_new
        });
        if is_new {
            warn!(%source, "problem: {text}");
        }
    }

    /// Replaces all warnings of `source`.
    pub fn set(&self, source: Source, texts: Vec<String>) {
        self.report(source, Warning::plain(texts));
    }

    /// [`Self::set`] for a source whose warnings concern different objects.
    pub fn report(&self, source: Source, current: Vec<Warning>) {
        let bound = |it: Warning| it.about.warning(bounded(it.text, TEXT_BYTES_MAX));
        let current = Vec::from_iter(current.into_iter().map(bound));
        let is_changed = self.0.send_if_modified(|warnings| {
            let before = warnings.len();
            warnings
                .retain(|old| old.source != source || current.iter().any(|it| it.text == old.text));
            before != warnings.len()
        });
        if is_changed && current.is_empty() {
            info!(%source, "health warning cleared");
        }
        for warning in current {
            self.raise(source, warning);
        }
    }

    /// The texts of the active warnings.
    pub fn texts(&self) -> Vec<String> {
        self.0.borrow().iter().map(|warning| warning.text.clone()).collect()
    }

    /// The number of warnings by source. `power` is always present.
    pub fn metric(&self) -> Metric {
        let mut counts = BTreeMap::from([(Source::Power.name(), 0_u8)]);
        for warning in self.0.borrow().iter() {
            *counts.entry(warning.source.name()).or_default() += 1;
        }
        let metric =
            Metric::gauge("bramble_board_problems", "Active health warnings on the node, by kind.");
        let add =
            |metric: Metric, (source, count)| metric.with(&[("kind", source)], f64::from(count));
        counts.into_iter().fold(metric, add)
    }

    /// The value of the node's label: all texts, if there are any.
    fn label(&self) -> Option<String> {
        let texts = self.texts();
        (!texts.is_empty()).then(|| bounded(texts.join("; "), LABEL_BYTES_MAX))
    }

    /// Subscribes to the warnings.
    pub fn watch(&self) -> watch::Receiver<Vec<HealthWarning>> {
        self.0.subscribe()
    }
}

/// Publishes the warnings as engine labels of the node.
///
/// # Errors
/// If a component that it depends on stops.
pub async fn publish(
    warnings: HealthWarnings,
    peering: Peering,
    manager: Manager,
) -> Result<!, Stopped> {
    let (mut watch, mut states) = (warnings.watch(), manager.state());
    let (mut published, mut onsets) = (Vec::new(), Onsets::default());
    let (mut refilled_at, mut allowed_at) = (Instant::now(), Instant::now());
    loop {
        let (now, time) = (Instant::now(), peering.clock().credential_time());
        onsets.observe(&states.borrow_and_update(), time);
        let current = watch.borrow_and_update().clone();
        if current != published && now >= allowed_at {
            let typed = current.iter().cloned().map(|it| (it.source, it.about.warning(it.text)));
            let conditions = onsets.label(peering.node_id(), time, typed);
            peering
                .set_labels([(CONDITIONS_LABEL, conditions), (PROBLEMS_LABEL, warnings.label())]);
            published.clone_from(&current);
            refilled_at = refilled_at.max(now) + LABEL_INTERVAL;
            let excess = (refilled_at - now).saturating_sub(LABEL_INTERVAL * LABEL_BURST);
            allowed_at = now + excess.max(BURST_INTERVAL);
        }
        let state_changed = async {
            sleep(OBSERVE_INTERVAL).await;
            states.changed().await
        };
        tokio::select! {
            changed = watch.changed() => changed.map_err(|_| Stopped("the health warning channel"))?,
            changed = state_changed => changed.map_err(|_| Stopped("the manager"))?,
            () = sleep_until(allowed_at), if current != published => {}
        }
    }
}

/// Replaces control characters and truncates the text to `max` bytes.
fn bounded(text: String, max: usize) -> String {
    let mut text: String =
        text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
    if text.len() > max {
        text.truncate(text.floor_char_boundary(max));
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_deduplicated_and_cleared_by_source() {
        let warnings = HealthWarnings::default();
        let mut watch = warnings.watch();
        warnings.add(Source::Network, "no cable");
        warnings.add(Source::Network, "no cable");
        warnings.add(Source::Boot, "a\nb");
        assert_eq!(warnings.label().as_deref(), Some("no cable; a b"));
        assert!(watch.has_changed().unwrap_or_default());
        watch.borrow_and_update();
        warnings.set(Source::Network, vec!["no address".into(), "no cable".into()]);
        assert_eq!(warnings.texts(), ["no cable", "a b", "no address"]);
        warnings.set(Source::Network, vec!["no address".into()]);
        warnings.set(Source::Boot, Vec::new());
        assert_eq!(warnings.texts(), ["no address"]);
        watch.borrow_and_update();
        warnings.set(Source::Boot, Vec::new());
        assert!(!watch.has_changed().unwrap_or(true));
        assert!(warnings.clone().label().is_some());
    }

    #[test]
    fn the_list_is_bounded() {
        let warnings = HealthWarnings::default();
        for number in 0..100 {
            warnings.add(Source::Boot, format!("{number}{}", "ö".repeat(1_000)));
        }
        let label = warnings.label().unwrap_or_default();
        assert!(warnings.texts().len() == WARNINGS_MAX);
        assert!(label.len() < LABEL_BYTES_MAX + 4, "{}", label.len());
    }
}
