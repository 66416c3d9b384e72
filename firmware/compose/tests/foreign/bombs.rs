//! Expansion bombs must be rejected before they exhaust time or memory.

use std::{fs, time::Duration};

use crate::{cpu_time, deploy};

/// Time limit, relative to a [`large`] file, for bombs that are detected only after parsing. The
/// classic alias bomb gets a third of that file's time.
const TIME_FACTOR: u32 = 50;
const MEMORY: u64 = 32 << 20;

/// This process's peak memory usage in bytes.
fn peak() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("procfs is readable");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("find the line");
    let kilobytes: u64 = line.trim().trim_end_matches(" kB").parse().expect("parse the number");
    kilobytes << 10
}

/// The time to load a 150 kB file that does not expand.
fn large() -> Duration {
    let values: String = (0..12_000).map(|number| format!("  a{number}: x\n")).collect();
    let text = format!("x-a:\n{values}services: {{web: {{image: x}}}}\n");
    let started = cpu_time();
    assert_eq!(deploy(text.as_bytes(), &[]), Ok(1));
    cpu_time() - started
}

/// Ten levels of nine aliases each.
fn aliases() -> String {
    let mut text = "x-a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..10 {
        let below = [format!("*a{}", level - 1).as_str(); 9].join(", ");
        text.push_str(&format!("x-a{level}: &a{level} [{below}]\n"));
    }
    text + "services: {web: {image: x}}\n"
}

/// Many services that extend one large service.
fn extended() -> String {
    let variables: String = (0..10_000).map(|number| format!("V{number}: '{number}', ")).collect();
    let services: String =
        (0..10_000).map(|number| format!("  s{number}: {{extends: base}}\n")).collect();
    format!("services:\n  base: {{image: x, environment: {{{variables}}}}}\n{services}")
}

#[test]
fn expansion_bombs_are_rejected_quickly() {
    let web = "services: {web: {image: x}}\n";
    let doubled: String = (1..60).map(|step| format!("A{step}=$A{0}$A{0}\n", step - 1)).collect();
    let long = "x".repeat(500_000);
    let cases: &[(&str, String, String)] = &[
        ("aliases", aliases(), String::new()),
        (
            "a long alias",
            format!("x-a: &a {long}\nx-b: [{}]\n{web}", "*a, ".repeat(50_000)),
            String::new(),
        ),
        ("doubled variables", web.to_owned(), format!("A0=xxxxxxxxxx\n{doubled}")),
        (
            "a long variable",
            format!("x-b: '{}'\n{web}", "$LONG".repeat(50_000)),
            format!("LONG={long}\n"),
        ),
        ("extended services", extended(), String::new()),
        (
            "included files",
            format!("include: [{}]\n{web}", ".env, ".repeat(50_000)),
            (0..3_000).map(|number| format!("A{number}: 1\n")).collect(),
        ),
        (
            "ports",
            format!("services: {{web: {{image: x, ports: [{}]}}}}\n", "'1-65535', ".repeat(10_000)),
            String::new(),
        ),
        (
            "depth",
            format!("x-a: {}{}\n{web}", "[".repeat(100_000), "]".repeat(100_000)),
            String::new(),
        ),
        (
            "missing variables",
            {
                let all: String = (0..50_000).map(|number| format!("$M{number} ")).collect();
                format!("x-a: '{all}'\nservices: []\n")
            },
            String::new(),
        ),
        (
            "tags",
            {
                let tags: String =
                    (0..50_000).map(|number| format!("  a{number}: !reset x\n")).collect();
                format!("x-a:\n{tags}{web}")
            },
            String::new(),
        ),
        ("lines of variables", "- a\n".to_owned(), "A=1\n".repeat(200_000)),
    ];
    let mut times = Vec::new();
    for (name, text, variables) in cases {
        let (started, before) = (cpu_time(), peak());
        let refused = deploy(text.as_bytes(), &[(".env", variables.as_bytes())]);
        let (took, grown) = (cpu_time() - started, peak() - before);
        println!("{name}: {} MiB: {refused:?}", grown >> 20);
        assert!(refused.is_err(), "{name} is deployed");
        assert!(grown < MEMORY, "{name} took {} MiB", grown >> 20);
        times.push((*name, took));
    }
    // Measured last, because its peak memory would mask that of the other cases.
    let large = large();
    for (name, took) in times {
        println!("{name}: {:.1} times", took.div_duration_f32(large));
        let limit = if name == "aliases" { large / 3 } else { large * TIME_FACTOR };
        assert!(took < limit, "{name} took {took:?}, a large file {large:?}");
    }
}
