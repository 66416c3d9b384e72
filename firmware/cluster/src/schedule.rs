//! Cron schedules, such as `0 3 * * *`, in a time zone.

use jiff::{
    Timestamp as Instant, ToSpan,
    civil::Date,
    tz::{TimeZone, TimeZoneDatabase},
};

use crate::{Labels, Rejection, Timestamp, settings::Settings};

/// The label with a job's cron schedule: minute, hour, day, month, weekday.
pub const SCHEDULE_LABEL: &str = "bramble.schedule";
/// The label that sets the time zone of schedules: an IANA name or a POSIX rule. The default is the
/// cluster's.
pub const TIME_ZONE_LABEL: &str = "bramble.time-zone";
/// The entry of a backup rule that has [`Settings::zone_history`], for nodes without the state.
pub const CLUSTER_ZONE_KEY: &str = "bramble.cluster-time-zone";

/// The search horizon in days, long enough to reach any 29 February.
const SEARCH_DAYS: usize = 366 * 9;
const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// A cron schedule. Each field is a bit set of matching values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether either the day or the weekday may match, as in cron when both are restricted.
    matches_either_day: bool,
    zone: TimeZone,
    /// The cluster's earlier zones and when each was replaced, newest first.
    former_zones: Vec<(TimeZone, Instant)>,
}

impl Schedule {
    /// Parses the schedule in a service's labels, if any.
    pub fn of(labels: &Labels) -> Result<Option<Self>, Rejection> {
        Self::by(labels, SCHEDULE_LABEL)
    }

    /// The schedule of a job in a cluster; `None` if it has no valid one.
    pub fn of_job(labels: &Labels, settings: &Settings) -> Option<Self> {
        Self::with_default_zone(labels, SCHEDULE_LABEL, settings.zone_history()).ok()?
    }

    /// Parses the schedule in `label`, using the same time zone label.
    pub(crate) fn by(labels: &Labels, label: &str) -> Result<Option<Self>, Rejection> {
        Self::with_default_zone(
            labels,
            label,
            labels.get(CLUSTER_ZONE_KEY).map_or("", String::as_str),
        )
    }

    /// Like [`Self::by`], with a [`Settings::zone_history`] for labels that name no zone.
    pub(crate) fn with_default_zone(
        labels: &Labels,
        label: &str,
        history: &str,
    ) -> Result<Option<Self>, Rejection> {
        let Some(text) = labels.get(label) else { return Ok(None) };
        let mut former_zones = Vec::new();
        let zone = match labels.get(TIME_ZONE_LABEL).map(String::as_str) {
            None | Some("") => {
                former_zones.extend(history.split(' ').filter_map(former_zone));
                history.split_whitespace().next().and_then(named_zone).unwrap_or(TimeZone::UTC)
            }
            Some("UTC") => TimeZone::UTC,
            Some(text) => time_zone(text).ok_or_else(|| {
                let reason = format!(
                    "`{text}` is not a time zone: expected a name such as `Europe/Berlin`, or a \
                     POSIX rule such as `CET-1CEST,M3.5.0,M10.5.0/3`"
                );
                Rejection::invalid(TIME_ZONE_LABEL, reason)
            })?,
        };
        let invalid = || {
            let reason = format!(
                "`{text}` is not a cron schedule: expected five fields, such as `0 3 * * *` \
                     for 03:00 every day"
            );
            Rejection::invalid(label, reason)
        };
        Ok(Some(Self { former_zones, ..Self::parse(text, zone).ok_or_else(invalid)? }))
    }

    /// Whether the labels give the time zone by its IANA name.
    pub(crate) fn has_named_zone(labels: &Labels) -> bool {
        let zone = labels.get(TIME_ZONE_LABEL).filter(|it| !matches!(it.as_str(), "" | "UTC"));
        zone.is_some_and(|text| TimeZone::posix(text).is_err())
    }

