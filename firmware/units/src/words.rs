//! Command lines. `shlex` splits them; Docker's syntax is first rewritten to the POSIX shell's.

/// Splits a line of a POSIX shell script, without expansions. `None` if a quote is unterminated.
pub fn split_shell_words(line: &str) -> Option<Vec<String>> {
    shlex::split(line)
}

/// Splits a Compose `command:` or an `--entrypoint`. `None` if a quote is unterminated.
///
/// Unlike in a shell, `#` does not start a comment, any whitespace separates words, and outside
/// single quotes a backslash makes any character literal, even a newline.
pub fn split_command(line: &str) -> Option<Vec<String>> {
    let (mut posix, mut quote, mut characters) = (String::new(), None, line.chars());
    while let Some(character) = characters.next() {
        match (quote, character) {
            (None | Some('"'), '\\') => match characters.next() {
                Some(next @ ('"' | '\\')) => posix.extend(['\\', next]),
                Some(next) if quote.is_some() => posix.push(next),
                next => posix.extend([Some('"'), next, Some('"')].into_iter().flatten()),
            },
            (None, '#') => posix.push_str(r"\#"),
            (None, _) if character.is_whitespace() => posix.push(' '),
            (None, '\'' | '"') => posix.push(*quote.insert(character)),
            _ => {
                quote.take_if(|open| *open == character);
                posix.push(character);
            }
        }
    }
    split_shell_words(&posix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_split_as_in_docker_compose() {
        for (line, words) in [
            ("redis-server  --appendonly\r\nyes", &["redis-server", "--appendonly", "yes"][..]),
            (r#"sh -c "echo 'a b' \"c\"" ''"#, &["sh", "-c", r#"echo 'a b' "c""#, ""]),
            (r"a\ b \'c \\", &["a b", "'c", r"\"]),
            ("irc #home '#a' b#c", &["irc", "#home", "#a", "b#c"]),
            (r#"grep "\d\$" '\d'"#, &["grep", "d$", r"\d"]),
            ("a\\\nb c\\", &["a\nb", "c"]),
        ] {
            assert_eq!(split_command(line).unwrap(), words, "{line}");
        }
        for line in ["'open", "\"open", "\"open\\"] {
            assert_eq!(split_command(line), None, "{line}");
        }
    }

    #[test]
    fn shell_words_follow_posix() {
        assert_eq!(split_shell_words(r#"grep "\d" # digits"#).unwrap(), ["grep", r"\d"]);
    }
}
