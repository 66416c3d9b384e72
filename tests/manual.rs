//! The manual against the source: links resolve, and the reference pages are complete.

use std::{collections::BTreeSet, fs};

use super::{for_each_file, for_each_source, relative, root};

/// Literals that look like labels: host names, a kernel argument, file names and internal OCI annotations.
const NOT_LABELS: &[&str] = &[
    "bramble.slot",
    "bramble.local",
    "bramble.internal",
    "bramble.sock",
    "bramble.toml",
    "bramble.healthcheck",
    "bramble.init",
    "bramble.seccomp.unconfined",
];

#[test]
fn links_and_anchors_resolve() {
    let mut broken = Vec::new();
    for_each_file(&root(), "md", &mut |path, text| {
        for link in links(text).filter(|link| !link.contains(':')) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.to_owned() } else { path.with_file_name(file) };
            let has_anchor = |page: String| anchors(&page).any(|known| known == anchor);
            let resolves = match anchor {
                "" => target.exists(),
                _ => fs::read_to_string(target).is_ok_and(has_anchor),
            };
            if !resolves {
                broken.push(format!("{}: {link}", relative(path)));
            }
        }
    });
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn anchors_come_from_headings_outside_code_blocks() {
    let page = "# 2. Your LAN's `[dns]`\n```console\n# docker ps\n```\n## Read-only\n";
    assert_eq!(Vec::from_iter(anchors(page)), ["2-your-lans-dns", "read-only"]);
}

#[test]
fn every_page_is_in_an_index() {
    let indexes = read("README.md") + &read("ARCHITECTURE.md");
    for_each_file(&root().join("docs"), "md", &mut |path, _| {
        let page = relative(path);
        assert!(links(&indexes).any(|link| link == page), "add {page} to the table in README.md");
    });
}

#[test]
fn every_label_is_documented() {
    let mut labels = literals("firmware", "bramble.");
    labels.retain(|label| is_name(label) && !NOT_LABELS.contains(&label.as_str()));
    assert_documented("docs/labels.md", &labels);
}

#[test]
fn every_route_is_documented() {
    let mut routes = literals("firmware/api/src", "/bramble/");
    routes.extend(literals("firmware/control/src/images", "/bramble/"));
    routes.extend(literals("firmware/api/src", "/metrics"));
    assert_documented("docs/http-api.md", &routes);
}

#[test]
fn every_metric_is_documented() {
    let mut metrics = literals("firmware", "bramble_");
    metrics.retain(|metric| is_name(metric));
    assert_documented("docs/monitoring.md", &metrics);
}

#[test]
fn every_test_suite_is_documented() {
    let suites: toml::Table = toml::from_str(&read("tests/suites.toml")).expect("valid TOML");
    assert_documented("docs/testing.md", &suites.keys().cloned().collect());
}

#[test]
fn the_documented_settings_are_those_of_the_source() {
    let mut source = String::new();
    for_each_source(&root().join("firmware/config/src"), &mut |_, text| source += text);
    let fields = |name: &str| {
        let body = between(&source, &format!("pub struct {name} {{"), "\n}");
        body.lines().filter_map(|line| line.trim().strip_prefix("pub ")?.split_once(": "))
    };
    let page = read("docs/configuration.md");
    assert_eq!(fields("Config").count(), page.matches("\n## `[").count(), "sections");
    for (section, kind) in fields("Config") {
        let kind = kind.trim_start_matches("Option<").trim_end_matches(['>', ',']);
        let rows = between(&page, &format!("## `[{section}]`"), "\n## ").lines();
        let documented: BTreeSet<_> =
            rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
        let declared: BTreeSet<_> = fields(kind).map(|(key, _)| key).collect();
        assert_eq!(documented, declared, "docs/configuration.md, [{section}]");
    }
}

fn assert_documented(page: &str, names: &BTreeSet<String>) {
    assert!(!names.is_empty(), "found nothing in the source to compare with {page}");
    let text = read(page);
    let spans = prose(&text).flat_map(|line| line.split('`').skip(1).step_by(2));
    let documented: BTreeSet<_> = spans.flat_map(|span| span.split([' ', '?'])).collect();
    let missing: Vec<_> = names.iter().filter(|name| !documented.contains(name.as_str())).collect();
    assert!(missing.is_empty(), "add these to {page}: {missing:#?}");
}

/// String literals with this prefix in product code, without format strings and URL queries.
fn literals(directory: &str, prefix: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for_each_source(&root().join(directory), &mut |path, text| {
        if relative(path).contains("/tests") {
            return;
        }
        let product = text.split("\nmod tests {").next().unwrap_or_default();
        for (at, _) in product.match_indices(&format!("\"{prefix}")) {
            if !product[..at].trim_end().ends_with("format!(") {
                found.extend(product[at + 1..].split(['"', '?']).next().map(str::to_owned));
            }
        }
    });
    found
}

fn is_name(text: &str) -> bool {
    !text.ends_with('.') && text.chars().all(|it| it.is_alphanumeric() || ".-_".contains(it))
}

/// The lines outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

fn links(page: &str) -> impl Iterator<Item = &str> {
    prose(page).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split(')').next())
}

/// The anchors that GitHub gives a page's headings.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    prose(page).filter(|line| line.starts_with('#')).map(|heading| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.replace(|it: char| !it.is_alphanumeric() && !"-_".contains(it), "")
    })
}

fn between<'text>(text: &'text str, start: &str, end: &str) -> &'text str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("{start:?} not found"));
    rest.split_once(end).map_or(rest, |(inside, _)| inside)
}

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}
