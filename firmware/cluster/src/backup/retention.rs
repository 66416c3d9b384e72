//! How many backups to keep.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The backups to keep: `7`, or `24h,7d,4w,12m`. In JSON, a plain count is a number, as earlier
/// releases expect. The log's format cannot hold this type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Retention {
    /// This many of the newest.
    Last(usize),
    /// Fewer and fewer as they age.
    Tiered(Tiers),
}

/// How many hours, days, weeks and months keep one backup each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tiers {
    /// The number of newest backups that stay, whatever their times are.
    pub last: usize,
    /// The number of hours.
    pub hourly: usize,
    /// The number of days.
    pub daily: usize,
    /// The number of weeks.
    pub weekly: usize,
    /// The number of months.
    pub monthly: usize,
}

impl Tiers {
    /// The minimum of `last`, so that backups within one hour do not expire each other at once.
    pub const LAST_MIN: usize = 3;
    const MIN: Self = Self { last: Self::LAST_MIN, hourly: 0, daily: 0, weekly: 0, monthly: 0 };
}

impl Retention {
    /// The default of new policies.
    pub const TIERED: Self =
        Self::Tiered(Tiers { hourly: 24, daily: 7, weekly: 4, monthly: 12, ..Tiers::MIN });
    /// Expires nothing.
    pub const ALL: Self = Self::Last(u32::MAX as usize);

    /// Whether it has tiers.
    pub const fn is_tiered(self) -> bool {
        matches!(self, Self::Tiered(_))
    }

    /// The largest number of backups that it selects.
    pub fn count(self) -> usize {
        let Tiers { last, hourly, daily, weekly, monthly } = self.tiers();
        [hourly, daily, weekly, monthly].into_iter().fold(last, usize::saturating_add)
    }

    /// The retention of a volume that stores this many files per backup. Tiers need no adjustment,
    /// because they count dumps separately.
    #[must_use]
    pub const fn for_files(self, files: usize) -> Self {
        match self {
            Self::Last(count) => Self::Last(count.saturating_mul(files)),
            Self::Tiered(_) => self,
        }
    }

    /// The retention that satisfies both.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        if let (Self::Last(left), Self::Last(right)) = (self, other) {
            return Self::Last(left.max(right));
        }
        let left = self.tiers();
        let right = other.tiers();
        Self::Tiered(Tiers {
            last: left.last.max(right.last),
            hourly: left.hourly.max(right.hourly),
            daily: left.daily.max(right.daily),
            weekly: left.weekly.max(right.weekly),
            monthly: left.monthly.max(right.monthly),
        })
    }

    const fn tiers(self) -> Tiers {
        match self {
            Self::Last(last) => Tiers { last, ..Tiers::MIN },
            Self::Tiered(tiers) => tiers,
        }
    }
}

impl FromStr for Retention {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "invalid retention `{text}`: expected a count, or tiers such as {}",
                Self::TIERED
            )
        };
        let positive = |digits: &str| digits.parse::<usize>().ok().filter(|count| *count > 0);
        if let Some(count) = positive(text.trim()) {
            return Ok(Self::Last(count));
        }
        let mut tiers = Tiers { last: 0, ..Tiers::MIN };
        for part in text.split(',').map(str::trim) {
            let digits = part.trim_end_matches(char::is_alphabetic);
            let tier = match &part[digits.len()..] {
                "" => &mut tiers.last,
                "h" => &mut tiers.hourly,
                "d" => &mut tiers.daily,
                "w" => &mut tiers.weekly,
                "m" => &mut tiers.monthly,
                _ => return Err(invalid()),
            };
            if *tier > 0 {
                return Err(invalid());
            }
            *tier = positive(digits).ok_or_else(invalid)?;
        }
        tiers.last = tiers.last.max(Tiers::LAST_MIN);
        Ok(Self::Tiered(tiers))
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tiers { last, hourly, daily, weekly, monthly } = self.tiers();
        let mut parts = Vec::new();
        if !self.is_tiered() || last > Tiers::LAST_MIN {
            parts.push(last.to_string());
        }
        for (count, unit) in [(hourly, 'h'), (daily, 'd'), (weekly, 'w'), (monthly, 'm')] {
            if count > 0 {
                parts.push(format!("{count}{unit}"));
            }
        }
        formatter.write_str(&parts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_tiers_are_parsed_as_they_are_printed() {
        assert_eq!("7".parse(), Ok(Retention::Last(7)));
        assert_eq!("12m, 4w, 7d, 24h".parse(), Ok(Retention::TIERED));
        for text in ["1", "4294967295", "24h,7d,4w,12m", "10,6m"] {
            assert_eq!(text.parse::<Retention>().unwrap().to_string(), text);
        }
        for text in ["", "0", "0d", "d", "7d,", "7d,8d", "1,2", "1y", "-1h", "7é"] {
            assert!(text.parse::<Retention>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_union_keeps_what_either_side_keeps() {
        assert_eq!(Retention::Last(2).union(Retention::Last(1)), Retention::Last(2));
        assert_eq!(Retention::Last(30).union(Retention::TIERED).to_string(), "30,24h,7d,4w,12m");
    }
}
