//! Runs the manual's guides as printed, each in one shell in an empty network namespace.
//!
//! In a `console` block, a line that starts with `# ` or `$ ` is a command and must succeed. Any
//! other line must appear in the output of the command above it, where `...` matches any text.
//! A line `<!-- test: COMMAND -->` between blocks stands in for an action such as pulling a plug.

use std::{env, fs, path::Path, process::Command};

use tempfile::TempDir;

use crate::lab::{Lab, all_output, binary};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Divides the walkthrough into its two independent versions.
const TERMINAL_HEADING: &str = "## The same in a terminal";
const TIMEOUT: &str = "480s";
const INHERITED: [&str; 5] = ["PATH", "TMPDIR", "BRAMBLE_CADDY", "BRAMBLE_NTFY", "BRAMBLE_SDKS"];

/// Gives the guide its own lab directory, so that it cannot touch a developer's lab.
const PRELUDE: &str = r#"
bramble() {
    if [ "$1" = lab ]; then "$BINARY" lab --dir "$LAB" "${@:2}"; else "$BINARY" "$@"; fi
}
trap '[ ! -e "$LAB" ] || bramble lab down' EXIT
export DOCKER_HOST="unix://$LAB/unset.sock"
ip link set lo up
"#;

struct Step<'page> {
    command: &'page str,
    expected: Vec<&'page str>,
}

#[tier::wide]
fn the_lab_guide_works_as_printed() {
    follow("lab", &page("lab"));
}

#[tier::wide]
fn the_stack_guide_works_as_printed() {
    follow("stacks", &page("stacks"));
}

#[tier::wide]
fn the_walkthrough_works_as_printed() {
    let page = page("walkthrough");
    let start = page.find(TERMINAL_HEADING).unwrap();
    follow("walkthrough", &page[start..]);
}

#[tier::wide]
fn every_example_passes_a_dry_run() {
    let (home, lab) = (home_with_examples(), Lab::up(1));
    let entries = fs::read_dir(home.path().join("examples")).unwrap();
    let examples: Vec<_> = entries.map(|it| it.unwrap().path()).filter(|it| it.is_dir()).collect();
    assert!(!examples.is_empty());
    for example in examples {
        fs::write(example.join("password.txt"), "example").unwrap();
        fs::write(example.join(".env"), "MQTT_PASSWORD=example").unwrap();
        fs::create_dir(example.join("credentials")).unwrap();
        for name in ["ca.pem", "cert.pem", "key.pem"] {
            fs::write(example.join("credentials").join(name), "example").unwrap();
        }
        let example = example.to_str().unwrap();
        let output = lab.try_bramble(&["stack", "deploy", "--dry-run", "-c", example]);
        assert!(output.status.success(), "{example}: {}", all_output(&output));
        // The lab is isolated, so it cannot look up images in their registries. It has no Zigbee stick.
        for warning in String::from_utf8_lossy(&output.stderr).lines() {
            let expected = [
                "cannot inspect the image",
                "cannot be reached",
                "device usb:10c4:ea60 is missing",
            ];
            assert!(expected.iter().any(|text| warning.contains(text)), "{example}: {warning}");
        }
    }
}

#[tier::core]
fn expected_output_matches_whole_lines() {
    assert!(matches("... web ... 6/6 ...", "abc   web   replicated   6/6"));
    assert!(!matches("... web ... 6/6 ...", "abc   web   replicated   5/6"));
    assert!(!matches("exit status 1", "exit status 12"));
    assert!(!matches("order 1", "no order 1"));
}

fn page(guide: &str) -> String {
    fs::read_to_string(format!("{REPOSITORY}/docs/{guide}.md")).unwrap()
}

fn follow(guide: &str, text: &str) {
    let steps = steps(text);
    assert!(!steps.is_empty(), "docs/{guide}.md has no commands");
    let mut script = PRELUDE.to_owned();
    for (index, step) in steps.iter().enumerate() {
        script += &format!("{{ {}\n}} >~/{index}.out 2>&1 || exit\n", step.command);
    }
    let home = home_with_examples();
    let shell = Command::new("timeout")
        .args([TIMEOUT, "unshare", "--net", "--mount", "bash", "-o", "pipefail", "-c", &script])
        .current_dir(&home)
        .env_clear()
        .envs(INHERITED.into_iter().filter_map(|name| Some((name, env::var_os(name)?))))
        .env("REPOSITORY", REPOSITORY)
        .env("HOME", home.path())
        .env("BINARY", binary())
        .env("LAB", format!("/run/bramble-guide-{}-{guide}", std::process::id()))
        .output()
        .expect("the shell starts");
    let output = |index| fs::read_to_string(home.path().join(format!("{index}.out"))).ok();
    let outputs: Vec<_> = (0..steps.len()).map_while(output).collect();
    for (step, output) in steps.iter().zip(&outputs) {
        print!("# {}\n{output}", step.command);
    }
    assert!(
        shell.status.success(),
        "the last command failed ({}) {}",
        shell.status,
        all_output(&shell)
    );
    assert_eq!(outputs.len(), steps.len(), "every command ran");
    for (step, output) in steps.iter().zip(&outputs) {
        for expected in &step.expected {
            let is_printed = output.lines().any(|line| matches(expected, line));
            assert!(is_printed, "`{}` did not print `{expected}`", step.command);
        }
    }
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    for part in page.split("```") {
        let Some(block) = part.strip_prefix("console\n") else {
            let comments = part.lines().filter_map(|line| line.strip_prefix("<!-- test: "));
            let commands = comments.map(|it| it.strip_suffix(" -->").expect("the comment ends"));
            steps.extend(commands.map(|command| Step { command, expected: Vec::new() }));
            continue;
        };
        for line in block.lines() {
            match line.strip_prefix("# ").or_else(|| line.strip_prefix("$ ")) {
                Some(command) => steps.push(Step { command, expected: Vec::new() }),
                None => steps.last_mut().expect("output follows a command").expected.push(line),
            }
        }
    }
    steps
}

fn matches(pattern: &str, line: &str) -> bool {
    let [pattern, words] = [pattern, line].map(|text| Vec::from_iter(text.split_whitespace()));
    matches_words(&pattern, &words)
}

fn matches_words(pattern: &[&str], words: &[&str]) -> bool {
    match pattern {
        [] => words.is_empty(),
        ["...", rest @ ..] => (0..=words.len()).any(|skip| matches_words(rest, &words[skip..])),
        [first, rest @ ..] => words.first() == Some(first) && matches_words(rest, &words[1..]),
    }
}

fn home_with_examples() -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let examples = Path::new(REPOSITORY).join("examples");
    let copied = Command::new("cp").arg("-r").arg(examples).arg(home.path()).status();
    assert!(copied.is_ok_and(|status| status.success()), "failed to copy the examples");
    home
}

mod extended {
    #[tier::deep]
    fn the_walkthrough_works_with_a_browser() {
        let page = super::page("walkthrough");
        let in_browser = &page[..page.find(super::TERMINAL_HEADING).unwrap()];
        assert!(!in_browser.contains("```"), "the reader needs no terminal");
        super::follow("walkthrough", in_browser);
    }
}
