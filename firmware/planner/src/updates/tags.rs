//! Compares the versions in image tags and labels.

use std::cmp::Reverse;

use bramble_cluster::{ImageName, Labels, Timestamp};

const VERSION_LABELS: [&str; 2] = ["org.opencontainers.image.version", "org.label-schema.version"];
const BASE_LABEL: &str = "org.opencontainers.image.ref.name";
/// How many compatible tags are tried, if the newest turn out to be unsuitable.
const COMPATIBLE_TAGS: usize = 5;
/// How many higher major versions are tried.
const MAJOR_TAGS: usize = 8;
/// Reproducible builds state 1970 or 1980, which says nothing about their age.
const EARLIEST_BUILD: Timestamp = Timestamp::from_millis(946_684_800_000);

/// A tag such as `v1.2.3-alpine`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagVersion<'a> {
    has_prefix: bool,
    numbers: Vec<u64>,
    /// Never compared by order, because `-pg16` is not an update of `-pg14`.
    variant: &'a str,
}

/// The highest tags that have the shape of the running one, each list in descending order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewerTags {
    /// With the same major version.
    pub compatible: Vec<String>,
    /// The highest of each later major version.
    pub major: Vec<String>,
}

/// What an image says about its version.
#[derive(Debug, Clone)]
pub struct Build {
    /// Its name.
    pub name: ImageName,
    /// Its labels.
    pub labels: Labels,
    /// When it was built, if it states that.
    pub created: Option<Timestamp>,
}

impl Build {
    /// Whether it was built before `other`. Some repositories keep high tags of an earlier scheme.
    pub fn predates(&self, other: &Self) -> bool {
        let created = self.created.filter(|created| *created >= EARLIEST_BUILD);
        created.zip(other.created).is_some_and(|(own, other)| own < other)
    }

    /// Why `new` is not known to be a compatible update of this image.
    pub fn objection_to(&self, new: &Self) -> Option<&'static str> {
        if self.name.repository() != new.name.repository() {
            return Some("it comes from another repository");
        }
        let versions = self.tagged().zip(new.tagged());
        let objection = match versions.or_else(|| labelled(&self.labels).zip(labelled(&new.labels)))
        {
            None => Some("neither the tag nor the images' labels show the major version"),
            Some((old, new)) if old.major() != new.major() => Some("it is another major version"),
            Some((old, new)) if new.numbers < old.numbers => Some("it is an older version"),
            Some(_) => None,
        };
        objection.or_else(|| new.predates(self).then_some("it was built before the running image"))
    }

    /// The version in its tag, if that shows the major version.
    fn tagged(&self) -> Option<TagVersion<'_>> {
        TagVersion::parse(self.name.tag()?).filter(|version| version.major().is_some())
    }
}

impl<'a> TagVersion<'a> {
    /// `None` for a tag such as `latest`.
    pub fn parse(tag: &'a str) -> Option<Self> {
        let rest = tag.strip_prefix('v').unwrap_or(tag);
        let (numbers, variant) = rest.split_at(rest.find(['-', '_', '+']).unwrap_or(rest.len()));
        let numbers =
            numbers.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        Some(Self { has_prefix: rest != tag, numbers, variant })
    }

    /// Whether `tag` is a later version of the same shape. A date or build number does not follow
    /// a small version.
    pub fn precedes(&self, tag: &str) -> bool {
        let digits = |version: &TagVersion<'_>| version.numbers[0].checked_ilog10().unwrap_or(0);
        TagVersion::parse(tag).is_some_and(|other| {
            (other.has_prefix, other.numbers.len(), other.variant)
                == (self.has_prefix, self.numbers.len(), self.variant)
                && other.numbers > self.numbers
                && digits(&other) <= digits(self) + 1
        })
    }

    /// Chooses among a repository's tags. Choosing page by page gives the same result.
    pub fn newer(&self, tags: &[String]) -> NewerTags {
        let later = tags.iter().filter(|tag| self.precedes(tag));
        let mut later =
            Vec::from_iter(later.filter_map(|tag| Some((TagVersion::parse(tag)?, tag))));
        later.sort_by_cached_key(|(version, _)| Reverse(version.numbers.clone()));
        later.dedup_by(|(lower, _), (higher, _)| {
            lower == higher || (lower.major() == higher.major() && lower.major() != self.major())
        });
        let highest = |is_compatible: bool, count: usize| {
            let kind = later
                .iter()
                .filter(|(version, _)| (version.major() == self.major()) == is_compatible);
            kind.take(count).map(|(_, tag)| (*tag).clone()).collect()
        };
        NewerTags { compatible: highest(true, COMPATIBLE_TAGS), major: highest(false, MAJOR_TAGS) }
    }