    fn parse(text: &str, zone: TimeZone) -> Option<Self> {
        let text = match text.trim() {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            "@yearly" | "@annually" => "0 0 1 1 *",
            text => text,
        };
        let parts: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = parts[..] else { return None };
        let all_weekdays = parse_field(weekdays, 0, 7, &WEEKDAYS)?;
        let schedule = Self {
            minutes: parse_field(minutes, 0, 59, &[])?,
            hours: parse_field(hours, 0, 23, &[])?,
            days: parse_field(days, 1, 31, &[])?,
            months: parse_field(months, 1, 12, &MONTHS)?,
            // Sunday is 0 and 7.
            weekdays: all_weekdays | all_weekdays >> 7 & 1,
            matches_either_day: !days.starts_with('*') && !weekdays.starts_with('*'),
            zone,
            former_zones: Vec::new(),
        };
        // Reject schedules that never match, such as 31 February.
        schedule.next(Timestamp::default()).map(|_| schedule)
    }

    /// The first scheduled time after an instant.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let after = Instant::from_millisecond(i64::try_from(after.as_millis()).ok()?).ok()?;
        let after = self.same_local_time(after).map_or(after, |time| time.max(after));
        let mut day = after.to_zoned_datetime(self.zone.clone()).date();
        for _ in 0..SEARCH_DAYS {
            if self.matches_day(day)
                && let Some(time) = self.first_run_on(day, after)
            {
                return u64::try_from(time.as_millisecond()).ok().map(Timestamp::from_millis);
            }
            day = day.checked_add(1.day()).ok()?;
        }
        None
    }

    /// When the current zone reaches the local time that an earlier zone had at `time`. The runs up
    /// to then are done. As when daylight saving time ends, a job that runs every hour does not pause.
    fn same_local_time(&self, time: Instant) -> Option<Instant> {
        let (zone, _) = self.former_zones.iter().rfind(|(_, until)| time < *until)?;
        self.zone.to_timestamp(zone.to_datetime(time)).ok().filter(|_| self.hours.count_ones() < 24)
    }

    fn matches_day(&self, day: Date) -> bool {
        let is_in = |set: u64, number: i8| set >> number & 1 == 1;
        let by_number = is_in(self.days, day.day());
        let by_weekday = is_in(self.weekdays, day.weekday().to_sunday_zero_offset());
        let is_day =
            if self.matches_either_day { by_number || by_weekday } else { by_number && by_weekday };
        is_day && is_in(self.months, day.month())
    }

    /// The first run of a day after an instant. As in cron, a skipped time runs later, and a
    /// repeated time runs twice only if the job runs every hour.
    fn first_run_on(&self, day: Date, after: Instant) -> Option<Instant> {
        let set_bits =
            |set: u64, below: i8| (0..below).filter(move |number| set >> number & 1 == 1);
        let minutes = self.minutes;
        let times = set_bits(self.hours, 24).flat_map(move |hour| {
            set_bits(minutes, 60).map(move |minute| day.at(hour, minute, 0, 0))
        });
        let mut times = times.map(|time| self.zone.to_ambiguous_timestamp(time));
        let is_ahead = |time: &Instant| *time > after;
        let first = times.clone().find_map(|time| time.compatible().ok().filter(is_ahead));
        if self.hours.count_ones() < 24 {
            return first;
        }
        first.into_iter().chain(times.find_map(|time| time.later().ok().filter(is_ahead))).min()
    }
}

fn time_zone(text: &str) -> Option<TimeZone> {
    TimeZone::posix(text).ok().or_else(|| named_zone(text))
}

/// The database is compiled in, so that all nodes agree and none needs files.
fn named_zone(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok()
}

fn former_zone(entry: &str) -> Option<(TimeZone, Instant)> {
    let (name, until) = entry.split_once('@')?;
    Some((named_zone(name)?, Instant::from_millisecond(until.parse().ok()?).ok()?))
}

