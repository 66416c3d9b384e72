//! The appliance: this program as PID 1.
//!
//! It boots the node, becomes the supervisor, and reboots or powers off when the supervisor
//! returns. It is single-threaded throughout.

pub(crate) mod services;

use std::{
    ffi::OsString,
    fs,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use bramble_config::{BoardConfig, Config};
use bramble_containers::{
    Layout,
    supervisor::{self, ShutdownReason, SupervisorOptions},
};
use bramble_host::{
    SystemPaths,
    boot::{self, Report, RequestedSettings},
    consoles::Consoles,
    data::lost_found,
    power, self_test,
    watchdog::Watchdog,
};
use bramble_node::{hostname, status_file};
use bramble_storage::trash::salvage;

use crate::{Daemon, log};

/// The argument with which PID 1 starts the daemon.
pub(crate) const DAEMON: &str = "appliance-daemon";
/// The argument with which PID 1 starts the process that records a failure of the daemon.
pub(crate) const FAILURE: &str = "appliance-failure";
/// The program name of PID 1.
const INIT_NAME: &str = "init";
/// The daemon's copy of the configuration that was read at boot.
const SETTINGS: &str = "bramble.toml";
/// The parent cgroup of all containers.
const CGROUP: &str = "/bramble";
/// The number of daemon failures that roll back a trial boot.
const FAILURES_ON_TRIAL: u32 = 6;
/// The delay before rebooting after a fatal error, so that the console can be read.
const FATAL_REBOOT_DELAY: Duration = Duration::from_secs(30);

/// Whether this process is PID 1 of an appliance, rather than of a container.
pub(crate) fn is_pid_1(name: &Path) -> bool {
    std::process::id() == 1 && name.file_name().is_some_and(|name| name == INIT_NAME)
}

/// The entry point of PID 1.
pub(crate) fn run() -> ! {
    let paths = SystemPaths::default();
    let boot::Boot { mut report, card, mut watchdog } = boot::run(crate::built_at());
    log::start();
    if let Err(error) = self_test::resume(&paths, &report, watchdog.as_mut()) {
        Consoles::print(&format!("problem: failed to record a step of the self-test: {error}"));
    }
    let prepared = prepare(&paths, &mut report, card.as_deref(), watchdog.as_mut());
    let exit_reason = prepared.and_then(|layout| {
        let mut options =
            SupervisorOptions::new(layout, vec!["/proc/self/exe".into(), DAEMON.into()]);
        options.on_failure = vec!["/proc/self/exe".into(), FAILURE.into()];
        options.max_failures = report.is_trial.then_some(FAILURES_ON_TRIAL);
        options.watchdog = watchdog.as_ref().and_then(|it| it.share().ok()).map(Arc::new);
        Ok(supervisor::run(options)?)
    });
    let fatal_error = match &exit_reason {
        Ok(ShutdownReason::Refused) => Some("the daemon failed; see the errors above".to_owned()),
        Ok(_) => None,
        Err(error) => Some(format!("{error:#}")),
    };
    let is_power_off = matches!(exit_reason, Ok(ShutdownReason::PowerOff));
    if let Some(error) = fatal_error {
        Consoles::print(&error);
        status_file::record_stop(&report, &error);
        Consoles::print(&format!("rebooting in {} s", FATAL_REBOOT_DELAY.as_secs()));
        std::thread::sleep(FATAL_REBOOT_DELAY);
    }
    power::prepare_shutdown(&paths);
    // The watchdog stays armed during a reboot, in case the kernel hangs.
    match watchdog {
        Some(watchdog) if is_power_off => watchdog.disarm(),
        _ => {}
    }
    if is_power_off { power::power_off() } else { power::reboot() }
}

/// The entry point of the process that records the daemon's exit code.
pub(crate) fn record_failure(code: Option<OsString>) -> ExitCode {
    let Some(code) = code.and_then(|code| code.to_str()?.parse().ok()) else {
        return ExitCode::FAILURE;
    };
    log::start();
    status_file::record_failure(code);
    ExitCode::SUCCESS
}

/// Prepares the settings, hostname and directories before the supervisor starts.
fn prepare(
    paths: &SystemPaths,
    report: &mut Report,
    card: Option<&[u8]>,
    mut watchdog: Option<&mut Watchdog>,
) -> anyhow::Result<Layout> {
    let (mut config, mut problems) = Config::read_lenient(card.unwrap_or_default());
    problems.extend(config.apply_imager_settings(&boot::read_imager_script(paths)));
    for problem in &problems {
        Consoles::print(&format!("problem: {problem}"));
    }
    report.problems.extend(problems);
    let data = paths.data_dir();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&data)?;
    let name = hostname::resolve(config.board.hostname.as_deref(), &data, &mut report.problems);
    let name = hostname::assigned(&name, &data);
    if let Err(error) = nix::unistd::sethostname(&name) {
        report.problems.push(format!("failed to set the hostname to {name}: {error}"));
    }
    let run = paths.run_dir();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&run)?;
    let BoardConfig { overlays, kernel_arguments, config_txt, graphics, .. } = &config.board;
    let requested = card.map(|_| RequestedSettings { overlays, kernel_arguments, config_txt });
    let reported = report.problems.len();
    let mut feed = || watchdog.iter_mut().for_each(|watchdog| watchdog.feed());
    report.problems.extend(boot::apply_graphics(paths, *graphics).err());
    boot::apply_settings(paths, report, requested, &mut feed);
    for problem in &report.problems[reported..] {
        Consoles::print(&format!("problem: {problem}"));
    }
    // The file contains the cluster key, so it is private.
    let mut settings = fs::OpenOptions::new();
    settings.create(true).write(true).truncate(true).mode(0o600);
    std::io::Write::write_all(&mut settings.open(run.join(SETTINGS))?, card.unwrap_or_default())?;
    let layout = Layout::new(run, data, CGROUP);
    if report.data_is_temporary {
        fs::write(layout.diskless_marker(), "")?;
    } else {
        let mut feed = || watchdog.iter_mut().for_each(|watchdog| watchdog.feed());
        for problem in bramble_storage::disks::data::attach(&layout, &mut feed) {
            Consoles::print(&format!("problem: {problem}"));
            report.problems.push(problem);
        }
        if let Err(error) = salvage(&layout, &lost_found::directory(paths), &mut feed) {
            let problem = format!("failed to move the files in lost+found to the trash: {error}");
            Consoles::print(&format!("problem: {problem}"));
            report.problems.push(problem);
        }
        // The root is in memory, so missing bind mount sources are created on the data partition.
        fs::create_dir_all(layout.paths())?;
    }
    report.save(layout.run_dir())?;
    Ok(layout)
}

/// The daemon's options on an appliance, with the paths from [`prepare`].
pub(crate) fn daemon() -> Daemon {
    let paths = SystemPaths::default();
    let run_dir = paths.run_dir();
    Daemon {
        config: Some(run_dir.join(SETTINGS)),
        data_dir: paths.data_dir(),
        run_dir,
        cgroup: CGROUP.into(),
        kept: true,
        recover: true,
        web_ports: true,
        appliance: true,
    }
}
