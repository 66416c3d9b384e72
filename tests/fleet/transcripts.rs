//! Tutorials' commands, each with what it prints: `tests/transcripts/*.txt`.
//!
//! ```text
//! # A comment.
//! pi2$ docker swarm join --token BRMTKN-1-… 10.67.0.1:7420
//! This node joined a swarm as a worker.
//! ```
//! The prompt names the node; `$` alone is the first. A line `...` matches any lines, and `<any>`
//! matches a word. Comparisons ignore IDs, tokens, addresses, times and column widths. Values
//! printed by one command are substituted into later ones, as a user would copy them. Commands
//! start in a copy of `files`.

mod guides;

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use crate::lab::{Lab, both};

/// The timeout for a read-only command to print the expected output.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Substrings that identify a read-only command.
const READ_ONLY_COMMANDS: [&str; 9] =
    [" ls", " ps", " info", " inspect", " logs", "curl ", " images", " services", " get "];

/// A command and its expected output.
struct Step {
    line: usize,
    node: u8,
    command: String,
    output: Vec<String>,
}

#[test]
fn a_first_swarm_replaces_a_killed_container() {
    retype("first-swarm.txt");
}

#[test]
fn three_tiers_run_as_separate_services_and_as_a_stack() {
    retype("three-tiers.txt");
}

#[test]
fn managers_and_workers_join_leave_and_share_a_service() {
    retype("managers-and-workers.txt");
}

#[test]
fn two_pis_route_to_each_other() {
    retype("whoami-on-two-pis.txt");
}

#[test]
fn an_image_built_on_one_node_runs_on_all() {
    retype("high-availability.txt");
}

#[test]
fn a_stack_grows_and_its_database_keeps_its_data() {
    retype("a-stack-grows.txt");
}

#[test]
fn compose_builds_and_runs_an_application() {
    retype("compose.txt");
}

#[test]
fn a_blog_runs_with_compose_and_as_a_stack() {
    retype("a-blog.txt");
}

fn retype(name: &str) {
    let lab = Lab::by_hand(3);
    let transcripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("transcripts");
    let mut directory = lab.directory().join("files");
    let copied =
        Command::new("cp").arg("-r").arg(transcripts.join("files")).arg(&directory).status();
    assert!(copied.is_ok_and(|status| status.success()));
    // Hide curl's progress meter, as on a terminal.
    fs::write(lab.directory().join(".curlrc"), "silent\nshow-error\nmax-time = 20\n")
        .expect("a file");
    let mut known = BTreeMap::new();
    for step in steps(&fs::read_to_string(transcripts.join(name)).expect("a transcript")) {
        if let Some(other) = step.command.strip_prefix("cd ") {
            directory.push(other);
        } else if let Err(printed) = play(&lab, &directory, &step, &mut known) {
            let (Step { line, command, .. }, expected) = (&step, step.output.join("\n"));
            panic!("{name}:{line}: {command}\n-- expected\n{expected}\n-- printed\n{printed}");
        }
    }
}

fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.starts_with('#')) {
        let prompt = line.split_once("$ ").filter(|(prompt, _)| {
            prompt.is_empty()
                || prompt.strip_prefix("pi").is_some_and(|it| it.parse::<u8>().is_ok())
        });
        match (prompt, steps.last_mut()) {
            (Some((prompt, command)), _) => {
                let node = prompt.trim_start_matches("pi").parse().unwrap_or(1);
                let command = command.to_owned();
                steps.push(Step { line: index + 1, node, command, output: Vec::new() });
            }
            (None, Some(step)) if !line.trim().is_empty() => step.output.push(line.to_owned()),
            _ => {}
        }
    }
    steps
}

