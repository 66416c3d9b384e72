use super::{Catalog, read, root};

const SAMPLE: &str = r#"benchmark = [
    { id = "start", section = "A", what = "Start", unit = "s", target = 2, cpu_bound = true },
    { id = "memory", section = "A", what = "Memory", unit = "MiB", target = 10, result = 8 },
]"#;

fn failed(measurements: &str, slowdown: f64) -> Vec<String> {
    Catalog::parse(SAMPLE).unwrap().compare(measurements, slowdown).unwrap().failed
}

#[test]
fn the_worst_measurement_must_meet_the_target() {
    assert!(failed("start|2|s\nmemory|9|MiB", 1.0).is_empty());
    assert_eq!(failed("start|1|s\nstart|2.1|s\nstart|1|s\nmemory|9|MiB", 1.0), ["start"]);
}

#[test]
fn a_missing_measurement_fails_and_is_shown() {
    assert_eq!(failed("start|1|s", 1.0), ["memory"]);
    assert_eq!(failed("", 1.0), ["start", "memory"]);
    assert!(Catalog::parse(SAMPLE).unwrap().tables().contains("| 2 s | **not measured** |"));
}

#[test]
fn a_slow_machine_relaxes_only_cpu_bound_targets() {
    assert_eq!(failed("start|3|s\nmemory|11|MiB", 1.5), ["memory"]);
    let timer_driven = Catalog::parse(&SAMPLE.replace(", cpu_bound = true", "")).unwrap();
    assert_eq!(timer_driven.compare("start|3|s\nmemory|9|MiB", 1.5).unwrap().failed, ["start"]);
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
