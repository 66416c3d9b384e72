//! Runs this program in a container with limits, where it tries to exceed them.
//!
//! The memory limit is reached with the page cache of a sparse file. The kernel can drop those
//! pages, so it kills nothing, and the test leaves no out-of-memory problem behind.

use std::{
    error::Error,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
    time::Duration,
};

use bramble_cluster::{
    ContainerId, ContainerSpec, Mount, MountKind, Propagation, ResourceLimits, chain,
};
use bramble_containers::{ContainerState, Owner};
use bramble_engine::Engine;
use bramble_host::SystemPaths;
use bramble_threads::blocking;
use bramble_workload::{EffectiveSpec, Workload};
use tokio::time::timeout;

use super::{checks::is_diskless, outcome::Outcome};

/// The argument with which the program runs in the container.
pub const PROBE_ROLE: &str = "self-test-probe";
const PROGRAM: &str = "probe";
const BALLAST: &str = "ballast";
const MEMORY_BYTES: u64 = 24 << 20;
const PROCESSES: u64 = 16;
const TIMEOUT: Duration = Duration::from_secs(120);
/// The exit code for the first of [`LIMITS`]. Lower ones have other causes.
const FIRST_CODE: u8 = 10;

/// A limit that the probe tests.
struct Limit {
    name: &'static str,
    holds: fn() -> io::Result<bool>,
}

const LIMITS: [Limit; 4] = [
    Limit { name: "memory limit", holds: limits_memory },
    Limit { name: "process limit", holds: limits_processes },
    Limit { name: "CPU limit", holds: || Ok(cgroup_file("cpu.max")?.starts_with("50000 ")) },
    Limit {
        name: "seccomp filter",
        holds: || Ok(fs::read_to_string("/proc/self/status")?.contains("Seccomp:\t2")),
    },
];

/// The container's only process. Its exit code names the first limit that does not hold.
pub fn probe_main() -> ExitCode {
    let broken = (FIRST_CODE..).zip(&LIMITS).find(|(_, limit)| !(limit.holds)().unwrap_or(false));
    broken.map_or(ExitCode::SUCCESS, |(code, _)| ExitCode::from(code))
}

pub(super) async fn check(engine: &Engine) -> Outcome {
    if blocking(|| is_diskless(&SystemPaths::default())).await {
        return Outcome::undecided("the check needs the data partition");
    }
    let rootfs = engine.supervisor().layout().data_dir().join("self-test-root");
    let id = ContainerId::from_random(getrandom::u64().unwrap_or(1).into());
    let outcome = match timeout(TIMEOUT, run(engine, id, rootfs.clone())).await {
        Ok(Ok(state)) => judge(state),
        Ok(Err(error)) => Outcome::failed(format!("cannot start it: {}", chain(error.as_ref()))),
        Err(_) => Outcome::failed(format!("it did not end within {} s", TIMEOUT.as_secs())),
    };
    engine.release(id).await;
    // The next test reuses a directory that remains.
    let _ = blocking(move || fs::remove_dir_all(rootfs)).await;
    outcome
}

async fn run(
    engine: &Engine,
    id: ContainerId,
    rootfs: PathBuf,
) -> Result<Option<ContainerState>, Box<dyn Error + Send + Sync>> {
    let directory = rootfs.clone();
    blocking(move || create_rootfs(&directory)).await?;
    let source = std::env::current_exe()?.display().to_string();
    let kind = MountKind::Bind { source, propagation: Propagation::default() };
    let spec = ContainerSpec {
        entrypoint: vec![format!("/{PROGRAM}"), PROBE_ROLE.to_owned()],
        mounts: vec![Mount { kind, target: format!("/{PROGRAM}"), is_read_only: true }],
        ..ContainerSpec::default()
    };
    let limits = ResourceLimits {
        limit_memory_bytes: MEMORY_BYTES,
        limit_pids: PROCESSES,
        limit_nano_cpus: 500_000_000,
        ..ResourceLimits::default()
    };
    let network = engine.connect_run(id, "none").await?;
    let spec = EffectiveSpec::new(spec, &limits, None);
    // A new daemon removes the containers of this owner.
    engine.runtime().create(Workload::new(id, Owner::Build, spec, rootfs, network)).await?;
    engine.supervisor().start(id).await?;
    Ok(engine.supervisor().wait(id).await)
}

fn create_rootfs(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    File::create(directory.join(BALLAST))?.set_len(3 * MEMORY_BYTES)
}

fn judge(state: Option<ContainerState>) -> Outcome {
    let code = match state {
        Some(ContainerState::Exited(exit)) => exit.code,
        Some(ContainerState::NotStarted { reason, .. }) => return Outcome::failed(reason),
        _ => return Outcome::failed("the supervisor has lost the container"),
    };
    match (i32::from(FIRST_CODE)..).zip(&LIMITS).find(|(own, _)| *own == code) {
        Some((_, limit)) => Outcome::failed(format!("the {} had no effect", limit.name)),
        None if code == 0 => Outcome::passed(
            "the memory and process limits held; the CPU limit and the seccomp filter were set",
        ),
        None => Outcome::failed(format!("the container exited with status {code}")),
    }
}

fn limits_memory() -> io::Result<bool> {
    io::copy(&mut File::open(Path::new("/").join(BALLAST))?, &mut io::sink())?;
    let used = cgroup_file("memory.current")?.trim().parse().unwrap_or(u64::MAX);
    let events = cgroup_file("memory.events")?;
    let was_reached = events.lines().any(|line| line.starts_with("max ") && line != "max 0");
    Ok(was_reached && used <= MEMORY_BYTES)
}

fn limits_processes() -> io::Result<bool> {
    let spawn = || thread::Builder::new().stack_size(64 << 10).spawn(|| thread::sleep(TIMEOUT));
    let started = (0..2 * PROCESSES).take_while(|_| spawn().is_ok()).count();
    Ok(started as u64 == PROCESSES - 1)
}

fn cgroup_file(name: &str) -> io::Result<String> {
    fs::read_to_string(Path::new("/sys/fs/cgroup").join(name))
}