/// Runs a step, retrying a read-only command until its output matches. `known` maps transcript
/// values to actual ones.
fn play(
    lab: &Lab,
    directory: &Path,
    step: &Step,
    known: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    let words = step.command.split(' ');
    let words = words.map(|word| known.get(word).cloned().unwrap_or_else(|| word.to_owned()));
    let command = words.collect::<Vec<_>>().join(" ");
    let only_looks = READ_ONLY_COMMANDS.iter().any(|word| command.contains(word));
    let started = Instant::now();
    loop {
        let mut shell = lab.on_node(step.node, "bash");
        shell.env("DOCKER_HOST", lab.docker_host(step.node)).env("CURL_HOME", lab.directory());
        shell.env("DOCKER_BUILDKIT", "0").current_dir(directory).args(["-c", &command]);
        let output = shell.output().expect("a shell");
        let printed = both(&output);
        match compare(&step.output, &printed).filter(|_| output.status.success()) {
            Some(found) => {
                known.extend(found);
                return Ok(());
            }
            None if only_looks && started.elapsed() < TIMEOUT => std::thread::sleep(POLL_INTERVAL),
            None => return Err(printed),
        }
    }
}

/// Returns the substitutions if the output matches. List order is ignored.
fn compare(expected: &[String], printed: &str) -> Option<BTreeMap<String, String>> {
    let printed = printed.lines().filter(|line| !line.trim().is_empty());
    let mut printed: Vec<Vec<String>> = printed.map(words).collect();
    let is_whole = !expected.iter().any(|line| line.trim() == "...");
    let mut known = BTreeMap::new();
    for line in expected.iter().filter(|line| line.trim() != "...") {
        let line = words(line);
        let says_the_same = |other: &Vec<String>| {
            line.len() == other.len()
                && line.iter().zip(other).all(|(one, other)| is_like(one, other))
        };
        let found = printed.remove(printed.iter().position(says_the_same)?);
        let pairs = line.iter().zip(&found).filter(|(one, other)| one != other);
        known.extend(pairs.map(|(one, other)| (bare(one).to_owned(), bare(other).to_owned())));
    }
    (!is_whole || printed.is_empty()).then_some(known)
}

/// Splits a line into words, treating an elapsed time as one.
fn words(line: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let units = ["second", "minute", "hour", "day", "week"];
    for word in line.split_whitespace() {
        let is_unit = units.iter().any(|unit| word.trim_end_matches([',', 's']).ends_with(unit));
        if is_unit && let Some(amount) = words.last_mut() {
            *amount = "<time>".to_owned();
        } else if !["About", "Less", "than"].contains(&word) {
            words.push(word.to_owned());
        }
    }
    words
}

fn is_like(expected: &str, printed: &str) -> bool {
    // One in fifty short IDs has no digit.
    let is_id = || {
        printed.len() == expected.len() && bare(printed).bytes().all(|it| it.is_ascii_lowercase())
    };
    expected == "<any>" || kind(expected) == kind(printed) || (kind(expected) == "<id>" && is_id())
}

fn bare(word: &str) -> &str {
    word.trim_matches(['(', ')', ',', '.', '*'])
}

/// The placeholder for a variable word, or else the word itself.
fn kind(word: &str) -> &str {
    let bare = bare(word);
    let is_id = |bare: &str| {
        let is_hex = bare.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_base36 = bare.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase());
        let has_digit = bare.bytes().any(|byte| byte.is_ascii_digit());
        has_digit
            && ((is_hex && [12, 64].contains(&bare.len()))
                || (is_base36 && [12, 25].contains(&bare.len())))
    };
    match bare {
        _ if bare.starts_with("BRMTKN-1-") || bare.starts_with("SWMTKN-1-") => "<token>",
        _ if bare.split(':').next().is_some_and(|ip| ip.parse::<std::net::IpAddr>().is_ok()) => {
            "<address>"
        }
        _ if is_id(bare) => "<id>",
        _ if bare.rsplit_once('.').is_some_and(|(_, id)| is_id(id)) => "<container>",
        _ => word,
    }
}
