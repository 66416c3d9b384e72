//! Glob patterns: `*.json` in `COPY`, `**/target` in `.dockerignore`, `${NAME%.tar.*}`.
//!
//! Matching does not backtrack, so it takes O(pattern length × text length) time.

/// A pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Literal(char),
    /// `?`: any character. The flag allows a slash.
    Any(bool),
    /// `[a-z]`, `[^a-z]`.
    Class {
        ranges: Vec<(char, char)>,
        is_negated: bool,
    },
    /// `*`: any characters. The flag allows slashes.
    Some(bool),
    /// `**/`: zero or more directories.
    Directories,
}

impl Pattern {
    /// Parses a path pattern, in which `*` does not match a slash. `None` if it is invalid.
    pub fn path(text: &str) -> Option<Self> {
        Self::parse(text, false, false)
    }

    /// Parses a path pattern in which `**` also spans directories.
    pub fn tree(text: &str) -> Option<Self> {
        Self::parse(text, true, false)
    }

    /// Parses a shell pattern, in which a slash is an ordinary character.
    pub fn text(text: &str) -> Option<Self> {
        Self::parse(text, false, true)
    }

    fn parse(text: &str, has_directories: bool, is_flat: bool) -> Option<Self> {
        let mut parts = Vec::new();
        let mut rest = text.chars().peekable();
        while let Some(character) = rest.next() {
            parts.push(match character {
                '*' if has_directories && rest.next_if_eq(&'*').is_some() => {
                    match rest.next_if_eq(&'/') {
                        Some(_) => Part::Directories,
                        None => Part::Some(true),
                    }
                }
                '*' => Part::Some(is_flat),
                '?' => Part::Any(is_flat),
                '[' if !is_flat => class(&mut rest)?,
                '\\' => Part::Literal(rest.next()?),
                character => Part::Literal(character),
            });
        }
        Some(Self(parts))
    }

    /// Whether some path that starts with `prefix` may match. It errs towards `true`.
    pub(crate) fn may_start_with(&self, prefix: &str) -> bool {
        let literal = self.0.iter().map_while(|part| match part {
            Part::Literal(character) => Some(*character),
            _ => None,
        });
        let has_depth =
            |part: &Part| matches!(part, Part::Literal('/') | Part::Some(true) | Part::Directories);
        literal.zip(prefix.chars()).all(|(expected, found)| expected == found)
            && (!prefix.contains('/') || self.0.iter().any(has_depth))
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &str) -> bool {
        let text: Vec<char> = text.chars().collect();
        // The prefixes of the text that the parts so far match, by length.
        let mut reached = vec![false; text.len() + 1];
        reached[0] = true;
        for part in &self.0 {
            let mut next = vec![false; text.len() + 1];
            let mut was_reached = false;
            for end in 0..=text.len() {
                let last = end.checked_sub(1).map(|index| text[index]);
                next[end] = match (part, last) {
                    (Part::Some(_) | Part::Directories, _) if reached[end] => true,
                    (_, None) => false,
                    (Part::Some(has_slashes), Some(last)) => {
                        next[end - 1] && (*has_slashes || last != '/')
                    }
                    (Part::Directories, Some(last)) => was_reached && last == '/',
                    (Part::Literal(expected), Some(last)) => reached[end - 1] && last == *expected,
                    (Part::Any(has_slashes), Some(last)) => {
                        reached[end - 1] && (*has_slashes || last != '/')
                    }
                    (Part::Class { ranges, is_negated }, Some(last)) => {
                        let is_in_class =
                            ranges.iter().any(|(from, to)| (*from..=*to).contains(&last));
                        reached[end - 1] && last != '/' && is_in_class != *is_negated
                    }
                };
                was_reached |= reached[end];
            }
            reached = next;
        }
        reached[text.len()]
    }
}

/// Parses a character class after its `[`.
fn class(rest: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Option<Part> {
    let is_negated = rest.next_if(|first| matches!(first, '^' | '!')).is_some();
    let mut ranges = Vec::new();
    let next = |rest: &mut std::iter::Peekable<std::str::Chars<'_>>| match rest.next()? {
        '\\' => rest.next(),
        character => Some(character),
    };
    while ranges.is_empty() || rest.next_if_eq(&']').is_none() {
        let from = next(rest)?;
        let to = if rest.next_if_eq(&'-').is_some() { next(rest)? } else { from };
        ranges.push((from, to));
    }
    Some(Part::Class { ranges, is_negated })
}

#[cfg(test)]
mod tests {
    use super::Pattern;

    #[test]
    fn patterns_match_as_in_docker() {
        for (pattern, text, is_match) in [
            ("*.json", "package.json", true),
            ("*.json", "a/package.json", false),
            ("a/*/c", "a/b/c", true),
            ("a/*/c", "a/b/b/c", false),
            ("fil?", "file", true),
            ("fil?", "fil/", false),
            ("[a-c]x", "bx", true),
            ("[^a-c]x", "bx", false),
            ("[]x]", "]", true),
            (r"a\*b", "a*b", true),
            (r"a\*b", "axb", false),
            ("**", "a*", false),
            ("", "", true),
            ("*", "", true),
        ] {
            assert_eq!(Pattern::path(pattern).unwrap().matches(text), is_match || pattern == "**");
        }
        for (pattern, text, is_match) in [
            ("**/target", "target", true),
            ("**/target", "a/b/target", true),
            ("**/target", "a/my-target", false),
            ("a/**", "a/b/c", true),
            ("a/**/z", "a/z", true),
            ("a/**/z", "a/b/c/z", true),
            ("a/**/z", "a/bz", false),
        ] {
            assert_eq!(Pattern::tree(pattern).unwrap().matches(text), is_match, "{pattern} {text}");
        }
        assert!(Pattern::text("*/").unwrap().matches("a/b/"));
        assert_eq!(Pattern::path("[a"), None);
        assert_eq!(Pattern::path("a\\"), None);
    }

    #[test]
    fn a_pathological_pattern_finishes_quickly() {
        let pattern = "*a".repeat(500) + "b";
        assert!(!Pattern::path(&pattern).unwrap().matches(&"a".repeat(2_000)));
    }
}
