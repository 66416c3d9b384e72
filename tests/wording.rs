//! Rejects nonstandard phrases in the text that users see: string literals, `--help` and the
//! dashboard. Also rejects retired terms in identifiers. Comments are not checked.

use std::collections::BTreeSet;

use super::{for_each_file, for_each_source, relative, root};

/// Each rejected phrase, and what to write instead.
const PHRASES: &[(&str, &str)] = &[
    ("` is no", "invalid X: expected Y"),
    ("} is no", "invalid X: expected Y"),
    ("it is no", "it is not a"),
    ("is none of", "expected one of"),
    ("is not understood", "invalid"),
    ("an access", "a client credential"),
    ("this access", "this client credential"),
    ("accesses", "client credentials"),
    ("withdraw", "revoke"),
    ("withdrawn", "revoked"),
    ("owner's password", "admin password"),
    ("anew", "again, restart or reload"),
    ("whoever", "a named subject"),
    ("somebody", "a named subject"),
    ("nobody", "a named subject"),
    ("broke off", "was interrupted"),
    ("breaks off", "is interrupted"),
    ("heard of", "unreachable, or no heartbeat"),
    ("does not answer", "did not respond"),
    ("ended well", "completed"),
    ("for good", "permanently"),
    ("by itself", "automatically"),
    ("by themselves", "automatically"),
    ("mend", "fix"),
    ("patience", "timeout"),
    ("folder", "directory"),
    ("no room", "no space"),
    ("no board", "no node"),
    ("every board", "every node"),
    ("all boards", "all nodes"),
    ("other boards", "other nodes"),
];

/// Standard English that contains a rejected phrase.
const ALLOWED: &[&str] =
    &["is no longer", "an access point", "an access token", "shared folder", "bramble folder"];

/// Each word that identifiers must not contain, and its replacement.
const RETIRED_WORDS: &[(&str, &str)] = &[
    ("anew", "again"),
    ("applicant", "pending node"),
    ("ballot", "vote"),
    ("board", "node"),
    ("checkup", "health status"),
    ("dismissal", "removal notice"),
    ("entrance", "frontend"),
    ("folder", "directory"),
    ("founded", "bootstrapped"),
    ("founder", "bootstrap node"),
    ("founding", "bootstrap"),
    ("guest", "attached container"),
    ("keeper", "supervisor"),
    ("patience", "timeout"),
    ("seeking", "discovering"),
    ("vitals", "sensor readings"),
    ("vocabulary", "schema capabilities"),
    ("wish", "request"),
    ("wishes", "requests"),
];

/// Paths in which a retired word has its standard meaning, or is the name of a log field.
const EXEMPT_PATHS: &[(&str, &[&str])] = &[
    ("board", &["firmware/host/", "image-build/", "tests/appliance/", "tests/updates/"]),
    ("board", &["firmware/control/src/os_offer.rs", "firmware/update/"]),
    ("folder", &["firmware/containers/src/logs/ring.rs"]),
    ("guest", &["tests/appliance/"]),
];

/// Identifiers that name hardware, a released key or an MQTT event.
const EXEMPT_IDENTIFIERS: &[&str] =
    &["board", "boards", "of_this_board", "BoardConfig", "BoardDown", "BoardReady"];

/// Modules that only tests use.
const TEST_MODULES: &[&str] =
    &["tests", "fixture", "sample", "world", "random_requests", "translation", "examples"];

#[test]
fn product_text_uses_standard_terms() {
    let mut findings = Vec::new();
    let mut check = |path: &str, text: &str| {
        if let Some((phrase, instead)) = rejected_phrase(text) {
            findings.push(format!("{path}: replace \"{phrase}\" ({instead}) in: {text}"));
        }
    };
    for directory in ["firmware", "image-build"] {
        for_each_source(&root().join(directory), &mut |path, source| {
            let path = relative(path);
            if !path.split(['/', '.']).any(|part| TEST_MODULES.contains(&part)) {
                visible_text(source).iter().for_each(|text| check(&path, text));
            }
        });
    }
    for_each_file(&root().join("firmware/dashboard/assets"), "js", &mut |path, source| {
        let path = relative(path);
        if !path.contains("/vendor/") {
            let code = source.lines().filter(|line| !line.trim_start().starts_with(['/', '*']));
            let chunks = code.flat_map(|line| line.split(['\'', '"', '`', '<', '>']).skip(1));
            chunks.for_each(|text| check(&path, text));
        }
    });
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Finds a phrase as whole words of prose, so keys, paths and placeholders do not match.
fn rejected_phrase(text: &str) -> Option<(&'static str, &'static str)> {
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.len() < 2 {
        return None;
    }
    let text = words.join(" ").to_lowercase();
    let text = ALLOWED.iter().fold(text, |text, allowed| text.replace(allowed, ""));
    let text = format!(" {} ", text.replace([',', ':', ';', '?', '<', '>'], " "));
    let text = text.replace(". ", " ");
    PHRASES.iter().copied().find(|(phrase, _)| {
        let space = if phrase.starts_with(char::is_alphabetic) { " " } else { "" };
        text.contains(&format!("{space}{phrase} "))
    })
}

/// The string literals of a Rust file, and the doc comments that clap turns into help.
fn visible_text(source: &str) -> Vec<String> {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let (mut texts, mut rest, mut is_help) = (Vec::new(), source, false);
    while let Some(first) = rest.chars().next() {
        let line = || rest.lines().next().unwrap_or_default();
        let mut length = first.len_utf8();
        if rest.starts_with("#[derive(") {
            let derives = ["Parser", "Args", "Subcommand", "ValueEnum"];
            is_help = derives.iter().any(|name| line().contains(name));
        } else if rest.starts_with("\n}") {
            is_help = false;
        } else if rest.starts_with("//") {
            texts.extend(line().strip_prefix("/// ").filter(|_| is_help).map(str::to_owned));
            length = line().len();
        } else if rest.starts_with("'\"'") {
            length = 3;
        } else if first == '"' {
            let before = source[..source.len() - rest.len()].trim_end();
            let text = literal(before, &rest[1..]);
            let is_lint = before.ends_with("reason =") && !before.ends_with("let reason =");
            if !is_lint && !before.ends_with(".expect(") {
                texts.push(text.replace("\\\n", "").replace("\\n", " "));
            }
            length = text.len() + 2;
        }
        rest = &rest[length..];
    }
    texts
}

/// The content of the string literal whose opening quote is between `before` and `after`.
fn literal<'a>(before: &str, after: &'a str) -> &'a str {
    let prefix = before.trim_end_matches('#');
    let end = if prefix.ends_with('r') {
        after.find(&format!("\"{}", &before[prefix.len()..]))
    } else {
        let mut is_escaped = false;
        after.find(|character| {
            let is_end = character == '"' && !is_escaped;
            is_escaped = character == '\\' && !is_escaped;
            is_end
        })
    };
    &after[..end.expect("a closing quote")]
}

