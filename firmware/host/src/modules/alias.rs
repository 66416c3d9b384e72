//! Module aliases: patterns such as `usb:v0424pEC00d*dc*dsc*dp*ic*isc*ip*in*`.

use std::collections::BTreeMap;

/// The step limit of a match. A real pattern takes a few hundred.
const STEPS_MAX: usize = 100_000;

/// All patterns, grouped by bus prefix so that a device is compared only with those of its bus.
#[derive(Debug, Default)]
pub(super) struct Aliases {
    by_bus: BTreeMap<String, Vec<(String, String)>>,
}

impl Aliases {
    /// Reads `modules.alias`: lines of `alias PATTERN MODULE`.
    pub(super) fn parse(text: &str) -> Self {
        let mut by_bus: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
        for line in text.lines() {
            let mut fields = line.split_ascii_whitespace();
            let (Some("alias"), Some(pattern), Some(module)) =
                (fields.next(), fields.next(), fields.next())
            else {
                continue;
            };
            let pattern = normalize(pattern);
            let entry = (pattern.clone(), canonical(module));
            by_bus.entry(bus(&pattern).to_owned()).or_default().push(entry);
        }
        Self { by_bus }
    }

    /// The modules that have a matching pattern, each once.
    pub(super) fn matching(&self, modalias: &str) -> Vec<String> {
        let modalias = normalize(modalias);
        let mut names: Vec<String> = Vec::new();
        for (pattern, module) in self.by_bus.get(bus(&modalias)).into_iter().flatten() {
            if !names.contains(module) && is_match(pattern.as_bytes(), modalias.as_bytes()) {
                names.push(module.clone());
            }
        }
        names
    }
}

/// The kernel's spelling of a module name, with `_` for `-`.
pub(super) fn canonical(name: &str) -> String {
    name.replace('-', "_")
}

/// Replaces `-` with `_` outside character classes.
fn normalize(pattern: &str) -> String {
    let mut is_inside = false;
    let each = pattern.chars().map(|character| {
        match character {
            '[' => is_inside = true,
            ']' => is_inside = false,
            _ => {}
        }
        if character == '-' && !is_inside { '_' } else { character }
    });
    each.collect()
}

/// The prefix before the first colon; empty if there is no colon.
fn bus(pattern: &str) -> &str {
    pattern.split_once(':').map_or("", |(bus, _)| bus)
}

/// Matches a shell glob with `*`, `?` and `[a-z]`.
fn is_match(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut position) = (0, 0);
    // The backtracking point: after a mismatch, the last `*` consumes one more character.
    let mut retry: Option<(usize, usize)> = None;
    for _ in 0..STEPS_MAX {
        if pattern.get(at) == Some(&b'*') {
            retry = Some((at + 1, position));
            at += 1;
            continue;
        }
        match (match_element(&pattern[at..], text.get(position).copied()), text.get(position)) {
            (Some(length), Some(_)) => {
                at += length;
                position += 1;
            }
            (_, None) if at == pattern.len() => return true,
            (_, character) => match retry {
                Some((after, from)) if character.is_some() && from < text.len() => {
                    retry = Some((after, from + 1));
                    (at, position) = (after, from + 1);
                }
                _ => return false,
            },
        }
    }
    false
}

/// The length of the pattern's first element, if that matches `character`.
fn match_element(pattern: &[u8], character: Option<u8>) -> Option<usize> {
    let character = character?;
    match pattern.first()? {
        b'?' => Some(1),
        b'[' => {
            let end = pattern.iter().position(|byte| *byte == b']')?;
            is_in_class(&pattern[1..end], character).then_some(end + 1)
        }
        other => (*other == character).then_some(1),
    }
}

fn is_in_class(class: &[u8], character: u8) -> bool {
    let (class, is_negated) = match class.split_first() {
        Some((b'!' | b'^', rest)) => (rest, true),
        _ => (class, false),
    };
    let mut at = 0;
    let mut is_inside = false;
    while at < class.len() {
        if class.get(at + 1) == Some(&b'-') && at + 2 < class.len() {
            is_inside |= (class[at]..=class[at + 2]).contains(&character);
            at += 3;
        } else {
            is_inside |= class[at] == character;
            at += 1;
        }
    }
    is_inside != is_negated
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, text: &str) -> bool {
        is_match(pattern.as_bytes(), text.as_bytes())
    }

    #[test]
    fn patterns_match_like_shell_globs() {
        let smsc = "usb:v0424pEC00d*dc*dsc*dp*ic*isc*ip*in*";
        assert!(matches(smsc, "usb:v0424pEC00d0200dcFFdsc00dp01icFFisc00ipFFin00"));
        assert!(!matches(smsc, "usb:v0424p7800d0300dcFFdsc00dpFFicFFisc00ipFFin00"));
        assert!(matches(
            "of:N*T*Cbrcm,bcm2711-genet-v5",
            "of:NethernetT(null)Cbrcm,bcm2711-genet-v5"
        ));
        assert!(!matches("of:N*T*Cbrcm,genet", "of:NethernetT(null)Cbrcm,genet-v5"));
        assert!(matches("a[0-9A-F]?c", "aDxc"));
        assert!(!matches("a[0-9A-F]?c", "aGxc"));
        assert!(matches("[!a]*", "b"));
        assert!(matches("*", ""));
        assert!(!matches("", "a"));
        assert!(!matches("[", "["));
    }

    #[test]
    fn dashes_and_underscores_are_the_same_outside_of_brackets() {
        let aliases = Aliases::parse("alias fs-vfat vfat\nalias x:a[0-9] y-z\nalias broken\n");
        assert_eq!(aliases.matching("fs_vfat"), ["vfat"]);
        assert_eq!(aliases.matching("fs-vfat"), ["vfat"]);
        assert_eq!(aliases.matching("x:a5"), ["y_z"]);
        assert_eq!(aliases.matching("x:a-"), Vec::<String>::new());
    }

    proptest! {
        #[test]
        fn matching_always_terminates(pattern in "[*?a\\[\\]-]{0,40}", text in "[a-]{0,60}") {
            matches(&pattern, &text);
        }

        #[test]
        fn surrounding_wildcards_match_a_substring(head in "[ab]{0,9}", tail in "[ab]{0,9}") {
            let found = matches("*needle*", &format!("{head}needle{tail}"));
            prop_assert!(found);
        }
    }
}