/// Parses a cron field, such as `*`, `*/5`, `1-5`, `mon,wed` or `10-50/10`.
fn parse_field(text: &str, first: u32, last: u32, names: &[&str]) -> Option<u64> {
    let number = |text: &str| {
        let named = names.iter().position(|name| name.eq_ignore_ascii_case(text));
        // Months are counted from 1, weekdays from 0.
        let named = named.and_then(|at| u32::try_from(at).ok()).map(|at| at + first);
        named.or_else(|| text.parse().ok()).filter(|number| (first..=last).contains(number))
    };
    let mut all = 0;
    for part in text.split(',') {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => (range, step.parse().ok().filter(|step| *step > 0)?),
            None => (part, 1),
        };
        let (low, high) = match range.split_once('-') {
            _ if range == "*" => (first, last),
            Some((low, high)) => (number(low)?, number(high)?),
            None if part.contains('/') => (number(range)?, last),
            None => (number(range)?, number(range)?),
        };
        if low > high {
            return None;
        }
        all |= (low..=high).step_by(step).fold(0, |all, number| all | 1 << number);
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(schedule: &str, zone: &str, after: &str) -> String {
        let labels: Labels = [(SCHEDULE_LABEL, schedule), (TIME_ZONE_LABEL, zone)]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        let schedule = Schedule::of(&labels).expect("a valid schedule").expect("the label is set");
        let after: Instant = after.parse().expect("a valid timestamp");
        let after = Timestamp::from_millis(u64::try_from(after.as_millisecond()).unwrap());
        let next = schedule.next(after).expect("a next run").as_millis();
        Instant::from_millisecond(i64::try_from(next).unwrap()).unwrap().to_string()
    }

    #[test]
    fn only_hourly_jobs_run_again_when_clocks_go_back() {
        let runs = |cron: &str| {
            let labels = [(SCHEDULE_LABEL, cron), (TIME_ZONE_LABEL, "Europe/Berlin")];
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let schedule = Schedule::of(&labels).unwrap().unwrap();
            // 2026-10-25 at 00:00 UTC, the first of two times that Berlin's clocks show 02:00.
            let start = Timestamp::from_millis(1_792_886_400_000);
            let times = std::iter::successors(schedule.next(start), |time| schedule.next(*time));
            times.take(4).map(|time| time.since(start).as_secs() / 60).collect::<Vec<_>>()
        };
        assert_eq!(runs("*/30 * * * *"), [30, 60, 90, 120]);
        assert_eq!(runs("30 2 * * *")[..2], [30, 25 * 60 + 30]);
    }

    #[test]
    fn a_job_runs_when_cron_would_run_it() {
        for (schedule, after, expected) in [
            ("0 3 * * *", "2026-12-17T03:00:00Z", "2026-12-18T03:00:00Z"),
            ("*/15 * * * *", "2026-12-17T03:01:00Z", "2026-12-17T03:15:00Z"),
            ("30 8 * * mon-fri", "2026-12-18T09:00:00Z", "2026-12-21T08:30:00Z"),
            ("0 0 1 * 7", "2026-12-17T00:00:00Z", "2026-12-20T00:00:00Z"),
            ("0 0 29 2 *", "2026-12-17T00:00:00Z", "2028-02-29T00:00:00Z"),
            ("@monthly", "2026-12-17T00:00:00Z", "2027-01-01T00:00:00Z"),
        ] {
            assert_eq!(next(schedule, "UTC", after), expected, "{schedule}");
        }
    }

    #[test]
    fn schedules_follow_local_time() {
        let zone = "CET-1CEST,M3.5.0,M10.5.0/3";
        assert_eq!(next("0 3 * * *", zone, "2026-07-01T00:00:00Z"), "2026-07-01T01:00:00Z");
        assert_eq!(next("0 3 * * *", zone, "2026-12-01T00:00:00Z"), "2026-12-01T02:00:00Z");
        // Daylight saving time skips from 02:00 to 03:00.
        assert_eq!(next("30 2 * * *", zone, "2026-03-28T23:30:00Z"), "2026-03-29T01:30:00Z");
    }

    #[test]
    fn invalid_and_impossible_schedules_are_rejected() {
        for text in
            ["", "* * * *", "60 * * * *", "0 0 31 2 *", "5-1 * * * *", "*/0 * * * *", "a * * * *"]
        {
            let labels: Labels = [(SCHEDULE_LABEL.to_owned(), text.to_owned())].into();
            assert!(Schedule::of(&labels).is_err(), "{text}");
        }
    }

    #[test]
    fn the_time_zone_error_suggests_only_valid_zones() {
        let parse = |zone: &str| {
            let labels = [(SCHEDULE_LABEL, "@daily"), (TIME_ZONE_LABEL, zone)];
            Schedule::of(&labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
        };
        let error = parse("Mars/Olympus").unwrap_err().to_string();
        let examples: Vec<&str> = error.split('`').skip(3).step_by(2).collect();
        assert_eq!(examples.len(), 2, "{error}");
        for example in examples {
            assert!(parse(example).is_ok(), "{example}");
        }
    }
}
