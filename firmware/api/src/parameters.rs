//! The query parameters of a request.

use std::collections::BTreeSet;

use axum::{
    extract::FromRequestParts,
    http::{Uri, request::Parts},
};
use bramble_api_types::json::InvalidField;
use bramble_cluster::{ImageName, Version};
use bramble_control::{
    ControlError,
    filters::{Filters, nanoseconds},
};

/// The query parameters of a request, in order.
#[derive(Debug)]
pub struct Parameters(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        Ok(Self::of(&parts.uri))
    }
}

impl Parameters {
    /// The parameters of a URI.
    pub fn of(uri: &Uri) -> Self {
        Self::parse(uri.query().unwrap_or_default())
    }

    pub(crate) fn parse(query: &str) -> Self {
        Self(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    /// The last value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// [`Self::get`], with an empty string for a missing parameter.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// [`Self::get`], with `None` for an empty value.
    pub fn non_empty(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// All values of a repeatable parameter.
    pub fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.clone()).collect()
    }

    /// A boolean that is false by default.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(is_true)
    }

    /// `filters`, which may have only the `known` keys.
    pub(crate) fn filters(&self, known: &[&str]) -> Result<Filters, ControlError> {
        Filters::parse(self.get("filters"), known)
    }

    /// `version`, the object version that a change is based on.
    pub(crate) fn version(&self) -> Result<Version, ControlError> {
        let text = self.text("version");
        text.parse().map(Version).map_err(|_| {
            let reason =
                format!("`{text}` is not an object version: expected the object's Version.Index");
            InvalidField::new("version", reason).into()
        })
    }

    /// A Unix timestamp or RFC 3339 time, in nanoseconds. `0` means none.
    pub(crate) fn instant(&self, name: &str) -> Result<Option<u64>, ControlError> {
        let Some(text) = self.non_empty(name).filter(|text| *text != "0") else { return Ok(None) };
        nanoseconds(text).map(Some).ok_or_else(|| {
            ControlError::BadRequest(format!("invalid {name} `{text}`: expected a Unix timestamp"))
        })
    }

    /// `h` and `w`, the rows and columns of a terminal.
    pub(crate) fn terminal_size(&self) -> Result<[u16; 2], ControlError> {
        let side = |name| {
            let text = self.text(name);
            let message = || format!("invalid {name} `{text}`: expected a number");
            text.parse().map_err(|_| ControlError::BadRequest(message()))
        };
        Ok([side("h")?, side("w")?])
    }

    /// `repo` and `tag`. Without a `tag`, `repo` may include one: `redis:7`.
    pub(crate) fn image_name(&self) -> Result<ImageName, ControlError> {
        let tag = self.non_empty("tag").map(|tag| format!(":{tag}")).unwrap_or_default();
        format!("{}{tag}", self.text("repo")).parse().map_err(|error| ControlError::invalid(&error))
    }

    /// The names of a new image: [`Self::image_name`], or none without a `repo`.
    pub(crate) fn image_names(&self) -> Result<BTreeSet<ImageName>, ControlError> {
        self.non_empty("repo").map(|_| self.image_name()).into_iter().collect()
    }
}

/// Parses a boolean as Docker does.
pub(crate) fn is_true(value: &str) -> bool {
    !matches!(value.to_ascii_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
}

#[cfg(test)]
mod tests {
    use bramble_cluster::Timestamp;
    use bramble_control::filters::parse_time;

    use super::*;

    #[test]
    fn timestamps_are_parsed_in_both_formats() {
        assert_eq!(nanoseconds("1.5"), Some(1_500_000_000));
        assert_eq!(nanoseconds("1767225600.000000001"), Some(1_767_225_600_000_000_001));
        assert_eq!(nanoseconds("2026-01-01T00:00:00Z"), Some(1_767_225_600_000_000_000));
        assert_eq!(nanoseconds("yesterday"), None);
        assert_eq!(nanoseconds("99999999999999999999"), None);
    }

    #[test]
    fn timestamps_may_be_relative() {
        let now = Timestamp::from_millis(7_200_000);
        let parse_time = |text| parse_time("until", text, now).ok().map(Timestamp::as_millis);
        assert_eq!(parse_time("1h30m"), Some(1_800_000));
        assert_eq!(parse_time("24h"), Some(0), "times start at the Unix epoch");
        assert_eq!(parse_time("1970-01-01T00:00:01Z"), Some(1_000));
        assert_eq!(parse_time("12"), Some(12_000));
        assert_eq!(parse_time("yesterday"), None);
    }
}
