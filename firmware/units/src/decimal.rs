//! Fixed-point numbers.

/// Further fractional digits are ignored, so that the product with any unit fits a `u128`.
const FRACTION_DIGITS_MAX: usize = 18;

/// Multiplies an unsigned decimal number, such as `1.5` or `.25`, by `unit` and rounds down.
pub fn parse_decimal(text: &str, unit: u64) -> Option<u128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}");
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let places = fraction.len().min(FRACTION_DIGITS_MAX);
    let scaled: u128 = digits[..whole.len() + places].parse().ok()?;
    let (scale, unit) = (10_u128.pow(places.try_into().ok()?), u128::from(unit));
    (scaled / scale).checked_mul(unit)?.checked_add(scaled % scale * unit / scale)
}
