//! Clean shutdown and reboot.

use std::{
    fs,
    path::{Path, PathBuf},
    process, thread,
    time::{Duration, Instant},
};

use bramble_cluster::chain;
use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
    sys::{
        reboot::{RebootMode, reboot as sys_reboot},
        signal::{Signal, kill},
        wait::{WaitPidFlag, waitpid},
    },
    unistd::{Pid, sync},
};

use crate::{SystemPaths, boot::print_console, clock, ioctl};

/// The file with the reboot argument, below `/run`.
pub(crate) const ARGUMENT: &str = "bramble/reboot-argument";
/// The grace period after SIGTERM. Containers and the daemon have already had their own.
const GRACE: Duration = Duration::from_secs(2);
/// The wait after SIGKILL. A process may be stuck in disk I/O.
const KILLED_GRACE: Duration = Duration::from_secs(2);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of mounts to unmount.
const MOUNTS_MAX: usize = 4096;

/// Terminates all other processes and flushes the disks, so that power can be cut. Does nothing
/// unless called by PID 1.
pub fn prepare_shutdown(paths: &SystemPaths) {
    if process::id() != 1 {
        return;
    }
    terminate_all_processes();
    if let Err(error) = bramble_drbd::shut_down() {
        print_console(&format!("problem: failed to stop a replicated volume: {}", chain(&error)));
    }
    if let Err(error) = clock::save(&paths.data_dir()) {
        print_console(&chain(&error));
    }
    sync();
    let table = fs::read_to_string(paths.sources.proc.join("self/mountinfo")).unwrap_or_default();
    let disks = paths.run_dir().join("disks");
    for mount_point in mounts_below(&table, &[&paths.data, &paths.card, &disks]) {
        if umount2(&mount_point, MntFlags::empty()).is_err() {
            remount_read_only(&mount_point);
        }
    }
    sync();
}

/// Reboots. Call [`prepare_shutdown`] first.
///
/// Passes the content of `reboot-argument` in the run directory, if any, to the firmware.
pub fn reboot() -> ! {
    let argument =
        fs::read_to_string(SystemPaths::default().run.join(ARGUMENT)).unwrap_or_default();
    if !argument.is_empty()
        && let Err(error) = ioctl::reboot_with(&argument)
    {
        print_console(&format!(
            "problem: failed to reboot with the argument `{argument}`: {error}"
        ));
    }
    finish(RebootMode::RB_AUTOBOOT)
}

/// Switches the board off. Call [`prepare_shutdown`] first.
pub fn power_off() -> ! {
    finish(RebootMode::RB_POWER_OFF)
}

fn finish(mode: RebootMode) -> ! {
    loop {
        let Err(error) = sys_reboot(mode);
        print_console(&format!("problem: failed to reboot or power off: {error}"));
        // A board that cannot power off stays here, unless the watchdog resets it.
        thread::sleep(Duration::from_secs(10));
    }
}

/// Sends SIGTERM, then SIGKILL. From PID 1, the PID -1 addresses all other processes.
fn terminate_all_processes() {
    for (signal, grace) in [(Signal::SIGTERM, GRACE), (Signal::SIGKILL, KILLED_GRACE)] {
        let all_processes = Pid::from_raw(-1);
        if kill(all_processes, signal) == Err(Errno::ESRCH) {
            return;
        }
        let signalled_at = Instant::now();
        while signalled_at.elapsed() < grace {
            match waitpid(all_processes, Some(WaitPidFlag::WNOHANG)) {
                Err(Errno::ECHILD) => return,
                Ok(status) if status.pid().is_some() => {}
                _ => thread::sleep(POLL_INTERVAL),
            }
        }
    }
}

/// Remounts a busy file system read-only, so that no data is lost.
fn remount_read_only(mount_point: &Path) {
    let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    if let Err(error) = mount(None::<&str>, mount_point, None::<&str>, flags, None::<&str>) {
        print_console(&format!(
            "problem: failed to remount {} read-only: {error}",
            mount_point.display()
        ));
    }
}

/// The mount points at and below `directories`, in unmount order.
fn mounts_below(mountinfo: &str, directories: &[&Path]) -> Vec<PathBuf> {
    let points = mountinfo.lines().filter_map(|line| line.split(' ').nth(4));
    let mut points: Vec<PathBuf> = points
        .map(|point| PathBuf::from(unescape(point)))
        .filter(|point| directories.iter().any(|directory| point.starts_with(directory)))
        .take(MOUNTS_MAX)
        .collect();
    // Later mounts cover earlier ones.
    points.reverse();
    points
}

/// Decodes the octal escapes of `mountinfo`.
fn unescape(point: &str) -> String {
    point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_mount_is_undone_first() {
        let table = "\
22 1 254:4 / /data rw,noatime - ext4 /dev/vda4 rw
23 1 254:1 / /card ro - vfat /dev/vda1 ro
24 22 0:40 / /data/bramble/a\\040b rw - overlay overlay rw
25 1 0:41 / /database rw - tmpfs tmpfs rw
26 1 0:42 / /run rw - tmpfs tmpfs rw
";
        let order = mounts_below(table, &[Path::new("/data"), Path::new("/card")]);
        let expected = ["/data/bramble/a b", "/card", "/data"].map(PathBuf::from);
        assert_eq!(order, expected);
    }
}
