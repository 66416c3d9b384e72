//! Validates and generates container names.

/// The maximum length of a name.
const MAX_NAME_BYTES: usize = 255;

const ADJECTIVES: [&str; 64] = [
    "amber", "ample", "ancient", "brave", "breezy", "bright", "brisk", "calm", "candid", "careful",
    "cheerful", "clear", "clever", "cosy", "crisp", "curious", "daring", "deft", "eager", "early",
    "earnest", "fair", "fearless", "fond", "frank", "gentle", "glad", "golden", "graceful",
    "hardy", "hearty", "honest", "humble", "keen", "kind", "lively", "lucid", "lucky", "mellow",
    "merry", "modest", "neat", "nimble", "noble", "patient", "placid", "plucky", "proud", "quick",
    "quiet", "ready", "rustic", "serene", "sharp", "sincere", "steady", "sturdy", "sunny", "swift",
    "tidy", "upbeat", "vivid", "warm", "witty",
];
/// Notable people in computing, networking and gardening.
const SURNAMES: [&str; 64] = [
    "allen",
    "babbage",
    "backus",
    "baran",
    "bartik",
    "bell",
    "berners",
    "boole",
    "bush",
    "cerf",
    "church",
    "clarke",
    "codd",
    "conway",
    "cox",
    "curie",
    "darwin",
    "davies",
    "dijkstra",
    "engelbart",
    "euler",
    "faraday",
    "feinler",
    "floyd",
    "franklin",
    "galois",
    "gauss",
    "germain",
    "goldberg",
    "hamilton",
    "hamming",
    "hedy",
    "hoare",
    "holberton",
    "hopper",
    "iverson",
    "johnson",
    "kahn",
    "kay",
    "keller",
    "kilby",
    "knuth",
    "lamport",
    "leibniz",
    "linnaeus",
    "liskov",
    "lovelace",
    "mccarthy",
    "mendel",
    "merian",
    "minsky",
    "noether",
    "perlman",
    "postel",
    "ritchie",
    "shannon",
    "snyder",
    "tesla",
    "turing",
    "wilkes",
    "wilson",
    "wirth",
    "zuse",
    "zworykin",
];

/// Whether a container name is valid by Docker's rule.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    (2..=MAX_NAME_BYTES).contains(&name.len())
        && name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
}

/// Derives a name from a random number. Retries get a numeric suffix.
pub(crate) fn generate(random: u64, tries: u32) -> String {
    let pick = |words: &[&'static str], random: u64| {
        let index = usize::try_from(random % words.len() as u64).unwrap_or(0);
        words.get(index).copied().unwrap_or("quiet")
    };
    let name = format!("{}_{}", pick(&ADJECTIVES, random), pick(&SURNAMES, random >> 32));
    if tries == 0 { name } else { format!("{name}{}", random >> 20 & 0xff) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_are_valid() {
        for random in (0..64_u64).map(|number| number | number << 32) {
            assert!(
                is_valid_name(&generate(random, 0)) && is_valid_name(&generate(random, 1)),
                "{}",
                generate(random, 1)
            );
        }
        assert_eq!(generate(3 | 5 << 32, 0), "brave_bell");
    }

    #[test]
    fn names_follow_dockers_rule() {
        for name in ["", "a", "-a", "a b", "a/b", "é1", &"a".repeat(256)] {
            assert!(!is_valid_name(name), "{name}");
        }
        assert!(is_valid_name("web.1_a-B"));
    }
}
