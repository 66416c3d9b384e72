//! Which images a list or a prune is about: the `filters` of a request.

use bramble_cluster::{ImageName, NetworkMap, Timestamp};
use bramble_control::{
    ControlError,
    filters::{Filters, moment},
};

use super::known::{KnownImage, find};
use crate::parameters::{Parameters, parameter};

const FILTERS: [&str; 7] = ["reference", "dangling", "label", "label!", "before", "since", "until"];

/// What a request narrows its images to.
#[derive(Debug)]
pub(super) struct Selection {
    filters: Filters,
    before: Option<Timestamp>,
    since: Option<Timestamp>,
}

impl Selection {
    /// Reads it. Images that it names are looked for among `images`.
    pub(super) fn parse(
        parameters: &Parameters,
        images: &[KnownImage],
        map: &NetworkMap,
        now: Timestamp,
    ) -> Result<Self, ControlError> {
        let filters = Filters::parse(parameter(parameters, "filters"), &FILTERS)?;
        filters.check_words("dangling", &["true", "false", "1", "0"])?;
        let built = |key| {
            let named = filters.values(key).map(|name| find(images, map, name).map(built_at));
            named.collect::<Result<Vec<_>, _>>()
        };
        let until = filters.values("until").map(|text| moment("until", text, now));
        let until = until.collect::<Result<Vec<_>, _>>()?;
        let before = built("before")?.into_iter().chain(until).min();
        let since = built("since")?.into_iter().max();
        Ok(Self { filters, before, since })
    }

    /// Whether only images without a tag are meant, or only others; `None` is all.
    pub(super) fn is_dangling(&self) -> Option<bool> {
        self.filters.values("dangling").next().map(|value| matches!(value, "true" | "1"))
    }

    /// Whether an image is meant.
    pub(super) fn admits(&self, known: &KnownImage) -> bool {
        let is_dangling = known.tags().count() == 0;
        self.is_dangling().is_none_or(|wanted| wanted == is_dangling) && self.fits(known)
    }

    /// The same, whether it has tags or not.
    pub(super) fn fits(&self, known: &KnownImage) -> bool {
        let at = built_at(known);
        self.before.is_none_or(|before| at < before)
            && self.since.is_none_or(|since| at > since)
            && self.filters.admits_labels("label", &known.image.labels)
            && self.filters.admits_no_label("label!", &known.image.labels)
            && self.filters.admits("reference", |pattern| {
                known.image.names.iter().any(|name| is_meant(pattern, name))
            })
    }

    /// Leaves those of an image's names that are meant, if names are asked for.
    pub(super) fn keep_meant(&self, names: &mut Vec<String>) {
        if self.filters.values("reference").next().is_some() {
            names.retain(|name| {
                self.filters.values("reference").any(|pattern| is_meant(pattern, name))
            });
        }
    }
}

/// When an image was built; one that does not say was long ago.
pub(super) fn built_at(known: &KnownImage) -> Timestamp {
    let built: Option<jiff::Timestamp> = known.image.created.parse().ok();
    let milliseconds = built.and_then(|at| u64::try_from(at.as_millisecond()).ok());
    Timestamp::from_millis(milliseconds.unwrap_or(0))
}

/// Whether a name is meant, as people write it, with or without the tag.
fn is_meant(pattern: &str, name: &str) -> bool {
    name.parse::<ImageName>().is_ok_and(|name| {
        matches(pattern.as_bytes(), name.familiar().as_bytes())
            || matches(pattern.as_bytes(), name.familiar_repository().as_bytes())
    })
}

/// Whether a text has a pattern's shape: `*` is any number of characters, `?` is one, `[a-c]` is one of
/// these; none of them is a `/`.
fn matches(pattern: &[u8], text: &[u8]) -> bool {
    // Where to go on when what followed the last `*` did not fit.
    let (mut at, mut place, mut again) = (0, 0, None);
    while place < text.len() {
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            again = Some((at, place));
        } else if let Some(next) = one(&pattern[at..], text[place]) {
            at += next;
            place += 1;
        } else if let Some((after, from)) = again.filter(|(_, from)| text[*from] != b'/') {
            again = Some((after, from + 1));
            (at, place) = (after, from + 1);
        } else {
            return false;
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

/// How much of the pattern stands for this character; `None` if it does not.
fn one(pattern: &[u8], byte: u8) -> Option<usize> {
    match *pattern.first()? {
        b'?' => (byte != b'/').then_some(1),
        b'\\' => (pattern.get(1) == Some(&byte)).then_some(2),
        b'[' => {
            let end = pattern.iter().position(|byte| *byte == b']')?;
            let (set, is_negated) = match &pattern[1..end] {
                [b'^', set @ ..] => (set, true),
                set => (set, false),
            };
            let is_in = set.contains(&byte)
                || set.windows(3).any(|it| it[1] == b'-' && (it[0]..=it[2]).contains(&byte));
            (byte != b'/' && is_in != is_negated).then_some(end + 1)
        }
        literal => (literal == byte).then_some(1),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    #[test]
    fn patterns_are_those_of_the_docker_client() {
        let fits = |pattern: &str, text: &str| matches(pattern.as_bytes(), text.as_bytes());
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
            assert!(fits(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in
            [("app", "apps"), ("*", "a/b"), ("a?c", "a/c"), ("a[", "a["), ("", "a"), ("*b", "abc")]
        {
            assert!(!fits(pattern, text), "{pattern} {text}");
        }
    }

    proptest! {
        #[test]
        fn any_pattern_comes_to_an_end(pattern in "[a*?\\[\\]^\\\\/-]{0,20}", text in "[ab/]{0,40}") {
            let _ = matches(pattern.as_bytes(), text.as_bytes());
        }
    }
}
