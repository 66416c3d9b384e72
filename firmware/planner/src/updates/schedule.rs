//! When an unattended update starts.

use std::time::Duration;

use bramble_cluster::{
    APP_SOURCE_LABEL, ClusterState, Digest, SCHEDULE_LABEL, Schedule, ServiceSpec, TIME_ZONE_LABEL,
    Timestamp, UpdateSettings, UpdateWindow, operation::Phase,
};

const DAY_MINUTES: u16 = 24 * 60;
/// Beyond this number, images that are no longer offered are forgotten.
const REMEMBERED: usize = 256;

/// The image that an unattended update would give a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Its tag, unless that is the running one.
    pub tag: Option<String>,
    /// Its digest.
    pub digest: Digest,
    /// Why it may be incompatible.
    pub objection: Option<&'static str>,
    /// Whether the stack's history shows that it failed or was rolled back.
    pub was_rejected: bool,
}

/// The decision about a [`Candidate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Only the administrator installs it, for this reason.
    Skip(&'static str),
    /// Its delay ends after this time.
    Delay(Duration),
    /// It waits for this.
    Wait(&'static str),
    /// It is installed now.
    Install,
}

/// Parses a window such as `02:00-05:00`.
///
/// # Errors
/// If it is malformed or empty, or the time zone is unknown.
pub fn parse_window(text: &str, time_zone: &str, delay: Duration) -> Result<UpdateWindow, String> {
    let minutes = |time: &str| {
        let (hour, minute) = time.split_once(':').filter(|(_, minute)| minute.len() == 2)?;
        let (hour, minute) = (hour.parse::<u8>().ok()?, minute.parse::<u8>().ok()?);
        (minute < 60).then(|| u16::from(hour) * 60 + u16::from(minute))
    };
    let (start, end) = text
        .split_once('-')
        .and_then(|(start, end)| minutes(start).zip(minutes(end)))
        .filter(|(start, end)| start != end && *start < DAY_MINUTES && *end <= DAY_MINUTES)
        .ok_or_else(|| {
            format!("invalid window `{text}`: expected two different times, such as 02:00-05:00")
        })?;
    let window = UpdateWindow { start, end, time_zone: time_zone.to_owned(), delay };
    openings(&window).map(|_| window).ok_or_else(|| {
        format!("invalid time zone `{time_zone}`: expected a name such as Europe/Berlin")
    })
}

/// The inverse of [`parse_window`].
pub fn format_window(window: &UpdateWindow) -> String {
    [window.start, window.end].map(|time| format!("{:02}:{:02}", time / 60, time % 60)).join("-")
}

/// Notes when each candidate was first seen, and which must not be tried. The same candidates
/// change nothing again. A registry's outage does not restart a delay.
pub fn record(settings: &mut UpdateSettings, candidates: &[&Candidate], now: Timestamp) {
    let is_offered = |digest: &Digest| candidates.iter().any(|it| it.digest == *digest);
    for candidate in candidates {
        if candidate.was_rejected {
            settings.tried.insert(candidate.digest);
        } else if candidate.objection.is_none() {
            settings.seen.entry(candidate.digest).or_insert(now);
        }
    }
    if settings.seen.len() > REMEMBERED {
        settings.seen.retain(|digest, _| is_offered(digest));
    }
    if settings.tried.len() > REMEMBERED {
        settings.tried.retain(is_offered);
    }
}

/// Whether a service's Compose file names its image by digest, which no update changes.
pub fn pins_image(spec: &ServiceSpec) -> bool {
    spec.labels.get("com.docker.stack.image").is_some_and(|written| written.contains('@'))
}

/// Whether a stack has services, all of them [pin](pins_image) their images, and no store's entry
/// could change those.
pub fn is_pinned(state: &ClusterState, stack: &str) -> bool {
    state.services_of(stack).next().is_some()
        && state.services_of(stack).all(|service| pins_image(&service.spec))
        && !state
            .services_of(stack)
            .any(|service| service.spec.labels.contains_key(APP_SOURCE_LABEL))
}

/// The obstacle to any unattended update of a stack.
pub fn blocker(state: &ClusterState, stack: &str) -> Option<&'static str> {
    if state.cluster().is_some_and(|cluster| cluster.spec.holds_updates) {
        Some("updates are on hold")
    } else if state.os_rollout().is_some_and(|rollout| rollout.state.is_active()) {
        Some("an OS rollout is running")
    } else if state.operations().any(|it| it.phase != Phase::Finished) {
        Some("an operation is running")
    } else {
        state
            .services_of(stack)
            .any(|service| service.has_stopped_slot())
            .then_some("the stack is stopped")
    }
}

/// Decides about candidates that are installed together or not at all, given their stack's
/// [`blocker`] and the cluster's time zone.
pub fn decide(
    settings: &UpdateSettings,
    candidates: &[Candidate],
    blocker: Option<&'static str>,
    default_zone: &str,
    now: Timestamp,
) -> Decision {
    let decisions = candidates
        .iter()
        .map(|candidate| decide_one(settings, candidate, blocker, default_zone, now));
    let strictest = decisions.max_by_key(|decision| match decision {
        Decision::Install => (0, Duration::ZERO),
        Decision::Wait(_) => (1, Duration::ZERO),
        Decision::Delay(left) => (2, *left),
        Decision::Skip(_) => (3, Duration::ZERO),
    });
    strictest.unwrap_or(Decision::Skip("there is no new image"))
}

