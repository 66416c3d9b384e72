//! Sizes as people write them.

/// The bytes of `64m`, `1.5GB`, `512KiB` or `1024`: powers of 1024, as Docker reads them.
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text
        .split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
    let shift = match unit.trim() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        "t" | "tb" | "tib" => 40,
        _ => return None,
    };
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{part}").parse().ok()?;
    let divisor = 10_u128.checked_pow(part.len().try_into().ok()?)?;
    ((u128::from(digits) << shift) / divisor).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_and_all_else_is_refused() {
        for (text, bytes) in [("7", 7), ("64m", 64 << 20), ("1.5 GB", 3 << 29), (".5KiB", 512)] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for text in ["", "m", ".", "-1", "1.2.3", "1x", "1é", "99999999999t"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }
}
