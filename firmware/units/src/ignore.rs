//! `.dockerignore`: excludes files from a build context.

use crate::pattern::Pattern;

/// The rules of a `.dockerignore` file.
#[derive(Debug, Default)]
pub struct Ignore(Vec<(Pattern, bool)>);

impl Ignore {
    /// Parses the file, skipping invalid lines.
    pub fn parse(text: &str) -> Self {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        Self::new(lines.filter(|line| !line.starts_with('#')))
    }

    /// Creates rules from patterns, in order. A leading `!` makes an exception.
    pub fn new<'a>(patterns: impl Iterator<Item = &'a str>) -> Self {
        let rule = |line: &str| {
            let (line, is_exception) =
                line.strip_prefix('!').map_or((line, false), |line| (line, true));
            let names = line.trim().split('/').filter(|name| !matches!(*name, "" | "."));
            Some((Pattern::tree(&names.collect::<Vec<_>>().join("/"))?, is_exception))
        };
        Self(patterns.filter_map(rule).collect())
    }

    /// Whether an exception may apply inside an ignored directory, so that it has to be searched.
    pub fn may_include_below(&self, directory: &str) -> bool {
        let prefix = format!("{directory}/");
        self.0
            .iter()
            .any(|(pattern, is_exception)| *is_exception && pattern.may_start_with(&prefix))
    }

    /// Whether a path is excluded. Excluding a directory covers its content, unless a later rule
    /// makes an exception.
    pub fn is_ignored(&self, path: &str) -> bool {
        let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
        let directories: Vec<&str> = ends.map(|end| &path[..end]).collect();
        let applies =
            |pattern: &Pattern| directories.iter().any(|directory| pattern.matches(directory));
        let last = self.0.iter().rev().find(|(pattern, _)| applies(pattern));
        last.is_some_and(|(_, is_exception)| !is_exception)
    }
}

#[cfg(test)]
mod tests {
    use super::Ignore;

    #[test]
    fn the_last_matching_rule_wins() {
        let ignore =
            Ignore::parse("# comment\n*\n!src\n/src/secret/\n!src/secret/public\n**/*.o\n[");
        for (path, is_ignored) in [
            ("Dockerfile", true),
            ("src", false),
            ("src/main.rs", false),
            ("src/secret/key", true),
            ("src/secret/public/a", false),
            ("src/a/b.o", true),
        ] {
            assert_eq!(ignore.is_ignored(path), is_ignored, "{path}");
        }
        assert!(!Ignore::default().is_ignored("a"));
    }

    #[test]
    fn ignored_directories_are_searched_only_for_exceptions() {
        let ignore = Ignore::parse("*\n!src/*/keep\n!*.md");
        assert!(ignore.may_include_below("src") && ignore.may_include_below("src/a"));
        assert!(!ignore.may_include_below("data"));
        assert!(Ignore::parse("*\n!**/keep").may_include_below("data"));
    }
}
