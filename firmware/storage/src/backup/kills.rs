//! For tests: kills a process at each system call that changes or flushes a directory.

use std::{env, os::unix::process::ExitStatusExt, path::Path, process::Command};

use bramble_containers::Layout;

/// Holds the data directory in the process that is killed.
const DATA_VARIABLE: &str = "KILLED_DATA_DIRECTORY";
const SYSTEM_CALLS: &str =
    "mkdir mkdirat rename renameat renameat2 linkat unlink unlinkat rmdir fsync syncfs";
const SIGKILL: i32 = 9;

/// Runs `work` in a new process of `test` once for each step, kills it there, and calls `recover`.
pub(super) fn kill_at_every_step(
    test: &str,
    prepare: fn(&Layout),
    work: fn(&Layout),
    recover: fn(&Layout),
) {
    let layout_in = |base: &Path| Layout::new(base.join("run"), base, "/");
    if let Some(base) = env::var_os(DATA_VARIABLE) {
        work(&layout_in(Path::new(&base)));
        return;
    }
    let mut kills = 0;
    for call in SYSTEM_CALLS.split(' ') {
        for number in 1_u32.. {
            // On a disk, each flush would wait for the writes of all other tests.
            let base = tempfile::tempdir_in("/dev/shm").unwrap();
            let layout = layout_in(base.path());
            prepare(&layout);
            let mut strace = Command::new("strace");
            strace.arg("-f").arg(format!("--trace=?{call}"));
            strace.arg(format!("--inject=?{call}:signal=KILL:when={number}"));
            strace.arg(env::current_exe().unwrap()).arg(test).env(DATA_VARIABLE, base.path());
            let output = strace.output().expect("strace is installed");
            println!("recovering from {call} number {number}");
            recover(&layout);
            if output.status.success() {
                break;
            }
            assert_eq!(output.status.signal(), Some(SIGKILL), "{output:?}");
            kills += 1;
        }
    }
    assert!(kills > 20, "only {kills} steps were interrupted");
}
