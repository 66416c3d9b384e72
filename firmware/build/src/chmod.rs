//! The value of `--chmod`: an octal mode, or symbolic clauses such as `u=rwX,go-w`.

const OPERATORS: [char; 3] = ['+', '-', '='];

/// Applies `text` to a file's permission bits, without a umask. Returns `None` if it is invalid.
pub(crate) fn apply(text: &str, mode: u32, is_directory: bool) -> Option<u32> {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777);
    }
    text.split(',').try_fold(mode, |mode, clause| apply_clause(clause, mode, is_directory))
}

fn apply_clause(clause: &str, mut mode: u32, is_directory: bool) -> Option<u32> {
    let (classes, actions) = clause.split_at(clause.find(OPERATORS)?);
    let mut mask: u32 = if classes.is_empty() { 0o7777 } else { 0 };
    for class in classes.chars() {
        mask |= match class {
            'u' => 0o4700,
            'g' => 0o2070,
            'o' => 0o1007,
            'a' => 0o7777,
            _ => return None,
        };
    }
    for (operator, letters) in actions.matches(OPERATORS).zip(actions.split(OPERATORS).skip(1)) {
        let mut bits: u32 = 0;
        for letter in letters.chars() {
            bits |= match letter {
                'r' => 0o444,
                'w' => 0o222,
                'X' if !is_directory && mode & 0o111 == 0 => 0,
                'x' | 'X' => 0o111,
                's' => 0o6000,
                't' => 0o1000,
                'u' => ((mode >> 6) & 7) * 0o111,
                'g' => ((mode >> 3) & 7) * 0o111,
                'o' => (mode & 7) * 0o111,
                _ => return None,
            };
        }
        mode = match operator {
            "+" => mode | (bits & mask),
            "-" => mode & !(bits & mask),
            _ => (mode & !mask) | (bits & mask),
        };
    }
    Some(mode)
}

#[cfg(test)]
mod tests {
    use super::apply;

    #[test]
    fn modes_follow_chmod() {
        for (text, before, is_directory, after) in [
            ("0640", 0o777, false, 0o640),
            ("+x", 0o644, false, 0o755),
            ("u=rwX,go=rX", 0o600, false, 0o644),
            ("u=rwX,go=rX", 0o700, false, 0o755),
            ("u=rwX,go=rX", 0o600, true, 0o755),
            ("g=u-w,o=", 0o705, false, 0o750),
            ("u+s,+t", 0o755, true, 0o5755),
        ] {
            assert_eq!(apply(text, before, is_directory), Some(after), "{text}");
        }
        for text in ["", "x", "u", "888", "17777", "z+x", "+q", "+x,"] {
            assert_eq!(apply(text, 0, false), None, "{text}");
        }
    }
}
