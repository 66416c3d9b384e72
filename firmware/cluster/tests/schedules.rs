//! Schedules are user input: any string must be parsed or rejected promptly.

#![expect(clippy::tests_outside_test_module, reason = "an integration test crate")]

use bramble_cluster::{Labels, SCHEDULE_LABEL, Schedule, TIME_ZONE_LABEL, Timestamp};
use proptest::prelude::{any, prop_assert, proptest};

/// The first scheduled times after an instant; empty if the schedule is invalid.
fn times(schedule: String, zone: String, after: u64) -> Vec<Timestamp> {
    let labels: Labels =
        [(SCHEDULE_LABEL.to_owned(), schedule), (TIME_ZONE_LABEL.to_owned(), zone)].into();
    let Ok(Some(schedule)) = Schedule::of(&labels) else { return Vec::new() };
    let first = Some(Timestamp::from_millis(after));
    let times = std::iter::successors(first, |after| schedule.next(*after));
    times.take(4).collect()
}

fn is_increasing(times: &[Timestamp]) -> bool {
    times.windows(2).all(|pair| pair[0] < pair[1])
}

proptest! {
    #[test]
    fn any_schedule_is_parsed_or_rejected(
        text in "\\PC{0,30}", zone in "\\PC{0,20}", after in any::<u64>(),
    ) {
        prop_assert!(is_increasing(&times(text, zone, after)));
    }

    #[test]
    fn scheduled_times_increase(
        text in "([0-9*]{1,2}([,/-][0-9]{1,2}){0,2} ){4}([0-9*]|mon|fri-sat)",
        zone in "UTC|[A-Z]{3}[+-]?[0-9]{1,2}(CEST,M[0-9]{1,2}.[0-6].[0-7],M1?[0-9].[1-5].0/3)?",
        after in 0..4_102_444_800_000_u64,
    ) {
        prop_assert!(is_increasing(&times(text, zone, after)));
    }
}
