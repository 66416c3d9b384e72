//! Selects images by the filters of a list or prune request.

use std::cmp::Reverse;

use bramble_api_types::{
    image::{ImageSummary, references},
    json::integer,
    partial::Partial,
};
use bramble_cluster::{ImageName, Timestamp};

use super::catalog::{self, CatalogImage, Scope, find};
use crate::{Control, ControlError, filters::Filters};

/// The supported filters.
pub const FILTERS: [&str; 7] =
    ["reference", "dangling", "label", "label!", "before", "since", "until"];

/// Lists the images that match the filters, newest first.
pub async fn list(
    control: &Control,
    scope: Scope,
    filters: Filters,
    has_shared_size: bool,
) -> Result<Partial<Vec<ImageSummary>>, ControlError> {
    let Partial { value: images, unanswered } = catalog::survey(control, scope).await;
    let selection = Selection::new(control, filters, &images)
        .map_err(|error| catalog::qualify(error, &unanswered))?;
    let selected = images.iter().filter(|image| selection.accepts(image));
    let mut images: Vec<_> = selected.map(|image| summary(image, has_shared_size)).collect();
    for image in &mut images {
        selection.retain_matching(&mut image.repo_tags);
        selection.retain_matching(&mut image.repo_digests);
    }
    images.sort_by_key(|image| Reverse(image.created));
    Ok(Partial { value: images, unanswered })
}

/// A row of the image list. As in Docker, the shared size is -1 unless it is requested.
pub fn summary(entry: &CatalogImage, has_shared_size: bool) -> ImageSummary {
    let image = &entry.image;
    let (repo_tags, repo_digests) = references(&image.digest, &image.names);
    ImageSummary {
        id: image.digest.clone(),
        repo_tags,
        repo_digests,
        created: integer(entry.built_at().as_millis() / 1_000),
        size: integer(image.size),
        virtual_size: integer(image.size),
        shared_size: if has_shared_size { integer(image.shared) } else { -1 },
        containers: integer(entry.users.len() as u64),
        labels: image.labels.clone(),
        holders: entry.holders.iter().map(ToString::to_string).collect(),
        ..ImageSummary::default()
    }
}

/// Filters, with the images and times that they name resolved.
#[derive(Debug)]
pub(super) struct Selection {
    filters: Filters,
    before: Option<Timestamp>,
    since: Option<Timestamp>,
}

impl Selection {
    /// Resolves the `before` and `since` filters among `images`.
    pub(super) fn new(
        control: &Control,
        filters: Filters,
        images: &[CatalogImage],
    ) -> Result<Self, ControlError> {
        let (map, now) = (control.node.network_map(), (control.cluster.now)());
        filters.check_values("dangling", &["true", "false", "1", "0"])?;
        let built = |key| {
            let named = filters
                .values(key)
                .map(|name| find(images, &map, name).map(CatalogImage::built_at));
            named.collect::<Result<Vec<_>, _>>()
        };
        let until = filters.until(now)?;
        let before = built("before")?.into_iter().chain(until).min();
        let since = built("since")?.into_iter().max();
        Ok(Self { filters, before, since })
    }

    /// The value of the `dangling` filter, which selects images without a tag.
    pub(super) fn is_dangling(&self) -> Option<bool> {
        self.filters.values("dangling").next().map(|value| matches!(value, "true" | "1"))
    }

    /// Whether an image matches all filters.
    pub(super) fn accepts(&self, entry: &CatalogImage) -> bool {
        let is_dangling = entry.tags().count() == 0;
        self.is_dangling().is_none_or(|requested| requested == is_dangling)
            && self.matches_except_dangling(entry)
    }

    /// Whether an image matches all filters but `dangling`.
    pub(super) fn matches_except_dangling(&self, entry: &CatalogImage) -> bool {
        let at = entry.built_at();
        self.before.is_none_or(|before| at < before)
            && self.since.is_none_or(|since| at > since)
            && self.filters.selects_labels(&entry.image.labels)
            && self.filters.accepts("reference", |pattern| {
                entry.image.names.iter().any(|name| matches_name(pattern, name))
            })
    }

    /// Drops the names that do not match the `reference` filter.
    pub(super) fn retain_matching(&self, names: &mut Vec<String>) {
        if self.filters.values("reference").next().is_some() {
            names.retain(|name| {
                self.filters.values("reference").any(|pattern| matches_name(pattern, name))
            });
        }
    }
}

/// Whether a pattern matches a name's short form, with or without its tag.
fn matches_name(pattern: &str, name: &str) -> bool {
    name.parse::<ImageName>().is_ok_and(|name| {
        matches(pattern.as_bytes(), name.familiar().as_bytes())
            || matches(pattern.as_bytes(), name.familiar_repository().as_bytes())
    })
}

/// Matches a glob with `*`, `?` and `[a-c]`, none of which matches `/`.
fn matches(pattern: &[u8], text: &[u8]) -> bool {
    // `backtrack` is where to resume if the text after the last `*` does not match.
    let (mut at, mut position, mut backtrack) = (0, 0, None);
    while position < text.len() {
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            backtrack = Some((at, position));
        } else if let Some(next) = match_byte(&pattern[at..], text[position]) {
            at += next;
            position += 1;
        } else if let Some((after, from)) = backtrack.filter(|(_, from)| text[*from] != b'/') {
            backtrack = Some((after, from + 1));
            (at, position) = (after, from + 1);
        } else {
            return false;
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

/// The length of the first element of the pattern, if it matches this byte.
fn match_byte(pattern: &[u8], byte: u8) -> Option<usize> {
    match *pattern.first()? {
        b'?' => (byte != b'/').then_some(1),
        b'\\' => (pattern.get(1) == Some(&byte)).then_some(2),
        b'[' => {
            let end = pattern.iter().position(|byte| *byte == b']')?;
            let (set, is_negated) = match &pattern[1..end] {
                [b'^', set @ ..] => (set, true),
                set => (set, false),
            };
            let is_in_set = set.contains(&byte)
                || set.windows(3).any(|it| it[1] == b'-' && (it[0]..=it[2]).contains(&byte));
            (byte != b'/' && is_in_set != is_negated).then_some(end + 1)
        }
        literal => (literal == byte).then_some(1),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    #[test]
    fn patterns_match_as_in_docker() {
        let is_match = |pattern: &str, text: &str| matches(pattern.as_bytes(), text.as_bytes());
        for (pattern, text) in [
            ("app", "app"),
            ("app:*", "app:1.2"),
            ("*:latest", "app:latest"),
            ("a*c*e", "abcde"),
            ("localhost:5000/*", "localhost:5000/app"),
            ("?pp:[0-9]", "app:3"),
            ("[^b]pp", "app"),
            ("*", ""),
        ] {
            assert!(is_match(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in
            [("app", "apps"), ("*", "a/b"), ("a?c", "a/c"), ("a[", "a["), ("", "a"), ("*b", "abc")]
        {
            assert!(!is_match(pattern, text), "{pattern} {text}");
        }
    }

    proptest! {
        #[test]
        fn matching_terminates_for_any_pattern(pattern in "[a*?\\[\\]^\\\\/-]{0,20}", text in "[ab/]{0,40}") {
            let _ = matches(pattern.as_bytes(), text.as_bytes());
        }
    }
}
