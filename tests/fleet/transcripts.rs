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

use crate::{
    buildkit,
    lab::{Lab, all_output},
};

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

#[tier::core]
fn a_first_swarm_replaces_a_killed_container() {
    replay("first-swarm.txt");
}

#[tier::wide]
fn three_tiers_run_as_separate_services_and_as_a_stack() {
    replay("three-tiers.txt");
}

#[tier::wide]
fn managers_and_workers_join_leave_and_share_a_service() {
    replay("managers-and-workers.txt");
}

#[tier::wide]
fn two_pis_route_to_each_other() {
    replay("whoami-on-two-pis.txt");
}

#[tier::wide]
fn an_image_built_on_one_node_runs_on_all() {
    replay("high-availability.txt");
}

#[tier::wide]
fn a_stack_grows_and_its_database_keeps_its_data() {
    replay("a-stack-grows.txt");
}

#[tier::wide]
fn compose_builds_and_runs_an_application() {
    replay("compose.txt");
}

#[tier::wide]
fn a_blog_runs_with_compose_and_as_a_stack() {
    replay("a-blog.txt");
}

fn replay(name: &str) {
    let lab = Lab::standalone(3);
    let transcripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("transcripts");
    let mut directory = lab.directory().join("files");
    let copied =
        Command::new("cp").arg("-r").arg(transcripts.join("files")).arg(&directory).status();
    assert!(copied.is_ok_and(|status| status.success()));
    // Hide curl's progress meter, as on a terminal.
    fs::write(lab.directory().join(".curlrc"), "silent\nshow-error\nmax-time = 20\n")
        .expect("write the file");
    let mut transcript = fs::read_to_string(transcripts.join(name)).expect("a transcript");
    if buildkit::real::is_selected() {
        buildkit::real::import_images(&lab, &[1]);
        buildkit::client_with_plugins(&lab);
        // Only the built-in builder prints this. The following commands use the image.
        transcript = transcript.replace("\nSuccessfully tagged", "\n#");
    }
    let mut substitutions = BTreeMap::new();
    for step in steps(&transcript) {
        if let Some(other) = step.command.strip_prefix("cd ") {
            directory.push(other);
        } else if let Err(output) = run_step(&lab, &directory, &step, &mut substitutions) {
            let (Step { line, command, .. }, expected) = (&step, step.output.join("\n"));
            panic!("{name}:{line}: {command}\n-- expected\n{expected}\n-- printed\n{output}");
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

/// Runs a step, retrying a read-only command until its output matches. `substitutions` maps transcript
/// values to actual ones.
fn run_step(
    lab: &Lab,
    directory: &Path,
    step: &Step,
    substitutions: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    let words = step.command.split(' ');
    let words =
        words.map(|word| substitutions.get(word).cloned().unwrap_or_else(|| word.to_owned()));
    let command = words.collect::<Vec<_>>().join(" ");
    let is_read_only = READ_ONLY_COMMANDS.iter().any(|word| command.contains(word));
    let started = Instant::now();
    loop {
        let mut shell = lab.on_node(step.node, "bash");
        shell.env("DOCKER_HOST", lab.docker_host(step.node)).env("CURL_HOME", lab.directory());
        if buildkit::real::is_selected() {
            shell.env("DOCKER_CONFIG", lab.directory().join("client"));
        } else {
            shell.env("DOCKER_BUILDKIT", "0");
        }
        shell.current_dir(directory).args(["-c", &command]);
        let output = shell.output().expect("a shell");
        let text = all_output(&output);
        match compare(&step.output, &text).filter(|_| output.status.success()) {
            Some(found) => {
                substitutions.extend(found);
                return Ok(());
            }
            None if is_read_only && started.elapsed() < TIMEOUT => {
                std::thread::sleep(POLL_INTERVAL)
            }
            None => return Err(text),
        }
    }
}

/// Returns the substitutions if the output matches. List order is ignored.
fn compare(expected: &[String], output: &str) -> Option<BTreeMap<String, String>> {
    let output = output.lines().filter(|line| !line.trim().is_empty());
    let mut output: Vec<Vec<String>> = output.map(words).collect();
    let is_exhaustive = !expected.iter().any(|line| line.trim() == "...");
    let mut substitutions = BTreeMap::new();
    for line in expected.iter().filter(|line| line.trim() != "...") {
        let line = words(line);
        let line_matches = |other: &Vec<String>| {
            line.len() == other.len()
                && line.iter().zip(other).all(|(one, other)| word_matches(one, other))
        };
        let found = output.remove(output.iter().position(line_matches)?);
        let pairs = line.iter().zip(&found).filter(|(one, other)| one != other);
        substitutions.extend(pairs.map(|(one, other)| {
            (strip_punctuation(one).to_owned(), strip_punctuation(other).to_owned())
        }));
    }
    (!is_exhaustive || output.is_empty()).then_some(substitutions)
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

fn word_matches(expected: &str, output: &str) -> bool {
    // One in fifty short IDs has no digit.
    let is_id = || {
        output.len() == expected.len()
            && strip_punctuation(output).bytes().all(|it| it.is_ascii_lowercase())
    };
    expected == "<any>"
        || placeholder(expected) == placeholder(output)
        || (placeholder(expected) == "<id>" && is_id())
}

fn strip_punctuation(word: &str) -> &str {
    word.trim_matches(['(', ')', ',', '.', '*'])
}

/// The placeholder for a variable word, or else the word itself.
fn placeholder(word: &str) -> &str {
    let stripped = strip_punctuation(word);
    let is_id = |stripped: &str| {
        let is_hex = stripped.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_base36 =
            stripped.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase());
        let has_digit = stripped.bytes().any(|byte| byte.is_ascii_digit());
        has_digit
            && ((is_hex && [12, 64].contains(&stripped.len()))
                || (is_base36 && [12, 25].contains(&stripped.len())))
    };
    match stripped {
        _ if stripped.starts_with("BRMTKN-1-") || stripped.starts_with("SWMTKN-1-") => "<token>",
        _ if stripped
            .split(':')
            .next()
            .is_some_and(|ip| ip.parse::<std::net::IpAddr>().is_ok()) =>
        {
            "<address>"
        }
        _ if is_id(stripped) => "<id>",
        _ if stripped.rsplit_once('.').is_some_and(|(_, id)| is_id(id)) => "<container>",
        _ => word,
    }
}
