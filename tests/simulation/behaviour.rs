//! How the containers of a service behave.

use std::collections::BTreeMap;

use bramble_cluster::ServiceId;

use super::random::Random;

/// How the containers of a service behave. Times are means, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Behaviour {
    pub(super) prepare_time: u64,
    pub(super) stop_time: u64,
    /// Whether they ignore the stop signal.
    pub(super) ignores_stop_signal: bool,
    /// The probability that preparing or starting a container fails.
    pub(super) failure_percent: u64,
    /// The time until a container crashes, if it does.
    pub(super) crashes_after: Option<u64>,
    /// The time until a container completes, if it does.
    pub(super) finishes_after: Option<u64>,
}

impl Default for Behaviour {
    fn default() -> Self {
        Self {
            prepare_time: 50,
            stop_time: 50,
            ignores_stop_signal: false,
            failure_percent: 0,
            crashes_after: None,
            finishes_after: None,
        }
    }
}

impl Behaviour {
    pub(super) fn random(random: &mut Random) -> Self {
        Self {
            prepare_time: random.pick(&[10, 100, 1_000]),
            stop_time: random.pick(&[5, 50, 500]),
            ignores_stop_signal: random.percent(10),
            failure_percent: random.pick(&[0, 0, 0, 2, 20]),
            crashes_after: random.pick(&[None, None, None, Some(300), Some(20_000), Some(200_000)]),
            finishes_after: None,
        }
    }

    /// The same behaviour without faults.
    pub(super) const fn healed(self) -> Self {
        Self { failure_percent: 0, crashes_after: None, ..self }
    }
}

/// The current container behaviour of each service.
#[derive(Debug, Clone, Copy)]
pub(super) struct Behaviours<'a> {
    pub(super) behaviours: &'a BTreeMap<ServiceId, Behaviour>,
    pub(super) is_healing: bool,
}

impl Behaviours<'_> {
    pub(super) fn of(self, service: ServiceId) -> Behaviour {
        let behaviour = self.behaviours.get(&service).copied().unwrap_or_default();
        if self.is_healing { behaviour.healed() } else { behaviour }
    }
}
