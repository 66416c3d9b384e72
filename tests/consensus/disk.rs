//! Slow disks. This test program defines `fsync` and `fdatasync`, so the linker uses them instead
//! of the C library's, and the consensus needs no hook for tests.

use std::{
    ffi::{c_int, c_long},
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex},
    time::{Duration, Instant},
};

use nix::libc;

static DISKS: Mutex<Vec<(PathBuf, Arc<Shared>)>> = Mutex::new(Vec::new());

/// Controls the flushes of all files below a directory, until it is dropped.
pub struct SlowDisk(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    delay: Duration,
    waiting: usize,
}

impl SlowDisk {
    /// Each flush takes `delay`.
    pub fn new(directory: &Path, delay: Duration) -> Self {
        let disk = Self(Arc::default());
        disk.set_delay(delay);
        DISKS.lock().unwrap().push((directory.to_owned(), Arc::clone(&disk.0)));
        disk
    }

    /// No flush completes.
    pub fn stalled(directory: &Path) -> Self {
        Self::new(directory, Duration::MAX)
    }

    /// Also applies to flushes in progress.
    pub fn set_delay(&self, delay: Duration) {
        self.0.state.lock().unwrap().delay = delay;
        self.0.changed.notify_all();
    }

    pub fn is_flushing(&self) -> bool {
        self.0.state.lock().unwrap().waiting > 0
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        DISKS.lock().unwrap().retain(|(_, disk)| !Arc::ptr_eq(disk, &self.0));
        self.set_delay(Duration::ZERO);
    }
}

impl Shared {
    fn wait(&self) {
        let started = Instant::now();
        let mut state = self.state.lock().unwrap();
        state.waiting += 1;
        while let Some(remaining) = state.delay.checked_sub(started.elapsed()) {
            state = self.changed.wait_timeout(state, remaining).unwrap().0;
        }
        state.waiting -= 1;
    }
}

fn flush(system_call: c_long, file: c_int) -> c_int {
    let path = fs::read_link(format!("/proc/self/fd/{file}")).unwrap_or_default();
    let disk = DISKS.lock().unwrap().iter().find(|(it, _)| path.starts_with(it)).cloned();
    if let Some((_, disk)) = disk {
        disk.wait();
    }
    // SAFETY: both system calls take one file descriptor and access no memory.
    if unsafe { libc::syscall(system_call, file) } == 0 { 0 } else { -1 }
}

#[unsafe(no_mangle)]
extern "C" fn fsync(file: c_int) -> c_int {
    flush(libc::SYS_fsync, file)
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: c_int) -> c_int {
    flush(libc::SYS_fdatasync, file)
}
