//! Tests pacing against a model of a device, and the writer against real files.

use std::{
    fs::{self, File},
    io::Write,
    sync::Arc,
    thread,
    time::Duration,
};

use nix::errno::Errno;
use rustix::{process::getpriority_process, thread::gettid};

use super::{
    PacedWriter, lower_priority,
    window::{Device, Request, STEP_BYTES, Window},
};

const SLOW: Duration = Duration::from_millis(100);
const CHUNK_BYTES: u64 = 4_096;

/// A device that serves requests in order, and only while a writer waits.
#[derive(Default)]
struct Queue {
    sent: u64,
    completed: u64,
    requests: u64,
    longest: u64,
}

#[derive(Default, Clone)]
struct Pages {
    dirty: u64,
    queued_until: u64,
}

impl Queue {
    fn serve(&mut self, pages: &mut Pages, request: Request) {
        self.requests += 1;
        if request == Request::WaitThenSend {
            self.completed = self.completed.max(pages.queued_until);
        }
        if pages.dirty > 0 {
            self.sent += std::mem::take(&mut pages.dirty);
            pages.queued_until = self.sent;
        }
        self.longest = self.longest.max(self.sent - self.completed);
        if request == Request::SendThenWait {
            self.completed = self.completed.max(pages.queued_until);
        }
    }
}

/// Writes at least 64 MiB, in files of `chunks` chunks, with writers that take turns.
fn simulate(writers: usize, chunks: u64, wait: Duration) -> Queue {
    let device = Arc::new(Device::default());
    let mut queue = Queue::default();
    for _ in 0..(64 * STEP_BYTES).div_ceil(writers as u64 * chunks * CHUNK_BYTES) {
        let mut windows: Vec<_> = (0..writers).map(|_| Window::new(Arc::clone(&device))).collect();
        let mut files = vec![Pages::default(); writers];
        for chunk in 1..=chunks {
            for (window, pages) in windows.iter_mut().zip(&mut files) {
                pages.dirty += CHUNK_BYTES;
                let mut perform = |request: Request| {
                    queue.serve(pages, request);
                    Ok::<_, Errno>(wait)
                };
                window.after_write(CHUNK_BYTES, &mut perform).unwrap();
                if chunk == chunks {
                    window.finish(&mut perform).unwrap();
                }
            }
        }
    }
    queue
}

#[test]
fn a_slow_device_has_a_short_queue_for_any_file_size_and_number_of_writers() {
    for writers in [1, 2, 16] {
        for chunks in [1, 7, 100, 256, 400, 750, 10_000] {
            let queue = simulate(writers, chunks, SLOW);
            assert!(queue.sent >= 62 * STEP_BYTES, "{writers} writers, {chunks} chunks");
            assert!(queue.longest <= 4 * STEP_BYTES, "{writers} writers, {chunks} chunks");
        }
        assert!(simulate(writers, 16_384, SLOW).longest <= 2 * STEP_BYTES);
    }
}

#[test]
fn small_files_on_a_fast_device_cost_one_request_for_two_steps() {
    assert_eq!(simulate(1, 1, Duration::ZERO).requests, 32);
}

#[test]
fn a_failed_writeback_fails_every_later_call_for_that_file_only() {
    let device = Arc::new(Device::default());
    let mut window = Window::new(Arc::clone(&device));
    assert_eq!(window.after_write(STEP_BYTES, |_| Err(Errno::ENOSPC)), Err(Errno::ENOSPC));
    assert_eq!(window.after_write(1, |_| Ok(SLOW)), Err(Errno::ENOSPC));
    assert_eq!(window.finish(|_| Ok(SLOW)), Err(Errno::ENOSPC));
    assert_eq!(Window::new(device).after_write(STEP_BYTES, |_| Ok(SLOW)), Ok(()));
}

#[test]
fn other_writers_proceed_while_one_waits() {
    let mut finished = 0;
    let hang = |_: Request| -> Result<Duration, Errno> {
        for number in [u64::MAX, u64::MAX - 1] {
            Window::new(Device::shared(number)).after_write(STEP_BYTES, |_| Ok(SLOW))?;
            finished += 1;
        }
        Ok(SLOW)
    };
    Window::new(Device::shared(u64::MAX)).after_write(STEP_BYTES, hang).unwrap();
    assert_eq!(finished, 2);
}

#[test]
fn sequential_and_positional_writes_arrive_intact() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let file = File::create(&path).unwrap();
    let mut expected = (0..251).collect::<Vec<u8>>().repeat(20_000);
    let mut writer = PacedWriter::new(&file);
    writer.write_all(&expected).unwrap();
    expected[7..700_000].reverse();
    writer.write_all_at(&expected[7..700_000], 7).unwrap();
    writer.flush().unwrap();
    assert!(fs::read(&path).unwrap() == expected);
}

#[test]
fn a_low_priority_reaches_only_the_thread_and_those_that_it_starts() {
    let nice = || getpriority_process(Some(gettid())).unwrap();
    let before = nice();
    let bulk = thread::spawn(move || {
        lower_priority();
        thread::spawn(nice).join().unwrap()
    });
    assert_eq!(bulk.join().unwrap(), before.max(5));
    assert_eq!(nice(), before);
}
