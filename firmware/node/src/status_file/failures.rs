//! The daemon's failures since the boot. The supervisor must not wait for a disk, so it starts a
//! process that records each one.

use std::{fs, path::Path, time::Duration};

use bramble_host::{
    SystemPaths,
    boot::Report,
    card_file::section,
    data,
    status_file::{Stage, kernel_warnings},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tracing::error;

use super::store;

/// The files in the run directory: the count and the last reason, and an exiting daemon's error.
const RECORD: &str = "daemon-failures";
const ERROR: &str = "daemon-error";
/// This many failures are a crash loop.
const CRASH_LOOP: u32 = 3;
const KILLED: i32 = 128 + Signal::SIGKILL as i32;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Failures {
    count: u32,
    last: String,
}

/// Leaves the error that ends the daemon for [`record_failure`].
pub fn save_error(run_dir: &Path, error: &str) {
    // Without the file, the exit code is recorded.
    let _ = fs::write(run_dir.join(ERROR), error);
}

/// Records that the daemon has exited with `code`, which is 128 + n for signal n. Blocks.
pub fn record_failure(code: i32) {
    let paths = SystemPaths::default();
    let run_dir = paths.run_dir();
    let error = fs::read_to_string(run_dir.join(ERROR)).ok();
    let _ = fs::remove_file(run_dir.join(ERROR));
    let count = read(&paths).count.saturating_add(1);
    let failures = Failures { count, last: error.unwrap_or_else(|| describe_exit(code)) };
    let _ = fs::write(run_dir.join(RECORD), format!("{count} {}", failures.last));
    let Ok(Some(report)) = Report::load(&run_dir) else { return };
    let Some(disk) = &report.disk else { return };
    // Ever rarer writes, because a crash loop can last for weeks.
    if count <= CRASH_LOOP || count.is_power_of_two() {
        let stage = if count < CRASH_LOOP { Stage::Failed } else { Stage::CrashLoop };
        record(stage, &report, &format!("the daemon failed: {}", failures.last));
    }
    if !report.data_is_temporary && data::has_errors(&paths, disk) {
        error!("the data file system has errors; rebooting to repair it");
        // PID 1 exists, and root may signal it.
        let _ = kill(Pid::from_raw(1), Signal::SIGTERM);
    }
}

/// Records why PID 1 cannot run the daemon. Blocks.
pub fn record_stop(report: &Report, reason: &str) {
    let saved = fs::read_to_string(SystemPaths::default().run_dir().join(ERROR));
    record(Stage::Stopped, report, saved.as_deref().unwrap_or(reason));
}

pub(super) fn read(paths: &SystemPaths) -> Failures {
    let text = fs::read_to_string(paths.run_dir().join(RECORD)).unwrap_or_default();
    let (count, last) = text.split_once(' ').unwrap_or_default();
    Failures { count: count.parse().unwrap_or(0), last: last.to_owned() }
}

/// How long a new daemon must run before it replaces the record of a failure.
pub(super) fn hold_time(failures: &Failures) -> Duration {
    Duration::from_secs(match failures.count {
        0 => 0,
        1..CRASH_LOOP => 30,
        _ => 600,
    })
}

/// The line about earlier failures in the status of a running node.
pub(super) fn summary(Failures { count, last }: &Failures) -> Option<String> {
    (*count > 0)
        .then(|| format!("failures of the daemon since the boot: {count}; the last: {last}"))
}

fn record(stage: Stage, report: &Report, reason: &str) {
    let Some(disk) = &report.disk else { return };
    let problems = [reason].into_iter().chain(report.problems.iter().map(String::as_str));
    let details = section("Problems", problems) + &kernel_warnings(&SystemPaths::default());
    store(disk, stage, &details);
}

fn describe_exit(code: i32) -> String {
    match code {
        KILLED => "it was killed, as happens when it is unresponsive or memory runs out".to_owned(),
        129.. => format!("it ended with signal {}", code - 128),
        _ => format!("it exited with status {code}"),
    }
}