#[test]
fn literals_and_help_are_checked_but_comments_are_not() {
    let source = "#[derive(Args)]\nstruct A {\n    /// help\n}\n/// \"doc\"\n\
                  f('\"', \"a \\\" b\", r#\"c \" d\"#).expect(\"invariant\");";
    assert_eq!(visible_text(source), ["help", "a \\\" b", "c \" d"]);
    for text in ["`{text}` is no port", "Start every task anew.", "Whoever has it"] {
        assert!(rejected_phrase(text).is_some(), "{text}");
    }
    for text in ["`{text}` is not a port", "{name} is no longer a voter", "in {folder}", "nobody"] {
        assert_eq!(rejected_phrase(text), None, "{text}");
    }
}

#[test]
fn identifiers_use_standard_terms() {
    let mut findings = Vec::new();
    for_each_source(&root(), &mut |path, source| {
        let path = relative(path);
        for name in identifiers(source) {
            if let Some((word, instead)) = retired_word(&path, name) {
                findings.push(format!("{path}: replace \"{word}\" ({instead}) in {name}"));
            }
        }
    });
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Finds a retired word, singular or plural, in a snake case or camel case identifier.
fn retired_word(path: &str, name: &str) -> Option<(&'static str, &'static str)> {
    if EXEMPT_IDENTIFIERS.contains(&name) {
        return None;
    }
    let (mut snake_case, mut previous) = (String::new(), '_');
    for character in name.chars() {
        if character.is_ascii_uppercase() && !previous.is_ascii_uppercase() && previous != '_' {
            snake_case.push('_');
        }
        snake_case.push(character.to_ascii_lowercase());
        previous = character;
    }
    // A shared folder is a term of the product, and any other is a directory.
    let snake_case = snake_case.replace("shared_folder", "shared");
    let is_exempt = |word: &str| {
        let mut paths = EXEMPT_PATHS.iter().filter(|it| it.0 == word).flat_map(|it| it.1);
        paths.any(|prefix| path.starts_with(prefix))
    };
    snake_case.split('_').find_map(|word| {
        let singular = word.strip_suffix('s').unwrap_or(word);
        let retired = RETIRED_WORDS.iter().find(|it| it.0 == word || it.0 == singular);
        retired.copied().filter(|it| !is_exempt(it.0))
    })
}

/// The words of a Rust file outside its comments and string literals.
fn identifiers(source: &str) -> BTreeSet<&str> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let (mut names, mut at) = (BTreeSet::new(), 0);
    while at < source.len() {
        at += match &source.as_bytes()[at..] {
            [b'/', b'/', ..] => source[at..].find('\n').unwrap_or(source.len()),
            [b'\'', b'"', b'\'', ..] => 3,
            [b'\\', ..] => 2,
            [b'"', ..] => literal(&source[..at], &source[at + 1..]).len() + 2,
            rest @ [first, ..] if is_word(first) => {
                let length = rest.iter().take_while(|byte| is_word(byte)).count();
                names.insert(&source[at..at + length]);
                length
            }
            _ => 1,
        };
    }
    names
}

#[test]
fn retired_words_are_found_only_as_whole_words_of_identifiers() {
    let source = "a('\"', \"keeper \\\" x\", 'é'); // folder\nb_c";
    assert_eq!(Vec::from_iter(identifiers(source)), ["a", "b_c"]);
    for name in ["KeeperError", "DIAL_PATIENCE", "make_folders", "MappedBoard"] {
        assert!(retired_word("firmware/agent/src/lib.rs", name).is_some(), "{name}");
    }
    for name in ["Dashboard", "NotFound", "BoardConfig"] {
        assert_eq!(retired_word("firmware/agent/src/lib.rs", name), None, "{name}");
    }
    assert_eq!(retired_word("firmware/host/src/profile.rs", "board_maker"), None);
}
