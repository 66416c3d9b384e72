//! The words of a command line, as a shell takes them apart.

/// Takes a command apart; quotes and backslashes are gone afterwards.
pub(crate) fn split(line: &str) -> Result<Vec<String>, String> {
    let (mut words, mut word) = (Vec::new(), None::<String>);
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\'' | '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match letters.next() {
                        None => return Err(format!("unterminated quote: {line}")),
                        Some(end) if end == letter => break,
                        Some('\\') if letter == '"' => word.extend(letters.next()),
                        Some(letter) => word.push(letter),
                    }
                }
            }
            '\\' => word.get_or_insert_default().extend(letters.next()),
            letter if letter.is_whitespace() => words.extend(word.take()),
            letter => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_taken_apart_as_a_shell_does() {
        let split = |line| split(line).expect("sound");
        assert_eq!(
            split("redis-server  --appendonly yes"),
            ["redis-server", "--appendonly", "yes"]
        );
        assert_eq!(split(r#"sh -c "echo 'a b' \"c\"" ''"#), ["sh", "-c", r#"echo 'a b' "c""#, ""]);
        assert_eq!(split(r"a\ b"), ["a b"]);
        assert!(super::split("'open").is_err());
    }
}
