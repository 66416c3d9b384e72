//! A machine's serial console.

use std::{
    fs::File,
    io::{Read, Write},
    path::Path,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// The number of console lines shown when a test fails.
const TAIL_LINES: usize = 60;

/// The console output of one run of a machine, including an incomplete last line.
#[derive(Clone)]
pub struct Console {
    name: String,
    power_on: Instant,
    shared: Arc<(Mutex<Buffer>, Condvar)>,
}

/// A line and its start time, relative to power-on.
#[derive(Debug, Clone)]
pub struct Line {
    pub at: Duration,
    pub text: String,
}

#[derive(Default)]
struct Buffer {
    lines: Vec<Line>,
    is_line_open: bool,
    is_closed: bool,
}

impl Console {
    /// Reads `output` and appends timestamped lines to the file at `copy`.
    pub fn read(name: &str, output: impl Read + Send + 'static, copy: &Path) -> Self {
        let console =
            Self { name: name.to_owned(), power_on: Instant::now(), shared: Arc::default() };
        let mut copy = File::options().create(true).append(true).open(copy).expect("open the file");
        let reader = console.clone();
        thread::spawn(move || {
            let mut output = output;
            let mut chunk = [0; 4096];
            let mut copied_lines = 0;
            while let Ok(length @ 1..) = output.read(&mut chunk) {
                reader.take(chunk.get(..length).unwrap_or_default());
                copied_lines = reader.copy(&mut copy, copied_lines);
            }
            reader.close();
            reader.copy(&mut copy, copied_lines);
        });
        console
    }

    /// Waits for a line that contains `text`. Panics on timeout or if the machine stops first.
    pub fn wait_for(&self, text: &str, timeout: Duration) -> Line {
        self.wait_after(0, text, timeout)
    }

    /// As [`Self::wait_for`], but skips the lines before `mark`, a result of [`Self::mark`].
    pub fn wait_after(&self, mark: usize, text: &str, timeout: Duration) -> Line {
        let deadline = Instant::now() + timeout;
        let (_, changed) = &*self.shared;
        let mut buffer = self.lock();
        loop {
            let new = buffer.lines.iter().skip(mark);
            if let Some(line) = new.into_iter().find(|line| line.text.contains(text)) {
                return line.clone();
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if buffer.is_closed || remaining.is_zero() {
                let when = if buffer.is_closed { "before it ended" } else { "in time" };
                drop(buffer);
                panic!("{} did not print `{text}` {when} ({timeout:?})", self.name);
            }
            let waited = changed.wait_timeout(buffer, remaining);
            buffer = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// The current line count, for [`Self::wait_after`].
    pub fn mark(&self) -> usize {
        self.lock().lines.len()
    }

    /// Whether a line contains `text`.
    pub fn has_printed(&self, text: &str) -> bool {
        self.lock().lines.iter().any(|line| line.text.contains(text))
    }

    /// All lines that contain `text`.
    pub fn lines_with(&self, text: &str) -> Vec<String> {
        let buffer = self.lock();
        let lines = buffer.lines.iter().filter(|line| line.text.contains(text));
        lines.map(|line| line.text.clone()).collect()
    }

    /// The health warnings that the node has printed.
    pub fn problems(&self) -> Vec<String> {
        self.lines_with("problem:")
    }

    /// The number after the first occurrence of `before`. Waits for that line to be complete.
    pub fn number(&self, before: &str) -> Option<f64> {
        let is_incomplete = |it: &mut Buffer| {
            it.is_line_open && it.lines.last().is_some_and(|line| line.text.contains(before))
        };
        drop(self.shared.1.wait_timeout_while(self.lock(), Duration::from_secs(30), is_incomplete));
        let line = self.lines_with(before).into_iter().next()?;
        let (_, rest) = line.split_once(before)?;
        let digits: String =
            rest.trim_start().chars().take_while(|digit| "0123456789.".contains(*digit)).collect();
        digits.parse().ok()
    }

    /// The last lines, for failure messages.
    pub fn tail(&self) -> String {
        let buffer = self.lock();
        let skipped = buffer.lines.len().saturating_sub(TAIL_LINES);
        let lines = buffer.lines.iter().skip(skipped);
        let formatted = lines.map(|line| format!("{:8.3} {}\n", line.at.as_secs_f64(), line.text));
        format!("-- console of {}\n{}", self.name, formatted.collect::<String>())
    }

    fn take(&self, chunk: &[u8]) {
        let at = self.power_on.elapsed();
        let text = String::from_utf8_lossy(chunk);
        let mut buffer = self.lock();
        for part in text.split_inclusive('\n') {
            let printable: String =
                part.chars().filter(|character| !character.is_control()).collect();
            let is_open = buffer.is_line_open;
            match buffer.lines.last_mut().filter(|_| is_open) {
                Some(line) => line.text.push_str(&printable),
                None => buffer.lines.push(Line { at, text: printable }),
            }
            buffer.is_line_open = !part.ends_with('\n');
        }
        drop(buffer);
        self.shared.1.notify_all();
    }

    fn close(&self) {
        let mut buffer = self.lock();
        buffer.is_closed = true;
        buffer.is_line_open = false;
        drop(buffer);
        self.shared.1.notify_all();
    }

    /// Copies the complete lines from index `from`, and returns the total number of complete lines.
    fn copy(&self, copy: &mut File, from: usize) -> usize {
        let buffer = self.lock();
        let complete_lines = buffer.lines.len() - usize::from(buffer.is_line_open);
        for line in buffer.lines.iter().take(complete_lines).skip(from) {
            // The copy is only for debugging.
            let _ = writeln!(copy, "{:8.3} {}", line.at.as_secs_f64(), line.text);
        }
        complete_lines
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tier::board]
    fn partial_lines_are_joined_and_numbers_are_parsed() {
        let directory = tempfile::tempdir().expect("create a directory");
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        let console = Console::read("board", reader, &directory.path().join("console"));
        writer.write_all(b"bramble: PID 1 sta").expect("write the input");
        console.wait_for("PID 1", Duration::from_secs(5));
        writer.write_all(b"rted after 812 ms\r\n$ ").expect("write the input");
        console.wait_for("$", Duration::from_secs(5));
        assert_eq!(console.number("PID 1 started after"), Some(812.0));
        assert_eq!(console.mark(), 2);
        drop(writer);
    }
}
