//! Limits concurrent DNS queries per container and in total, so that one container cannot starve
//! the others.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::ContainerId;

/// The limit per container.
const MAX_PERMITS_PER_CONTAINER: usize = 256;
/// The total limit.
const MAX_PERMITS: usize = 1_024;

/// Permits in use per container. Unknown clients share one quota.
#[derive(Debug, Clone, Default)]
pub(super) struct Permits(Arc<Mutex<BTreeMap<Option<ContainerId>, usize>>>);

/// A permit, released on drop.
#[derive(Debug)]
pub(super) struct Permit {
    permits: Permits,
    container: Option<ContainerId>,
}

impl Permits {
    /// Takes a permit unless a limit is reached.
    pub(super) fn take(&self, container: Option<ContainerId>) -> Option<Permit> {
        let mut in_use = self.in_use();
        let all: usize = in_use.values().sum();
        let count = in_use.entry(container).or_default();
        if *count >= MAX_PERMITS_PER_CONTAINER || all >= MAX_PERMITS {
            return None;
        }
        *count += 1;
        drop(in_use);
        Some(Permit { permits: self.clone(), container })
    }

    fn in_use(&self) -> MutexGuard<'_, BTreeMap<Option<ContainerId>, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut in_use = self.permits.in_use();
        if let Some(count) = in_use.get_mut(&self.container) {
            *count -= 1;
        }
        in_use.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(number: u128) -> Option<ContainerId> {
        Some(ContainerId::from_random(number))
    }

    #[test]
    fn one_container_cannot_take_all_permits() {
        let permits = Permits::default();
        let greedy: Vec<_> = (0..MAX_PERMITS).filter_map(|_| permits.take(container(1))).collect();
        assert_eq!(greedy.len(), MAX_PERMITS_PER_CONTAINER);
        assert!(permits.take(container(2)).is_some() && permits.take(None).is_some());
        drop(greedy);
        assert!(permits.take(container(1)).is_some());
        assert!(permits.in_use().is_empty(), "released permits leave no entries");
    }

    #[test]
    fn the_total_limit_applies_across_containers() {
        let permits = Permits::default();
        let containers = (0..MAX_PERMITS as u128).flat_map(|number| [container(number); 2]);
        let in_use: Vec<_> = containers.filter_map(|container| permits.take(container)).collect();
        assert_eq!(in_use.len(), MAX_PERMITS);
    }
}
