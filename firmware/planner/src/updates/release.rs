//! The images of one release, which are updated together or not at all.
//!
//! A project such as Immich publishes several repositories under one namespace and one tag. Its
//! services do not work with each other across versions.

use std::collections::BTreeMap;

use bramble_cluster::{ImageName, Labels};

use super::tags::{TagVersion, labelled_version};

/// Docker's official images share a namespace, but not a publisher.
const OFFICIAL: &str = "docker.io/library";

/// Equal for the images of one release.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    namespace: String,
    /// The tag without its variant.
    stem: String,
}

impl Release {
    /// The release as far as an image's name shows it; `None` without a tag.
    pub fn of(name: &str) -> Option<Self> {
        let name: ImageName = name.parse().ok()?;
        let repository = name.repository();
        let parent = repository.rsplit_once('/').map(|(parent, _)| parent);
        let namespace = parent.filter(|parent| *parent != OFFICIAL).unwrap_or(repository);
        let stem = split_variant(name.tag()?).0.to_owned();
        Some(Self { namespace: namespace.to_owned(), stem })
    }

    /// Whether unrelated images often have this tag, so that their labels must decide.
    pub fn is_ambiguous(&self) -> bool {
        TagVersion::parse(&self.stem).is_none() || !self.stem.contains('.')
    }
}

/// Divides the images of an ambiguous release by the versions in their labels, and returns their
/// indexes. An image that could not be read (`None`) may belong to any part, so all stay together.
pub fn divide(images: &[Option<Labels>]) -> Vec<Vec<usize>> {
    let mut parts = BTreeMap::<_, Vec<usize>>::new();
    for (index, labels) in images.iter().enumerate() {
        let Some(labels) = labels else { return vec![Vec::from_iter(0..images.len())] };
        parts.entry(labelled_version(labels)).or_default().push(index);
    }
    parts.into_values().collect()
}

/// Whether an image's labels name its version. Without one, an ambiguous release is only a guess.
pub fn has_version(labels: &Labels) -> bool {
    labelled_version(labels).is_some()
}

/// The tag for a service that runs `running`, when another of its release moves to `new`.
pub fn matching_tag(running: &str, new: &str) -> String {
    [split_variant(new).0, split_variant(running).1].concat()
}

/// Whether images that had one version would have several. A publisher moves its tags one by one.
pub fn would_diverge(before: &[Labels], after: &[Labels]) -> bool {
    let is_uniform = |images: &[Labels]| {
        images.windows(2).all(|pair| labelled_version(&pair[0]) == labelled_version(&pair[1]))
    };
    is_uniform(before) && !is_uniform(after)
}

fn split_variant(tag: &str) -> (&str, &str) {
    tag.split_at(tag.find('-').unwrap_or(tag.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(version: &str) -> Labels {
        Labels::from([("org.opencontainers.image.version".to_owned(), version.to_owned())])
    }

    #[test]
    fn a_namespace_and_a_version_make_a_release() {
        for (one, other, expected) in [
            ("ghcr.io/photos/server:v2.7.2", "ghcr.io/photos/learning:v2.7.2-cuda", true),
            ("ghcr.io/photos/server:v2.7.2", "ghcr.io/photos/postgres:14", false),
            ("ghcr.io/photos/server:v2.7.2", "ghcr.io/films/server:v2.7.2", false),
            ("postgres:8.0", "redis:8.0", false),
            ("nextcloud:30.1", "nextcloud:30.1-fpm", true),
        ] {
            assert_eq!(Release::of(one) == Release::of(other), expected, "{one} {other}");
        }
        assert_eq!(matching_tag("v2.7.2-cuda", "v2.7.5"), "v2.7.5-cuda");
        assert_eq!(matching_tag("v2.7.2", "v2.7.5-cuda"), "v2.7.5");
    }

    #[test]
    fn labels_decide_under_a_moving_tag() {
        assert!(Release::of("media/series").unwrap().is_ambiguous());
        assert!(!Release::of("media/series:4.0").unwrap().is_ambiguous());
        let mut images = ["v2.7", "5.2", "2.7"].map(labels).map(Some);
        assert_eq!(divide(&images), [vec![0, 2], vec![1]]);
        images[2] = None;
        assert_eq!(divide(&images), [[0, 1, 2]], "an unreadable image splits nothing");

        let before = ["2.7", "2.7"].map(labels);
        assert!(would_diverge(&before, &["2.8", "2.7"].map(labels)));
        assert!(!would_diverge(&before, &["2.8", "2.8"].map(labels)));
    }
}
