//! Resolves untagged YAML scalars to null, a boolean, a number or a string.

use serde_json::{Number, Value};

/// Resolves a plain scalar as Docker's YAML library does: YAML 1.2, and octal numbers as in 1.1.
pub(crate) fn resolve(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        _ if text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) => {
            number(text).unwrap_or_else(|| Value::String(text.to_owned()))
        }
        _ => Value::String(text.to_owned()),
    }
}

fn number(text: &str) -> Option<Value> {
    let plain = text.replace('_', "");
    let (is_negative, digits) = match plain.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, plain.strip_prefix('+').unwrap_or(&plain)),
    };
    if let Some(value) = integer(digits) {
        if is_negative && text == "-0" {
            // Docker keeps its sign.
            return Number::from_f64(-0.0).map(Value::Number);
        }
        return Some(if is_negative { value.checked_neg()? } else { value }.into());
    }
    // Rust's syntax for floats is YAML's, plus `inf` and `nan`, which `from_f64` rejects.
    Number::from_f64(text.parse().ok()?).map(Value::Number)
}

fn integer(digits: &str) -> Option<i64> {
    let (radix, digits) = match digits.get(..2).map(str::to_ascii_lowercase).as_deref() {
        Some("0x") => (16, &digits[2..]),
        Some("0b") => (2, &digits[2..]),
        Some("0o") => (8, &digits[2..]),
        Some(_) if digits.starts_with('0') => (8, &digits[1..]),
        _ => (10, digits),
    };
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if is_plain { i64::from_str_radix(digits, radix).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scalars_resolve_as_in_docker() {
        for (text, value) in [
            ("0440", json!(288)),
            ("0x1F", json!(31)),
            ("-7", json!(-7)),
            ("1_000", json!(1000)),
            ("3.10", json!(3.1)),
            ("1e3", json!(1000.0)),
            ("22:22", json!("22:22")),
            ("1.2.3", json!("1.2.3")),
            ("yes", json!("yes")),
            ("-", json!("-")),
            ("08", json!(8.0)),
            ("0", json!(0)),
            ("-0", json!(-0.0)),
            ("~", json!(null)),
            ("99999999999999999999", json!(1e20)),
        ] {
            assert_eq!(resolve(text), value, "{text}");
        }
    }
}
