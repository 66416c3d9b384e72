//! Helpers for running programs and locating test inputs.

use std::{
    path::PathBuf,
    process::{Command, Output},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

/// The poll interval for cheap conditions.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A file that `tests/run appliance` builds and names in the environment.
pub fn test_input(name: &str) -> PathBuf {
    let path = PathBuf::from(std::env::var_os(name).unwrap_or_else(|| {
        panic!("{name} is not set: `tests/run appliance` builds the images and sets it")
    }));
    assert!(
        path.is_file(),
        "{name}: {} is not a file: `tests/run appliance` builds it",
        path.display()
    );
    path
}

/// Runs a program to completion, and panics if it fails.
pub fn run(program: &str, arguments: &[&str]) -> String {
    let output = try_run(program, arguments);
    assert!(output.status.success(), "{program} {arguments:?}: {}", all_output(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a program without checking its exit status.
pub fn try_run(program: &str, arguments: &[&str]) -> Output {
    let output = Command::new(program).args(arguments).output();
    output.unwrap_or_else(|error| {
        panic!("{program} does not start ({error}): `tests/run tools` installs it")
    })
}

/// A command in a network namespace. It receives `signal` when its parent thread exits, so that a
/// killed test leaks no processes.
pub fn in_namespace(namespace: &str, signal: &str, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{namespace}")).args([
        "setpriv",
        "--pdeathsig",
        signal,
        program,
    ]);
    command
}

/// A program's standard output and standard error.
pub fn all_output(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Signals a process that this test started, unless it has already exited.
pub fn signal(process: u32, signal: Signal) {
    let process = i32::try_from(process).ok().and_then(Pid::from_raw);
    // This fails only if the process has already exited, which is the caller's goal.
    let _ = kill_process(process.expect("a process id"), signal);
}

/// Waits for a condition and returns the elapsed time. On timeout, panics with the output of
/// `diagnostics`.
pub fn wait_for(
    description: &str,
    timeout: Duration,
    diagnostics: impl Fn() -> String,
    condition: impl FnMut() -> bool,
) -> Duration {
    wait_every(POLL_INTERVAL, description, timeout, diagnostics, condition)
}

/// As [`wait_for`], with a custom poll interval.
pub fn wait_every(
    interval: Duration,
    description: &str,
    timeout: Duration,
    diagnostics: impl Fn() -> String,
    mut condition: impl FnMut() -> bool,
) -> Duration {
    let started = Instant::now();
    while !condition() {
        assert!(
            started.elapsed() < timeout,
            "{description}: timed out after {timeout:?}\n{}",
            diagnostics()
        );
        std::thread::sleep(interval);
    }
    started.elapsed()
}

/// Random bytes as hexadecimal digits: keys, file contents.
pub fn random_hex(bytes: usize) -> String {
    use std::io::Read;
    let mut random = vec![0; bytes];
    let mut source = std::fs::File::open("/dev/urandom").expect("the kernel has random bytes");
    source.read_exact(&mut random).expect("the kernel has random bytes");
    random.iter().map(|byte| format!("{byte:02x}")).collect()
}
