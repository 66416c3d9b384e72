//! This process's log: on standard error, and in the run directory for `bramble node logs`.

use std::{
    io::{self, Write},
    path::Path,
    sync::Mutex,
    time::{Duration, SystemTime},
};

use bramble_host::{SystemPaths, boot::Report, consoles::Consoles, daemon_log, node_log::NodeLog};
use tracing_subscriber::{
    Layer, filter::Targets, fmt, layer::SubscriberExt, util::SubscriberInitExt,
};

/// The default for `BRAMBLE_LOG`. It quiets openraft, which logs network outages as errors, and the
/// netlink library, which warns about expected conditions.
const LOG: &str = "info,openraft=off,mdns_sd=error,nlink=error";
/// The boot phase that saves a kernel panic. It has a note only if it saved one.
const PANIC_PHASE: &str = "log";
/// Enough for a panic's reason and call trace.
const PANIC_LINES: usize = 60;

/// Takes one whole message per write. Failures are ignored: there is nowhere to report them.
struct RunLog(daemon_log::Writer);

/// Starts logging in PID 1 of an appliance, beginning with the boot that it has just finished.
pub(crate) fn start() {
    let paths = SystemPaths::default();
    start_in(&paths.run_dir());
    if let Ok(Some(report)) = Report::load(&paths.run_dir()) {
        record_boot(&paths, &report);
    }
}

/// Starts logging; `BRAMBLE_LOG` selects the messages (`debug`, `info,bramble_peering=debug`).
pub(crate) fn start_in(run_dir: &Path) {
    let console = fmt::layer().with_writer(|| Consoles).compact();
    let file = Mutex::new(RunLog(daemon_log::Writer::new(run_dir)));
    let file = fmt::layer().with_writer(file).compact().without_time();
    tracing_subscriber::registry().with(console.and_then(file).with_filter(targets())).init();
    record_panics(run_dir);
}

/// Starts logging to standard error only.
pub(crate) fn start_on_stderr() {
    let console = fmt::layer().with_writer(io::stderr).compact();
    tracing_subscriber::registry().with(console.with_filter(targets())).init();
}

fn targets() -> Targets {
    let filter = std::env::var("BRAMBLE_LOG").unwrap_or_else(|_| LOG.to_owned());
    filter.parse::<Targets>().unwrap_or_else(|error| {
        eprintln!("bramble: BRAMBLE_LOG: {error}; using `{LOG}`");
        Targets::new().with_default(tracing::Level::INFO)
    })
}

/// Saves a message that is printed on the console separately.
pub(crate) fn record(run_dir: &Path, message: &str) {
    let _ = daemon_log::Writer::new(run_dir).append(now(), message);
}

/// Saves what PID 1 printed before the log existed, and the kernel panic that ended the last boot.
fn record_boot(paths: &SystemPaths, report: &Report) {
    let run_dir = paths.run_dir();
    for phase in &report.phases {
        let note = phase.note.as_ref().map(|note| format!(": {note}")).unwrap_or_default();
        record(&run_dir, &format!("INFO boot: {} took {} ms{note}", phase.name, phase.took_ms));
    }
    if report.phases.iter().any(|phase| phase.name == PANIC_PHASE && phase.note.is_some()) {
        let lines = NodeLog::last_panic(&paths.data_dir()).read().unwrap_or_default();
        for line in &lines[lines.len().saturating_sub(PANIC_LINES)..] {
            record(&run_dir, &format!("WARN previous boot: {}", line.text));
        }
    }
}

/// The hook opens its own writer, because the panicking thread may hold the subscriber's.
fn record_panics(run_dir: &Path) {
    let (previous, run_dir) = (std::panic::take_hook(), run_dir.to_owned());
    std::panic::set_hook(Box::new(move |panic| {
        record(&run_dir, &format!("ERROR {panic}\nbacktrace: {}", crate::backtrace::addresses()));
        previous(panic);
    }));
}

fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

impl Write for RunLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _ = self.0.append(now(), String::from_utf8_lossy(bytes).trim_start());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bramble_host::boot::Phase;

    use super::*;

    fn texts(run_dir: &Path) -> Vec<String> {
        NodeLog::daemon(run_dir).read().unwrap().into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn a_kernel_panic_is_logged_only_in_the_boot_that_saved_it() {
        let root = tempfile::tempdir().unwrap();
        let (run, data) = (root.path().join("run"), root.path().join("data"));
        let paths = SystemPaths { run, data, ..SystemPaths::default() };
        fs::create_dir_all(paths.run_dir()).unwrap();
        fs::create_dir_all(paths.data_dir().join("panics")).unwrap();
        fs::write(paths.data_dir().join("panics/0000000009-dmesg-ramoops-0"), "Oops\n").unwrap();
        for note in [Some("1 records".to_owned()), None] {
            let phases = vec![Phase { name: PANIC_PHASE.into(), started_ms: 0, took_ms: 2, note }];
            record_boot(&paths, &Report { phases, ..Report::default() });
        }
        let expected = [
            "INFO boot: log took 2 ms: 1 records",
            "WARN previous boot: Oops",
            "INFO boot: log took 2 ms",
        ];
        assert_eq!(texts(&paths.run_dir()), expected);
    }

    #[test]
    fn a_panic_of_the_daemon_is_saved() {
        let run = tempfile::tempdir().unwrap();
        record_panics(run.path());
        assert!(std::panic::catch_unwind(|| panic!("deliberate")).is_err());
        let log = texts(run.path()).join("\n");
        assert!(log.contains("ERROR panicked at") && log.contains("\n    deliberate"), "{log}");
        assert!(log.contains("backtrace: 0x"), "{log}");
    }
}
