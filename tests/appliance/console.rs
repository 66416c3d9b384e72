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
    shared: Arc<(Mutex<Printed>, Condvar)>,
}

/// A line and its start time, relative to power-on.
#[derive(Debug, Clone)]
pub struct Line {
    pub at: Duration,
    pub text: String,
}

#[derive(Default)]
struct Printed {
    lines: Vec<Line>,
    is_line_open: bool,
    is_over: bool,
}

impl Console {
    /// Reads `output` and appends timestamped lines to the file at `copy`.
    pub fn read(name: &str, output: impl Read + Send + 'static, copy: &Path) -> Self {
        let console =
            Self { name: name.to_owned(), power_on: Instant::now(), shared: Arc::default() };
        let mut copy = File::options().create(true).append(true).open(copy).expect("a file");
        let reader = console.clone();
        thread::spawn(move || {
            let mut output = output;
            let mut piece = [0; 4096];
            let mut seen = 0;
            while let Ok(length @ 1..) = output.read(&mut piece) {
                reader.take(piece.get(..length).unwrap_or_default());
                seen = reader.copy(&mut copy, seen);
            }
            reader.end();
            reader.copy(&mut copy, seen);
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
        let mut printed = self.printed();
        loop {
            let new = printed.lines.iter().skip(mark);
            if let Some(line) = new.into_iter().find(|line| line.text.contains(text)) {
                return line.clone();
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if printed.is_over || left.is_zero() {
                let why = if printed.is_over { "before it ended" } else { "in time" };
                drop(printed);
                panic!("{} did not print `{text}` {why} ({timeout:?})", self.name);
            }
            let waited = changed.wait_timeout(printed, left);
            printed = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// The current line count, for [`Self::wait_after`].
    pub fn mark(&self) -> usize {
        self.printed().lines.len()
    }

    /// Whether a line contains `text`.
    pub fn has_printed(&self, text: &str) -> bool {
        self.printed().lines.iter().any(|line| line.text.contains(text))
    }

    /// All lines that contain `text`.
    pub fn lines_with(&self, text: &str) -> Vec<String> {
        let printed = self.printed();
        let lines = printed.lines.iter().filter(|line| line.text.contains(text));
        lines.map(|line| line.text.clone()).collect()
    }

    /// The health warnings that the node has printed.
    pub fn problems(&self) -> Vec<String> {
        self.lines_with("problem:")
    }

    /// The number after the first occurrence of `before`. Waits for that line to be complete.
    pub fn number(&self, before: &str) -> Option<f64> {
        let is_coming = |it: &mut Printed| {
            it.is_line_open && it.lines.last().is_some_and(|line| line.text.contains(before))
        };
        drop(self.shared.1.wait_timeout_while(self.printed(), Duration::from_secs(30), is_coming));
        let line = self.lines_with(before).into_iter().next()?;
        let (_, rest) = line.split_once(before)?;
        let digits: String =
            rest.trim_start().chars().take_while(|digit| "0123456789.".contains(*digit)).collect();
        digits.parse().ok()
    }

    /// The last lines, for failure messages.
    pub fn tail(&self) -> String {
        let printed = self.printed();
        let skipped = printed.lines.len().saturating_sub(TAIL_LINES);
        let lines = printed.lines.iter().skip(skipped);
        let shown = lines.map(|line| format!("{:8.3} {}\n", line.at.as_secs_f64(), line.text));
        format!("-- console of {}\n{}", self.name, shown.collect::<String>())
    }

    fn take(&self, piece: &[u8]) {
        let at = self.power_on.elapsed();
        let text = String::from_utf8_lossy(piece);
        let mut printed = self.printed();
        for part in text.split_inclusive('\n') {
            let words: String = part.chars().filter(|letter| !letter.is_control()).collect();
            let is_open = printed.is_line_open;
            match printed.lines.last_mut().filter(|_| is_open) {
                Some(line) => line.text.push_str(&words),
                None => printed.lines.push(Line { at, text: words }),
            }
            printed.is_line_open = !part.ends_with('\n');
        }
        drop(printed);
        self.shared.1.notify_all();
    }

    fn end(&self) {
        let mut printed = self.printed();
        printed.is_over = true;
        printed.is_line_open = false;
        drop(printed);
        self.shared.1.notify_all();
    }

    /// Copies the complete lines from index `from`, and returns the total number of complete lines.
    fn copy(&self, copy: &mut File, from: usize) -> usize {
        let printed = self.printed();
        let whole = printed.lines.len() - usize::from(printed.is_line_open);
        for line in printed.lines.iter().take(whole).skip(from) {
            // The copy is only for debugging.
            let _ = writeln!(copy, "{:8.3} {}", line.at.as_secs_f64(), line.text);
        }
        whole
    }

    fn printed(&self) -> MutexGuard<'_, Printed> {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_lines_are_joined_and_numbers_are_parsed() {
        let directory = tempfile::tempdir().expect("a directory");
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        let console = Console::read("board", reader, &directory.path().join("console"));
        writer.write_all(b"bramble: PID 1 sta").expect("it is read");
        console.wait_for("PID 1", Duration::from_secs(5));
        writer.write_all(b"rted after 812 ms\r\n$ ").expect("it is read");
        console.wait_for("$", Duration::from_secs(5));
        assert_eq!(console.number("PID 1 started after"), Some(812.0));
        assert_eq!(console.mark(), 2);
        drop(writer);
    }
}
