//! Key paths in the model, and patterns that match them.

/// The key path of a value. `[]` stands for a list element.
pub(crate) type KeyPath = Vec<String>;

/// The path component for a list element.
pub(crate) const ELEMENT: &str = "[]";

/// Appends `key` to a key path.
pub(crate) fn next(key_path: &[String], key: &str) -> KeyPath {
    let mut next = Vec::with_capacity(key_path.len() + 1);
    next.extend_from_slice(key_path);
    next.push(key.to_owned());
    next
}

/// Whether a key path matches a pattern such as `services.*.ports`.
pub(crate) fn matches(key_path: &[String], pattern: &str) -> bool {
    let mut parts = pattern.split('.');
    let is_same = |key: &String| parts.next().is_some_and(|part| part == "*" || part == key);
    key_path.iter().all(is_same) && parts.next().is_none()
}

/// The first table entry whose pattern matches the key path.
pub(crate) fn find<'t, T>(table: &'t [(&str, T)], key_path: &[String]) -> Option<&'t T> {
    table.iter().find(|(pattern, _)| matches(key_path, pattern)).map(|(_, entry)| entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_only_paths_of_the_same_depth() {
        let key_path = |text: &str| text.split('.').map(str::to_owned).collect::<KeyPath>();
        assert!(matches(&key_path("services.web.ports"), "services.*.ports"));
        assert!(matches(&key_path("services.web.ports.[]"), "services.*.ports.*"));
        assert!(!matches(&key_path("services.web"), "services.*.ports"));
        assert!(!matches(&key_path("services.web.ports.[]"), "services.*.ports"));
    }
}
