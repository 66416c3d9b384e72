//! Durations in the notation of Go's `time` package.

use std::time::Duration;

use crate::parse_decimal;

const SECOND: u64 = 1_000_000_000;

/// The syntax that is accepted besides Go's `1m30s`, `1.5h` and `0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DurationSyntax {
    /// Nothing else, as in the flags of Docker's CLI.
    Go,
    /// Days (`d`), weeks (`w`) and surrounding whitespace, as in Compose files.
    Compose,
    /// `1h 30m`, `30 seconds` and ISO 8601, as in Dockerfiles and API filters.
    Lenient,
}

/// Parses a non-negative duration. Every number except a single `0` needs a unit.
pub fn parse_duration(text: &str, syntax: DurationSyntax) -> Option<Duration> {
    match syntax {
        DurationSyntax::Go => sum_terms(text, false),
        DurationSyntax::Compose => sum_terms(text.trim(), true),
        DurationSyntax::Lenient => sum_terms(text, false)
            .or_else(|| text.parse::<jiff::SignedDuration>().ok()?.try_into().ok()),
    }
}

/// Formats a duration as Go does: `1m30s`.
pub fn format_duration(duration: Duration) -> String {
    let nanoseconds = duration.as_nanos();
    for (unit, size) in [("ns", 1), ("µs", 1_000), ("ms", 1_000_000)] {
        if nanoseconds != 0 && nanoseconds < size * 1_000 {
            return format!("{}{unit}", decimal(nanoseconds, size));
        }
    }
    let minutes = duration.as_secs() / 60;
    let seconds = decimal(nanoseconds - u128::from(minutes) * 60_000_000_000, 1_000_000_000);
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{seconds}s"),
        (0, minutes) => format!("{minutes}m{seconds}s"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

/// Formats `amount / unit` without trailing zeros.
fn decimal(amount: u128, unit: u128) -> String {
    if amount.is_multiple_of(unit) {
        return (amount / unit).to_string();
    }
    let digits = unit.to_string().len() - 1;
    let part = format!("{:0digits$}", amount % unit);
    format!("{}.{}", amount / unit, part.trim_end_matches('0'))
}

fn sum_terms(mut rest: &str, has_days: bool) -> Option<Duration> {
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut total: u128 = 0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|character| !is_numeric(character))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let nanoseconds = match unit {
            "ns" => 1,
            "us" | "µs" => 1_000,
            "ms" => 1_000_000,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3_600 * SECOND,
            "d" if has_days => 86_400 * SECOND,
            "w" if has_days => 604_800 * SECOND,
            _ => return None,
        };
        total = total.checked_add(parse_decimal(number, nanoseconds)?)?;
        if tail.is_empty() {
            return (total <= Duration::MAX.as_nanos()).then(|| Duration::from_nanos_u128(total));
        }
        rest = tail;
    }
}

#[cfg(test)]
mod tests {
    use super::{
        DurationSyntax::{Compose, Go, Lenient},
        format_duration, parse_duration,
    };

    #[test]
    fn every_syntax_accepts_go_durations() {
        for syntax in [Go, Compose, Lenient] {
            for (text, formatted) in [
                ("90s", "1m30s"),
                ("1h", "1h0m0s"),
                ("1m30s", "1m30s"),
                ("30s1.5m", "2m0s"),
                ("500ms", "500ms"),
                ("3us", "3µs"),
                (".5s", "500ms"),
                ("1.5s", "1.5s"),
                ("0s", "0s"),
                ("0", "0s"),
            ] {
                let duration = parse_duration(text, syntax).map(format_duration);
                assert_eq!(duration.as_deref(), Some(formatted), "{text}");
            }
            for text in ["", "10", "ten", "s", "-1s", "1.s.s", "1é", "99999999999999999999h"] {
                assert_eq!(parse_duration(text, syntax), None, "{text}");
            }
        }
    }

    #[test]
    fn extensions_apply_only_to_their_syntax() {
        let seconds =
            |text| [Go, Compose, Lenient].map(|it| Some(parse_duration(text, it)?.as_secs()));
        assert_eq!(seconds("1w1d"), [None, Some(691_200), None]);
        assert_eq!(seconds("1h 30m"), [None, None, Some(5_400)]);
        assert_eq!(seconds("PT30S"), [None, None, Some(30)]);
    }
}
