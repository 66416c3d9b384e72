use super::Substitution;

fn apply(text: &str) -> Result<String, String> {
    let value = |name: &str| match name {
        "A" => Some("a".to_owned()),
        "EMPTY" => Some(String::new()),
        "FILE" => Some("a.tar.gz".to_owned()),
        "BIG" => Some("x".repeat(100_000)),
        _ => None,
    };
    Substitution { escape: '\\', value: &value }.apply(text).map_err(|error| error.reason)
}

#[test]
fn expansion_and_quoting_match_docker() {
    for (text, expected) in [
        ("$A", "a"),
        ("${A}b$A", "aba"),
        ("$NONE.", "."),
        ("$Ab", ""),
        ("$1x", "x"),
        ("a$", "a$"),
        (r"\$A", "$A"),
        (r"\\$A", r"\a"),
        ("'$A'", "$A"),
        ("\"$A 'x'\"", "a 'x'"),
        (r#""\"\$\x""#, r#""$\x"#),
        ("${NONE:-x}", "x"),
        ("${EMPTY:-x}", "x"),
        ("${EMPTY-x}", ""),
        ("${A:-x}", "a"),
        ("${A:+x}", "x"),
        ("${EMPTY:+x}", ""),
        ("${EMPTY+x}", "x"),
        ("${NONE:-${A}/${EMPTY:-y}}", "a/y"),
        ("${NONE:-\"} z\"}", "} z"),
        ("${A:?no}", "a"),
        ("${FILE%.*}", "a.tar"),
        ("${FILE%%.*}", "a"),
        ("${FILE#*.}", "tar.gz"),
        ("${FILE##*.}", "gz"),
        ("${FILE/.tar/-}", "a-.gz"),
        ("${FILE//./-}", "a-tar-gz"),
    ] {
        assert_eq!(apply(text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn invalid_or_oversized_expansions_are_rejected() {
    for (text, reason) in [
        ("${", "bad substitution"),
        ("${}", "bad substitution"),
        ("${A", "missing '}'"),
        ("${A:-x", "missing '}'"),
        ("${A!x}", "unsupported modifier"),
        ("${NONE:?say it}", "NONE: say it"),
        ("'a", "unterminated"),
        ("\"a", "unterminated"),
        ("$BIG$BIG", "exceeds"),
        ("\"$BIG$BIG\"", "exceeds"),
        ("${BIG%x}", "256 bytes"),
        (&"${A:+".repeat(100_000), "nested more than"),
    ] {
        assert!(apply(text).expect_err(text).contains(reason), "{}", &text[..text.len().min(20)]);
    }
}
