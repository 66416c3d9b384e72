//! Removes sensitive values from free text, which no allow-list can cover.
//!
//! It replaces the values that the node knows, and text that has the shape of a credential.

use std::{collections::HashMap, ops::Range};

pub(super) const REDACTED: &str = "[redacted]";

/// A shorter value is replaced only as a whole word.
const SUBSTRING_BYTES: usize = 8;
/// Join tokens, unlock keys and password hashes start with these, in lower case here.
const TOKEN_PREFIXES: [&str; 4] = ["brmtkn", "swmtkn-", "swmkey-", "pbkdf2"];
/// The ends of names whose values are credentials, as in `db_password=VALUE`.
const CREDENTIAL_NAMES: [&str; 9] =
    ["pass", "passwd", "password", "passphrase", "psk", "secret", "token", "key", "credentials"];

/// Replaces sensitive text with [`REDACTED`]. The default knows no values, only shapes.
#[derive(Default)]
pub(super) struct Redactor {
    /// The values by their first two bytes, so that a text is scanned once however many there are.
    values: HashMap<[u8; 2], Vec<String>>,
}

impl Redactor {
    /// Values of a single byte are ignored.
    pub(super) fn new(values: impl IntoIterator<Item = String>) -> Self {
        let mut this = Self::default();
        for value in values {
            if let Some(start) = value.as_bytes().first_chunk() {
                this.values.entry(*start).or_default().push(value);
            }
        }
        this
    }

    pub(super) fn redact(&self, text: &str) -> String {
        let lower = text.to_ascii_lowercase();
        let mut ranges = [self.known(text), urls(text), credentials(&lower)].concat();
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| range.start);
        let (mut redacted, mut done) = (String::new(), 0);
        for range in ranges {
            if range.start > done || redacted.is_empty() {
                redacted.extend([&text[done..range.start], REDACTED]);
            }
            done = done.max(range.end);
        }
        redacted + &text[done..]
    }

    fn known(&self, text: &str) -> Vec<Range<usize>> {
        let bytes = text.as_bytes();
        let is_word = |at: Option<usize>| {
            let byte = at.and_then(|at| bytes.get(at));
            byte.is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
        };
        let mut ranges = Vec::new();
        for (start, pair) in bytes.windows(2).enumerate() {
            for value in self.values.get(pair).into_iter().flatten() {
                let end = start + value.len();
                if bytes[start..].starts_with(value.as_bytes())
                    && (value.len() >= SUBSTRING_BYTES
                        || !(is_word(start.checked_sub(1)) || is_word(Some(end))))
                {
                    ranges.push(start..end);
                }
            }
        }
        ranges
    }
}

/// The user information and the query of each URL.
pub(super) fn urls(text: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    for (at, separator) in text.match_indices("://") {
        let url = until(text, at + separator.len(), char::is_whitespace);
        let before_digest = text[url.clone()].split("@sha256:").next().unwrap_or_default();
        ranges.extend(before_digest.rfind('@').map(|at| url.start..url.start + at));
        ranges.extend(text[url.clone()].find('?').map(|at| url.start + at + 1..url.end));
    }
    ranges
}

/// Tokens, and the values of `password=`, `"token":`, `Bearer` and the like, in lower-case text.
fn credentials(text: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    for prefix in TOKEN_PREFIXES {
        ranges.extend(text.match_indices(prefix).map(|(at, _)| value(text, at)));
    }
    for marker in ["bearer ", "authorization: basic "] {
        ranges.extend(text.match_indices(marker).map(|(at, _)| value(text, at + marker.len())));
    }
    for separator in ["=", "\":", "\": "] {
        for (at, _) in text.match_indices(separator) {
            let name = text[..at].trim_end_matches('\\');
            if CREDENTIAL_NAMES.iter().any(|ending| name.ends_with(ending)) {
                ranges.push(value(text, at + separator.len()));
            }
        }
    }
    ranges
}

/// The word or the quoted string at `start`.
fn value(text: &str, start: usize) -> Range<usize> {
    let Some(quote) = text[start..].chars().next().filter(|first| "\"'".contains(*first)) else {
        return until(text, start, char::is_whitespace);
    };
    let mut is_escaped = false;
    until(text, start + 1, |letter| {
        let is_end = letter == quote && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_end
    })
}

fn until(text: &str, start: usize, is_end: impl FnMut(char) -> bool) -> Range<usize> {
    start..text[start..].find(is_end).map_or(text.len(), |length| start + length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_recognized_by_their_shape() {
        for (text, expected) in [
            ("via http://me:p@ss/w0rd@proxy:3128 now", "via http://[redacted]@proxy:3128 now"),
            ("https://cdn/blob?X-Amz-Signature=ab c", "https://cdn/blob?[redacted] c"),
            ("o=addr=nas,Password=hunter2,vers=3 x", "o=addr=nas,Password=[redacted] x"),
            (r#"API_KEY="a \" b" x"#, r#"API_KEY="[redacted]" x"#),
            (
                r#"{"token":"abc","secret": "d"}"#,
                r#"{"token":"[redacted]","secret": "[redacted]"}"#,
            ),
            ("Authorization: Bearer abc.def", "Authorization: Bearer [redacted]"),
            ("BRMTKN-1-abc or SWMKEY-1-abc", "[redacted] or [redacted]"),
            ("größe pbkdf2-sha256:9:ab:cd", "größe [redacted]"),
        ] {
            assert_eq!(Redactor::default().redact(text), expected);
        }
        for text in ["", "https://hub/v2/a@sha256:ab", "the cluster key has changed", "key=", "://"]
        {
            assert_eq!(Redactor::default().redact(text), text);
        }
    }

    #[test]
    fn known_values_are_replaced_even_where_they_overlap() {
        let redactor = Redactor::new(["abcdefgh", "efghijkl", "home", "süß"].map(str::to_owned));
        assert_eq!(redactor.redact("-pabcdefghijkl!"), "-p[redacted]!");
        assert_eq!(redactor.redact("home, homer, süß"), "[redacted], homer, [redacted]");
    }
}