    /// Before 1.0, each minor version counts as a major one.
    fn major(&self) -> Option<&[u64]> {
        self.numbers.get(..if self.numbers[0] == 0 { 2 } else { 1 })
    }
}

pub(super) fn labelled_version(labels: &Labels) -> Option<Vec<u64>> {
    labelled(labels).map(|version| version.numbers)
}

fn labelled(labels: &Labels) -> Option<TagVersion<'_>> {
    // Images that are built on Ubuntu inherit its release as their version.
    let is_on_ubuntu = labels.get(BASE_LABEL).is_some_and(|base| base == "ubuntu");
    let mut versions = VERSION_LABELS.iter().filter_map(|key| TagVersion::parse(labels.get(*key)?));
    versions.find(|version| {
        version.major().is_some() && !(is_on_ubuntu && matches!(version.numbers[..], [_, 4 | 10]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_tags_of_the_same_shape_are_offered() {
        let tags = "latest 1.9.0-alpine 1.10.0-alpine 1.11.0 1.12.0-rc1 2.0.0-alpine 17 20240101 \
                    123abc v0.3.9 v0.4.0 1.3-pg16 1..2";
        let tags = Vec::from_iter(tags.split(' ').map(str::to_owned));
        for (running, compatible, major) in [
            ("1.2.3-alpine", Some("1.10.0-alpine"), Some("2.0.0-alpine")),
            ("1.11.0", None, None),
            ("9", None, Some("17")),
            ("v0.3.1", Some("v0.3.9"), Some("v0.4.0")),
            ("1.2-pg14", None, None),
        ] {
            let newer = TagVersion::parse(running).unwrap().newer(&tags);
            assert_eq!(newer.compatible.first().map(String::as_str), compatible);
            assert_eq!(newer.major.first().map(String::as_str), major);
        }
    }

    #[test]
    fn pages_give_the_same_choice_as_the_whole_list() {
        let tags = Vec::from_iter(
            (0..2_000).map(|number| format!("{}.{}", number % 13, number * 7 % 101)),
        );
        let running = TagVersion::parse("2.50").unwrap();
        let mut kept = NewerTags::default();
        for page in tags.chunks(37) {
            kept = running.newer(&[&kept.compatible, &kept.major, page].concat());
        }
        assert_eq!(kept, running.newer(&tags));
        assert_eq!(kept.compatible, ["2.100", "2.99", "2.98", "2.97", "2.96"]);
        assert_eq!(kept.major[..2], ["12.100", "11.100"]);
    }

    fn build(name: &str, version: &str, year: u64) -> Build {
        let labels = [(VERSION_LABELS[0], version), (BASE_LABEL, "ubuntu")];
        Build {
            name: name.parse().unwrap(),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            created: Some(Timestamp::from_millis((year - 1970) * 31_557_600_000)),
        }
    }

    #[test]
    fn tags_or_labels_must_prove_the_major_version() {
        let objection = |old, new| build("app", old, 2025).objection_to(&build("app", new, 2026));
        assert_eq!(objection("v1.2.0-ls7", "1.3.0-ls9"), None);
        for (old, new) in [("1.2", "2.0"), ("1.2", "1.1"), ("", "1.2"), ("24.04", "24.04")] {
            assert!(objection(old, new).is_some(), "{old} {new}");
        }
        for (old, new, is_compatible) in [
            ("app:16-alpine", "app:16-alpine", true),
            ("app:0.3", "app:0.3.1", true),
            ("app:0.3", "app:0.4", false),
            ("app:0", "app:0", false),
            ("app:1.2", "fork/app:1.3", false),
        ] {
            let objection = build(old, "", 2025).objection_to(&build(new, "", 2026));
            assert_eq!(objection.is_none(), is_compatible, "{old} {new}");
        }
    }

    #[test]
    fn an_earlier_build_is_no_update_unless_it_hides_its_date() {
        let running = build("app:5.1.2", "", 2025);
        assert!(running.objection_to(&build("app:5.2.0", "", 2021)).is_some());
        assert!(!build("app:5.2.0", "", 2025).predates(&running));
        assert!(!build("app:5.2.0", "", 1980).predates(&running));
    }
}