fn decide_one(
    settings: &UpdateSettings,
    candidate: &Candidate,
    blocker: Option<&'static str>,
    default_zone: &str,
    now: Timestamp,
) -> Decision {
    let Some(window) = &settings.window else { return Decision::Skip("they are turned off") };
    let due = settings.seen.get(&candidate.digest).copied().unwrap_or(now) + window.delay;
    if candidate.was_rejected || settings.tried.contains(&candidate.digest) {
        Decision::Skip("this image was already tried")
    } else if let Some(objection) = candidate.objection {
        Decision::Skip(objection)
    } else if due > now {
        Decision::Delay(due.since(now))
    } else {
        let mut window = window.clone();
        if window.time_zone.is_empty() {
            default_zone.clone_into(&mut window.time_zone);
        }
        let closed = (!is_open(&window, now)).then_some("the window is closed");
        blocker.or(closed).map_or(Decision::Install, Decision::Wait)
    }
}

/// A window keeps its length on a day when the clocks change.
fn is_open(window: &UpdateWindow, now: Timestamp) -> bool {
    let end =
        u64::from(window.end) + if window.end > window.start { 0 } else { u64::from(DAY_MINUTES) };
    let length = Duration::from_secs(60 * end.saturating_sub(window.start.into()));
    openings(window).and_then(|daily| daily.next(now - length)).is_some_and(|start| start <= now)
}

fn openings(window: &UpdateWindow) -> Option<Schedule> {
    let daily = format!("{} {} * * *", window.start % 60, window.start / 60);
    let labels = [(SCHEDULE_LABEL, daily), (TIME_ZONE_LABEL, window.time_zone.clone())];
    Schedule::of(&labels.map(|(key, value)| (key.to_owned(), value)).into()).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Hours after midnight UTC on 28 March 2026. Berlin's clocks advance at hour 25.
    fn at(hour: u32) -> Timestamp {
        Timestamp::from_millis(1_774_656_000_000) + HOUR * hour
    }

    #[test]
    fn a_window_spans_midnight_and_follows_its_time_zone() {
        let open = |text, zone| {
            let window = parse_window(text, zone, HOUR).unwrap();
            assert_eq!(format_window(&window), text);
            Vec::from_iter((0..50).filter(|hour| is_open(&window, at(*hour))))
        };
        assert_eq!(open("23:00-01:00", ""), [0, 23, 24, 47, 48]);
        assert_eq!(open("02:00-03:00", "Europe/Berlin"), [1, 25, 48]);
        assert_eq!(open("00:00-24:00", "").len(), 50);
        for text in ["", "2-5", "02:00-02:00", "24:00-01:00", "02:60-04:00", "02:00-255:00"] {
            assert!(parse_window(text, "", HOUR).is_err(), "{text}");
        }
        assert!(parse_window("02:00-05:00", "Mars/Olympus", HOUR).is_err());
    }

    #[test]
    fn an_image_waits_for_its_delay_and_window_and_a_rejection_outlives_the_history() {
        let window = parse_window("02:00-05:00", "", HOUR * 10).ok();
        let mut settings = UpdateSettings { window, ..UpdateSettings::default() };
        let digest = format!("sha256:{:064}", 1).parse().unwrap();
        let image = Candidate { tag: None, digest, objection: None, was_rejected: false };
        record(&mut settings, &[&image], at(0));
        let first = settings.clone();
        record(&mut settings, &[], at(1));
        record(&mut settings, &[&image], at(2));
        assert_eq!(settings, first);
        assert_eq!(decide_one(&settings, &image, None, "UTC", at(3)), Decision::Delay(HOUR * 7));
        assert!(matches!(decide_one(&settings, &image, None, "UTC", at(12)), Decision::Wait(_)));
        assert_eq!(
            decide_one(&settings, &image, Some("held"), "UTC", at(26)),
            Decision::Wait("held")
        );
        assert_eq!(decide_one(&settings, &image, None, "UTC", at(26)), Decision::Install);
        assert_eq!(decide_one(&settings, &image, None, "Asia/Tokyo", at(18)), Decision::Install);
        record(&mut settings, &[&Candidate { was_rejected: true, ..image.clone() }], at(26));
        assert!(matches!(decide_one(&settings, &image, None, "UTC", at(27)), Decision::Skip(_)));
    }

    #[test]
    fn a_release_waits_for_its_last_image() {
        let window = parse_window("00:00-24:00", "", HOUR * 10).ok();
        let mut settings = UpdateSettings { window, ..UpdateSettings::default() };
        let release = [1, 2].map(|byte| Candidate {
            tag: None,
            digest: Digest::from_bytes([byte; 32]),
            objection: None,
            was_rejected: false,
        });
        record(&mut settings, &[&release[0]], at(0));
        record(&mut settings, &[&release[0], &release[1]], at(6));
        assert_eq!(decide(&settings, &release, None, "UTC", at(12)), Decision::Delay(HOUR * 4));
        assert_eq!(decide(&settings, &release, None, "UTC", at(16)), Decision::Install);
        settings.tried.insert(release[1].digest);
        assert!(matches!(decide(&settings, &release, None, "UTC", at(16)), Decision::Skip(_)));
    }
}
