//! Sizes in bytes.

use crate::parse_decimal;

/// Parses `64m`, `1.5GB`, `512KiB` or `1024`. All units are powers of 1024, as in Docker.
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let shift = match unit.trim_end_matches('b').trim_end_matches('i') {
        "" if matches!(unit, "" | "b") => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        "t" => 40,
        "p" => 50,
        _ => return None,
    };
    let number = number.strip_prefix('+').unwrap_or(number).trim_end();
    parse_decimal(number, 1 << shift)?.try_into().ok()
}

/// Like [`parse_size`], but also accepts a negative integer, such as `-1` for unlimited swap.
pub fn parse_signed_size(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| parse_size(text)?.try_into().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_binary() {
        for (text, bytes) in [
            ("7", 7),
            ("8b", 8),
            ("64k", 65_536),
            ("50M", 50 << 20),
            ("1.5 GB", 3 << 29),
            (".5KiB", 512),
            ("+1Gi", 1 << 30),
            ("2p", 2 << 50),
            ("1.50000000000000000000001t", 3 << 39),
        ] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        for text in ["", "m", "many", ".", "-1", "1.2.3", "1x", "1ib", "1é", "99999999999t"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
        assert_eq!(["-1", "1k", "-1k"].map(parse_signed_size), [Some(-1), Some(1_024), None]);
    }
}
