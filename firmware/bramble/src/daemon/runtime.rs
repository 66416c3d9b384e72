//! The daemon's two tokio runtimes. Raft has its own, so that busy tasks cannot delay its
//! heartbeats, and image unpacking cannot take the threads that read its log.

use std::{io, time::Duration};

use rustix::{process::setpriority_process, thread::gettid};
use tokio::runtime::{Builder, Runtime};

/// Threads that run the daemon's tasks.
const WORKERS: usize = 2;
/// Threads for blocking work, such as unpacking and file system calls.
const BLOCKING_THREADS: usize = 16;
/// Threads that apply entries, read the log, and save and send snapshots.
const RAFT_BLOCKING_THREADS: usize = 8;
/// Gives Raft three times the CPU share of the daemon's other threads.
const RAFT_NICE: i32 = -5;
/// Short, so that an idle node keeps no idle threads.
const BLOCKING_KEEP_ALIVE: Duration = Duration::from_secs(2);
/// In an unoptimized build, a deployment through the dashboard needs all of the default 2 MiB. Only
/// the pages that a thread touches take memory.
const STACK_BYTES: usize = 8 << 20;

/// Starts the runtime for everything but Raft.
pub(crate) fn general() -> io::Result<Runtime> {
    builder(WORKERS, BLOCKING_THREADS).build()
}

/// Starts the runtime for Raft and its connections. Its tasks are short, so one worker is enough.
pub(crate) fn raft() -> io::Result<Runtime> {
    // An unprivileged witness keeps the default priority.
    let prioritize = || {
        setpriority_process(Some(gettid()), RAFT_NICE).ok();
    };
    builder(1, RAFT_BLOCKING_THREADS).thread_name("raft").on_thread_start(prioritize).build()
}

fn builder(workers: usize, blocking_threads: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder
        .worker_threads(workers)
        .max_blocking_threads(blocking_threads)
        .thread_keep_alive(BLOCKING_KEEP_ALIVE)
        .thread_stack_size(STACK_BYTES)
        .enable_all();
    builder
}
