//! What stands behind the `?` of a request, and at the end of its path.

use std::collections::BTreeMap;

use axum::extract::Query;
use bramble_api_types::json::InvalidField;
use bramble_cluster::Version;
use bramble_control::{ControlError, filters::nanoseconds};

/// Parameters behind the `?`.
pub type Parameters = Query<BTreeMap<String, String>>;

/// Whether a parameter says yes, as Docker reads it.
pub(crate) fn flag(parameters: &Parameters, name: &str) -> bool {
    parameters.get(name).is_some_and(|value| {
        !matches!(value.to_ascii_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
    })
}

/// A parameter, if it is there.
pub fn parameter<'a>(parameters: &'a Parameters, name: &str) -> Option<&'a str> {
    parameters.get(name).map(String::as_str)
}

/// All values of a parameter that may be there several times.
pub(crate) fn every(query: &str, name: &str) -> Vec<String> {
    let found = form_urlencoded::parse(query.as_bytes()).filter(|(key, _)| key == name);
    found.map(|(_, value)| value.into_owned()).collect()
}

/// The version that a change was made for; it must be there.
pub(crate) fn version(parameters: &Parameters) -> Result<Version, ControlError> {
    let text = parameter(parameters, "version").unwrap_or_default();
    text.parse().map(Version).map_err(|_| {
        let reason =
            format!("`{text}` is not an object version: expected the object's Version.Index");
        InvalidField::new("version", reason).into()
    })
}

/// `name/json` without its end, for names that hold slashes.
pub(crate) fn without_suffix<'a>(path: &'a str, suffix: &str) -> Option<&'a str> {
    path.strip_suffix(suffix).filter(|name| !name.is_empty())
}

/// Seconds and parts of one since 1970, or RFC 3339, in nanoseconds; 0 is never.
pub(crate) fn instant(parameters: &Parameters, name: &str) -> Result<Option<u64>, ControlError> {
    let text = parameter(parameters, name).unwrap_or_default();
    if matches!(text, "" | "0") {
        return Ok(None);
    }
    nanoseconds(text).map(Some).ok_or_else(|| {
        let message = format!("invalid {name} `{text}`: expected a Unix timestamp");
        ControlError::BadRequest(message)
    })
}

#[cfg(test)]
mod tests {
    use bramble_cluster::Timestamp;
    use bramble_control::filters::moment;

    use super::*;

    #[test]
    fn instants_are_read_in_both_notations() {
        assert_eq!(nanoseconds("1.5"), Some(1_500_000_000));
        assert_eq!(nanoseconds("1767225600.000000001"), Some(1_767_225_600_000_000_001));
        assert_eq!(nanoseconds("2026-01-01T00:00:00Z"), Some(1_767_225_600_000_000_000));
        assert_eq!(nanoseconds("yesterday"), None);
        assert_eq!(nanoseconds("99999999999999999999"), None);
    }

    #[test]
    fn moments_may_be_said_by_how_long_ago_they_were() {
        let now = Timestamp::from_millis(7_200_000);
        let moment = |text| moment("until", text, now).ok().map(Timestamp::as_millis);
        assert_eq!(moment("1h30m"), Some(1_800_000));
        assert_eq!(moment("24h"), Some(0), "before 1970 was nothing");
        assert_eq!(moment("1970-01-01T00:00:01Z"), Some(1_000));
        assert_eq!(moment("12"), Some(12_000));
        assert_eq!(moment("yesterday"), None);
    }
}
