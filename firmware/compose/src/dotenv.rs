//! Parser for `.env` and `env_file` files.

use bramble_api_types::ErrorDetail;

use crate::{
    ComposeError,
    budget::Budget,
    files::Environment,
    template::{QUOTING_HINT, substitute},
};

/// The number of values in a project that get a warning of their own.
const WARNINGS_MAX: usize = 50;

/// Parses an environment file. Values may refer to earlier variables or to those in `outer`.
/// Warnings and errors never quote any part of a value.
pub(crate) fn read(
    file: &str,
    text: &str,
    outer: &Environment,
    budget: &mut Budget,
    warnings: &mut Vec<String>,
) -> Result<Environment, ComposeError> {
    budget.spend(text.len()).map_err(ComposeError::new)?;
    let mut found = Environment::new();
    let mut rest = text.strip_prefix('\u{feff}').unwrap_or(text);
    let line_of = |rest: &str| text[..text.len() - rest.len()].matches('\n').count() + 1;
    loop {
        rest = rest.trim_start();
        if rest.is_empty() {
            return Ok(found);
        }
        if rest.starts_with('#') {
            rest = rest.split_once('\n').map_or("", |(_, rest)| rest);
            continue;
        }
        let line_start = rest;
        let fail = |reason: String| {
            let line = line_of(line_start);
            ComposeError::new(format!("line {line}: {reason}")).with_detail(ErrorDetail::Line(line))
        };
        rest = match rest.strip_prefix("export") {
            Some(after) if after.starts_with([' ', '\t']) => after.trim_start(),
            _ => rest,
        };
        let end = rest.find(['=', ':', '\n']).unwrap_or(rest.len());
        let name = rest[..end].trim_end().to_owned();
        let is_name_char =
            |character: char| character.is_alphanumeric() || "_.-[]".contains(character);
        if name.is_empty() || !name.chars().all(is_name_char) {
            return Err(fail("invalid variable name: expected NAME=value".to_owned()));
        }
        let has_value = rest[end..].starts_with(['=', ':']);
        if !has_value {
            // A bare name inherits its value from `outer`.
            if let Some(value) = outer.get(&name) {
                budget.spend(value.len()).map_err(fail)?;
                found.insert(name, value.clone());
            }
            rest = &rest[end..];
            continue;
        }
        let after = rest[end + 1..].trim_start_matches([' ', '\t', '\r']);
        // A name that follows a closing quote may be the rest of a badly quoted password.
        let before = text[..text.len() - line_start.len()].trim_end_matches([' ', '\t']);
        let key =
            if before.ends_with(['"', '\'']) { "after the closing quote" } else { name.as_str() };
        let fail_at_key = |reason: String| fail(format!("{key}: {reason}"));
        let (value, after) = value(after).map_err(fail_at_key)?;
        let value = match value {
            Text::Plain(value) => {
                let filled = substitute(&value, &[&found, outer], budget).map_err(fail_at_key)?;
                if filled.has_unset_variable && warnings.len() <= WARNINGS_MAX {
                    warn_unset(warnings, file, line_of(line_start), key);
                }
                filled.value
            }
            Text::Literal(value) => value,
        };
        found.insert(name, value);
        rest = after;
    }
}

/// Warns once for each value, although several services may read its file.
fn warn_unset(warnings: &mut Vec<String>, file: &str, line: usize, key: &str) {
    let file = file.trim_start_matches("./");
    let warning = format!(
        "{file}:{line}: {key}: an unset variable is replaced with an empty string: {QUOTING_HINT}"
    );
    if warnings.contains(&warning) {
        return;
    }
    warnings.push(if warnings.len() < WARNINGS_MAX {
        warning
    } else {
        "more values in environment files refer to unset variables".to_owned()
    });
}

/// Whether a value is interpolated.
enum Text {
    Plain(String),
    Literal(String),
}

/// Parses a value and returns the remaining input.
fn value(text: &str) -> Result<(Text, &str), String> {
    let Some(quote) = text.chars().next().filter(|first| "'\"".contains(*first)) else {
        let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
        let line = line.split(" #").next().unwrap_or_default();
        return Ok((Text::Plain(line.trim_end().to_owned()), rest));
    };
    let (mut value, mut characters) = (String::new(), text.char_indices().skip(1));
    while let Some((at, character)) = characters.next() {
        if character == quote {
            let rest = &text[at + 1..];
            let is_plain = quote == '"';
            return Ok((if is_plain { Text::Plain(value) } else { Text::Literal(value) }, rest));
        }
        if character != '\\' {
            value.push(character);
            continue;
        }
        match characters.next().map(|(_, character)| character) {
            Some(character) if character == quote => value.push(character),
            Some('n') if quote == '"' => value.push('\n'),
            Some('r') if quote == '"' => value.push('\r'),
            Some('t') if quote == '"' => value.push('\t'),
            Some('\\') if quote == '"' => value.push('\\'),
            Some('$') if quote == '"' => value.push_str("$$"),
            Some(character) => value.extend(['\\', character]),
            None => value.push('\\'),
        }
    }
    Err("unterminated quote".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, warnings: &mut Vec<String>) -> Result<Environment, ComposeError> {
        read("./.env", text, &Environment::new(), &mut Budget::default(), warnings)
    }

    #[test]
    fn an_unset_variable_warns_once_without_its_name() {
        let text = "A='$x'\nB=$A$$x${NONE:-y}\nKEY=pa$hunter$hunter2\nC='a'hunter=$x";
        let mut warnings = Vec::new();
        for _ in 0..2 {
            assert_eq!(parse(text, &mut warnings).expect("a valid file")["KEY"], "pa");
        }
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].starts_with(".env:3: KEY: "), "{warnings:?}");
        assert!(!warnings.concat().contains("hunter"), "{warnings:?}");
        parse(&"A=$x\n".repeat(1000), &mut warnings).expect("a valid file");
        assert_eq!(warnings.len(), WARNINGS_MAX + 1);
    }

    #[test]
    fn errors_name_the_key_and_hide_the_value() {
        for text in ["KEY=a${hunter", "KEY=${hunter?hunter}", "KEY=${A:-${hunter?}}"] {
            let reason = parse(text, &mut Vec::new()).expect_err("an invalid value").reason;
            assert!(reason.starts_with("line 1: KEY: "), "{reason}");
            assert!(reason.ends_with(QUOTING_HINT) && !reason.contains("hunter"), "{reason}");
        }
    }

    #[test]
    fn env_files_are_parsed_as_in_compose() {
        let outer: Environment = [("HOME".to_owned(), "/root".to_owned())].into();
        let text =
            "# first\nA=1 # one\nexport B = \"two\\n$A\"\nC='$A'\nHOME\nD: x#y\nE=\n\nF=\\$5";
        let mut found = read(".env", text, &outer, &mut Budget::default(), &mut Vec::new())
            .expect("a valid file");
        // A backslash escapes only within double quotes.
        assert_eq!(found.remove("F").as_deref(), Some("\\$5"));
        let found: Vec<_> = found.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(
            found,
            [("A", "1"), ("B", "two\n1"), ("C", "$A"), ("D", "x#y"), ("E", ""), ("HOME", "/root")]
        );
        assert!(
            read(".env", "A='open", &outer, &mut Budget::default(), &mut Vec::new())
                .is_err_and(|error| error.detail == ErrorDetail::Line(1))
        );
    }
}
