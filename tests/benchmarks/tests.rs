use super::{Catalog, read, root};

const SAMPLE: &str = r#"
[[benchmark]]
id = "start"
section = "A"
what = "Start"
unit = "s"
limit = 2
cpu_bound = true

[[benchmark]]
id = "memory"
section = "A"
what = "Memory"
unit = "MiB"
goal = 7
limit = 10
result = 8
"#;

fn failed(measurements: &str, slowdown: f64) -> Vec<String> {
    Catalog::parse(SAMPLE).unwrap().compare(measurements, slowdown).unwrap().failed
}

#[test]
fn the_worst_measurement_must_be_within_the_limit() {
    assert!(failed("start|2|s\nmemory|9|MiB", 1.0).is_empty());
    assert_eq!(failed("start|1|s\nstart|2.1|s\nstart|1|s\nmemory|9|MiB", 1.0), ["start"]);
}

#[test]
fn a_missing_measurement_fails_and_is_shown() {
    assert_eq!(failed("start|1|s", 1.0), ["memory"]);
    assert_eq!(failed("", 1.0), ["start", "memory"]);
    assert!(Catalog::parse(SAMPLE).unwrap().tables().contains("| Start | **not measured** |"));
}

#[test]
fn a_slow_machine_relaxes_only_cpu_bound_limits() {
    assert_eq!(failed("start|3|s\nmemory|11|MiB", 1.5), ["memory"]);
    let timer_driven = Catalog::parse(&SAMPLE.replace("cpu_bound = true", "")).unwrap();
    assert_eq!(timer_driven.compare("start|3|s\nmemory|9|MiB", 1.5).unwrap().failed, ["start"]);
}

#[test]
fn a_missed_goal_is_marked_and_does_not_fail() {
    let catalog = Catalog::parse(SAMPLE).unwrap();
    assert!(catalog.tables().contains("| 8 MiB | 7, **missed** | 10 |"));
    for (memory, is_missed) in [(7, false), (9, true)] {
        let report = catalog.compare(&format!("start|1|s\nmemory|{memory}|MiB"), 1.0).unwrap();
        assert!(report.failed.is_empty());
        assert_eq!(report.text.contains("goal missed"), is_missed);
    }
}

#[test]
fn an_entry_without_a_section_is_checked_but_shown_only_if_it_misses_its_goal() {
    let catalog = Catalog::parse(&SAMPLE.replace("section = \"A\"", "")).unwrap();
    assert_eq!(catalog.compare("start|3|s\nmemory|9|MiB", 1.0).unwrap().failed, ["start"]);
    let tables = catalog.tables();
    assert!(tables.contains("## Other missed goals") && tables.contains("| Memory |"), "{tables}");
    assert!(!tables.contains("| Start |"), "{tables}");
}

#[test]
fn recording_keeps_no_earlier_result_and_refuses_a_regression() {
    let text = Catalog::with_results(SAMPLE, "start|1.236|s\nstart|1|s").unwrap();
    let results = Catalog::parse(&text).unwrap().benchmarks.into_iter().map(|entry| entry.result);
    assert_eq!(Vec::from_iter(results), [Some(1.24), None]);
    assert!(Catalog::with_results(SAMPLE, "start|3|s").is_err());
}

#[test]
fn invalid_input_is_rejected() {
    let catalog = Catalog::parse(SAMPLE).unwrap();
    for line in ["other|1|s", "start|1|ms", "start|NaN|s", "start|1"] {
        assert!(catalog.compare(line, 1.0).is_err(), "{line}");
    }
    assert!(Catalog::parse(&SAMPLE.replace("memory", "start")).is_err());
}

#[test]
fn the_published_tables_are_current() {
    for (path, text) in Catalog::load().unwrap().pages().unwrap() {
        assert!(read(&path).unwrap() == text, "{}: run `cargo benchmarks write`", path.display());
    }
}

#[test]
fn every_named_test_exists() {
    for test in Catalog::load().unwrap().tests() {
        let (module, function) = test.rsplit_once("::").expect("MODULE::FUNCTION");
        let exists = ["fleet", "appliance"].iter().any(|suite| {
            let path = root().join(format!("tests/{suite}/{}.rs", module.replace("::", "/")));
            read(&path).is_ok_and(|source| source.contains(&format!("fn {function}(")))
        });
        assert!(exists, "tests/benchmarks.toml names the unknown test {test}");
    }
}
