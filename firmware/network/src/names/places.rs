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
pub(super) struct Place {
    places: Permits,
    container: Option<ContainerId>,
}

impl Permits {
    /// Takes a permit unless a limit is reached.
    pub(super) fn take(&self, container: Option<ContainerId>) -> Option<Place> {
        let mut taken = self.taken();
        let all: usize = taken.values().sum();
        let its = taken.entry(container).or_default();
        if *its >= MAX_PERMITS_PER_CONTAINER || all >= MAX_PERMITS {
            return None;
        }
        *its += 1;
        drop(taken);
        Some(Place { places: self.clone(), container })
    }

    fn taken(&self) -> MutexGuard<'_, BTreeMap<Option<ContainerId>, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.places.taken();
        if let Some(its) = taken.get_mut(&self.container) {
            *its -= 1;
        }
        taken.retain(|_, its| *its > 0);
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
        let places = Permits::default();
        let greedy: Vec<_> = (0..MAX_PERMITS).filter_map(|_| places.take(container(1))).collect();
        assert_eq!(greedy.len(), MAX_PERMITS_PER_CONTAINER);
        assert!(places.take(container(2)).is_some() && places.take(None).is_some());
        drop(greedy);
        assert!(places.take(container(1)).is_some());
        assert!(places.taken().is_empty(), "released permits leave no entries");
    }

    #[test]
    fn the_total_limit_applies_across_containers() {
        let places = Permits::default();
        let everybody = (0..MAX_PERMITS as u128).flat_map(|number| [container(number); 2]);
        let taken: Vec<_> = everybody.filter_map(|container| places.take(container)).collect();
        assert_eq!(taken.len(), MAX_PERMITS);
    }
}
