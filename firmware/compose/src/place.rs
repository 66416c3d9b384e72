//! Key paths in the model, and patterns that match them.

/// The key path of a value. `[]` stands for a list element.
pub(crate) type Place = Vec<String>;

/// The path component for a list element.
pub(crate) const MEMBER: &str = "[]";

/// Appends `key` to a key path.
pub(crate) fn next(place: &[String], key: &str) -> Place {
    let mut next = Vec::with_capacity(place.len() + 1);
    next.extend_from_slice(place);
    next.push(key.to_owned());
    next
}

/// Whether a key path matches a pattern such as `services.*.ports`.
pub(crate) fn matches(place: &[String], pattern: &str) -> bool {
    let mut parts = pattern.split('.');
    let is_same = |key: &String| parts.next().is_some_and(|part| part == "*" || part == key);
    place.iter().all(is_same) && parts.next().is_none()
}

/// The first table entry whose pattern matches the key path.
pub(crate) fn find<'t, T>(table: &'t [(&str, T)], place: &[String]) -> Option<&'t T> {
    table.iter().find(|(pattern, _)| matches(place, pattern)).map(|(_, entry)| entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_only_paths_of_the_same_depth() {
        let place = |text: &str| text.split('.').map(str::to_owned).collect::<Place>();
        assert!(matches(&place("services.web.ports"), "services.*.ports"));
        assert!(matches(&place("services.web.ports.[]"), "services.*.ports.*"));
        assert!(!matches(&place("services.web"), "services.*.ports"));
        assert!(!matches(&place("services.web.ports.[]"), "services.*.ports"));
    }
}
