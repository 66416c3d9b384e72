//! The system calls for pacing and priorities.

#![expect(unsafe_code, reason = "sync_file_range and ioprio_set have no safe wrappers")]

use std::{fs::File, os::fd::AsRawFd, time::Instant};

use nix::{errno::Errno, libc};
use rustix::{
    process::{getpriority_process, setpriority_process},
    thread::gettid,
};

use super::window::{Outcome, Request};

/// A third of an ordinary thread's CPU share, and a ninth of Raft's. A thread can be preempted while
/// it holds the allocator's mutex, and heartbeats then wait until it runs again. On a busy CPU, that
/// would take over twenty times as long at nice 19.
const BULK_NICE: i32 = 5;
const IOPRIO_WHO_PROCESS: libc::c_long = 1;
const CALLING_THREAD: libc::c_long = 0;
/// The lowest level of the best-effort class. The idle class could starve while it holds a file
/// system's locks.
const BULK_IO_PRIORITY: libc::c_long = (2 << 13) | 7;

/// Permanently gives the calling thread, and the threads and processes that it starts, a low CPU
/// and I/O priority. Failures are ignored.
///
/// Call it only on a dedicated thread for which no paused application waits. The thread must not
/// start containers or submit work to tokio's blocking pool, whose new threads would inherit the
/// priority.
pub fn lower_priority() {
    let thread = Some(gettid());
    if getpriority_process(thread).is_ok_and(|nice| nice < BULK_NICE) {
        setpriority_process(thread, BULK_NICE).ok();
    }
    // SAFETY: the call takes three integers and accesses no memory.
    unsafe {
        libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, CALLING_THREAD, BULK_IO_PRIORITY);
    }
}

/// Applies a request to the whole file. It neither commits the journal nor flushes the device.
pub(super) fn write_back(file: &File, request: Request) -> Outcome {
    let wait = match request {
        Request::Send => 0,
        Request::WaitThenSend => libc::SYNC_FILE_RANGE_WAIT_BEFORE,
        Request::SendThenWait => libc::SYNC_FILE_RANGE_WAIT_AFTER,
    };
    let flags = libc::SYNC_FILE_RANGE_WRITE | wait;
    let start = Instant::now();
    // SAFETY: the call accesses no memory, and `file` keeps the descriptor open.
    let status = unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) };
    match Errno::result(status) {
        // Pipes cannot be paced, and some sandboxes lack the call.
        Ok(_) | Err(Errno::ESPIPE | Errno::ENOSYS) => Ok(start.elapsed()),
        // Callers would repeat an interrupted write, although its bytes are in the file.
        Err(Errno::EINTR) => Err(Errno::EIO),
        Err(errno) => Err(errno),
    }
}
