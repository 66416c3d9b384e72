//! Compares the versions in image tags and labels.

use bramble_cluster::Labels;

const VERSION_LABELS: [&str; 2] = ["org.opencontainers.image.version", "org.label-schema.version"];
const BASE_LABEL: &str = "org.opencontainers.image.ref.name";

/// A tag such as `v1.2.3-alpine`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagVersion<'a> {
    has_prefix: bool,
    numbers: Vec<u64>,
    /// Never compared by order, because `-pg16` is not an update of `-pg14`.
    variant: &'a str,
}

/// The newest tags that have the shape of the running one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewerTags {
    /// With the same major version.
    pub compatible: Option<String>,
    /// With a higher one.
    pub major: Option<String>,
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

    /// Chooses among a repository's tags.
    pub fn newer(&self, tags: &[String]) -> NewerTags {
        let newest = |is_compatible: bool| {
            let later = tags.iter().filter(|tag| self.precedes(tag));
            later
                .filter_map(|tag| Some((TagVersion::parse(tag)?, tag)))
                .filter(|(version, _)| (version.major() == self.major()) == is_compatible)
                .map(|(version, tag)| (version.numbers, tag.clone()))
                .max()
                .map(|(_, tag)| tag)
        };
        NewerTags { compatible: newest(true), major: newest(false) }
    }

    /// Before 1.0, each minor version counts as a major one.
    fn major(&self) -> Option<&[u64]> {
        self.numbers.get(..if self.numbers[0] == 0 { 2 } else { 1 })
    }
}

/// Whether all images of a tag have one major version.
pub fn fixes_major(tag: &str) -> bool {
    TagVersion::parse(tag).is_some_and(|version| version.major().is_some())
}

/// Why the labels of two images fail to prove that the second is a compatible update.
pub fn label_objection(old: &Labels, new: &Labels) -> Option<&'static str> {
    match labelled(old).zip(labelled(new)) {
        None => Some("neither the tag nor the images' labels show the major version"),
        Some((old, new)) if old.major() != new.major() => Some("it is another major version"),
        Some((old, new)) if new.numbers < old.numbers => Some("it is an older version"),
        Some(_) => None,
    }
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
            assert_eq!((newer.compatible.as_deref(), newer.major.as_deref()), (compatible, major));
        }
        assert_eq!(
            ["16-alpine", "0.3", "0", "latest"].map(fixes_major),
            [true, true, false, false]
        );
    }

    #[test]
    fn labels_must_prove_the_major_version() {
        let labels = |version: &str| {
            Labels::from(
                [(VERSION_LABELS[0], version), (BASE_LABEL, "ubuntu")]
                    .map(|(key, value)| (key.to_owned(), value.to_owned())),
            )
        };
        assert_eq!(label_objection(&labels("v1.2.0-ls7"), &labels("1.3.0-ls9")), None);
        for (old, new) in [("1.2", "2.0"), ("1.2", "1.1"), ("", "1.2"), ("24.04", "24.04")] {
            assert!(label_objection(&labels(old), &labels(new)).is_some(), "{old} {new}");
        }
    }
}
