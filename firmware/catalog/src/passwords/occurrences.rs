//! Finds a password in URLs, command lines and configuration files.

use std::ops::Range;

use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::{
    markers::{IN_URL, MARK, marker},
    text::{items, map_strings, string},
};

/// The endings of the text before a password, without separators and quotes.
const INTRODUCERS: &[&str] = &[
    "password",
    "passwd",
    "pass",
    "pwd",
    "secret",
    "token",
    "auth",
    " -a",
    " -p",
    "identified by",
];
/// How much of that text is examined.
const CONTEXT_BYTES: usize = 32;

pub(super) struct Search<'a> {
    pub(super) id: &'a str,
    pub(super) value: &'a str,
    /// Whether the value is a password wherever it occurs.
    pub(super) is_distinctive: bool,
}

impl Search<'_> {
    /// Marks the password in a string, or in a list of arguments.
    pub(super) fn replace(&self, value: &mut Value) {
        let mut previous = String::new();
        map_strings(value, &mut |text| {
            let marked = splice(text, self.in_urls(text), &format!("{}{IN_URL}", self.id));
            let parts = marked.split(MARK).zip([false, true].into_iter().cycle());
            let parts = parts.map(|(part, is_name)| match is_name {
                true => marker(part),
                false => splice(part, self.in_text(&previous, part), self.id),
            });
            let marked = parts.collect();
            previous = tail(text).to_owned();
            marked
        });
    }

    fn in_urls(&self, text: &str) -> Vec<Range<usize>> {
        let is_equal = |it: &str| it == self.value || percent_decode_str(it).eq(self.value.bytes());
        url_passwords(text).filter(|span| is_equal(&text[span.clone()])).collect()
    }

    fn in_text(&self, previous: &str, text: &str) -> Vec<Range<usize>> {
        let is_inner = |it: char| it.is_alphanumeric() || "_-".contains(it);
        let is_password = |span: &Range<usize>| {
            let before = format!(" {previous} {}", tail(&text[..span.start])).to_lowercase();
            let (after, lead) =
                (&text[span.end..], before.trim_end_matches([' ', '=', ':', '"', '\'']));
            // MySQL's clients take `-pPASSWORD`.
            let is_whole = !after.starts_with(is_inner)
                && (!before.ends_with(is_inner) || before.ends_with(" -p"));
            let is_in_address = before.ends_with(':') && after.starts_with('@');
            is_whole
                && (self.is_distinctive
                    || is_in_address
                    || INTRODUCERS.iter().any(|it| lead.ends_with(it)))
        };
        text.match_indices(self.value)
            .map(|(at, it)| at..at + it.len())
            .filter(is_password)
            .collect()
    }
}

/// The positions of the passwords in `scheme://user:password@host`.
pub(super) fn url_passwords(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices("://").filter_map(|(at, separator)| {
        let start = at + separator.len();
        let authority = text[start..].split(['/', ' ', '\n']).next()?;
        let span = start + authority.find(':')? + 1..start + authority.rfind('@')?;
        (!span.is_empty() && !text[span.clone()].starts_with('$')).then_some(span)
    })
}

/// The words of a string or a list of arguments, without quotes.
pub(super) fn words(value: &Value) -> Vec<&str> {
    let words = items(value).chain([value]).flat_map(|it| string(it).split_whitespace());
    words.map(|word| word.trim_matches(['"', '\'', ';'])).collect()
}

fn splice(text: &str, spans: Vec<Range<usize>>, name: &str) -> String {
    let (mut spliced, mut end) = (String::new(), 0);
    for span in spans {
        spliced.extend([&text[end..span.start], &marker(name)]);
        end = span.end;
    }
    spliced + &text[end..]
}

fn tail(text: &str) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(CONTEXT_BYTES))..]
}
