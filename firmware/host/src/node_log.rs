//! Reads a node's own logs: the daemon's, the kernel's and the last kernel panic.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_durable::if_exists;

use crate::{SystemPaths, daemon_log, kernel_log, panics};

/// One line of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// When it was written, since the Unix epoch.
    pub time: Duration,
    /// The text as it was logged, which may contain control characters.
    pub text: String,
}

/// An open log.
#[derive(Debug)]
pub struct NodeLog(Source);

#[derive(Debug)]
enum Source {
    Daemon(daemon_log::Reader),
    Kernel(kernel_log::Reader),
    /// The directory of saved panics, until it has been read.
    Panic(Option<PathBuf>),
}

/// The kernel's log cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("the kernel log is unavailable: {}", reason(source))]
pub struct KernelLogError {
    source: io::Error,
}

impl NodeLog {
    /// The log of the daemon and its supervisor since boot.
    pub fn daemon(run_dir: &Path) -> Self {
        Self(Source::Daemon(daemon_log::Reader::new(run_dir)))
    }

    /// The kernel's ring buffer.
    ///
    /// # Errors
    /// If the daemon runs in a sandbox that hides it.
    pub fn kernel(paths: &SystemPaths) -> Result<Self, KernelLogError> {
        let reader = kernel_log::Reader::open(paths).map_err(|source| KernelLogError { source })?;
        Ok(Self(Source::Kernel(reader)))
    }

    /// The newest kernel panic saved in `data_dir`. Its lines carry the time at which it was saved.
    pub fn last_panic(data_dir: &Path) -> Self {
        Self(Source::Panic(Some(data_dir.join(panics::DIRECTORY))))
    }

    /// The lines added since the last call; all lines on the first. Does not wait for more.
    ///
    /// # Errors
    /// If the log's files cannot be read.
    pub fn read(&mut self) -> io::Result<Vec<Line>> {
        let lines = match &mut self.0 {
            Source::Daemon(reader) => reader.read()?,
            Source::Kernel(reader) => reader.read()?,
            Source::Panic(directory) => match directory.take() {
                Some(directory) => newest_panic(&directory)?,
                None => Vec::new(),
            },
        };
        Ok(lines.into_iter().map(|(time, text)| Line { time, text }).collect())
    }
}

fn reason(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => "/dev/kmsg does not exist; pass it to the daemon's container",
        io::ErrorKind::PermissionDenied => "the daemon needs CAP_SYSLOG and access to /dev/kmsg",
        _ => "failed to open /dev/kmsg",
    }
}

/// The records of one panic are named `SECONDS-dmesg-BACKEND-ID`, with the same seconds.
fn newest_panic(directory: &Path) -> io::Result<Vec<(Duration, String)>> {
    let Some(entries) = if_exists(fs::read_dir(directory))? else { return Ok(Vec::new()) };
    let saved_at = |path: PathBuf| {
        let seconds = path.file_name()?.to_str()?.split_once("-dmesg-")?.0.parse().ok()?;
        Some((Duration::from_secs(seconds), path))
    };
    let mut records: Vec<_> = entries.filter_map(|entry| saved_at(entry.ok()?.path())).collect();
    records.sort();
    let newest = records.last().map(|(time, _)| *time);
    let mut lines = Vec::new();
    for (time, path) in records.into_iter().filter(|(time, _)| Some(*time) == newest) {
        let text = fs::read(path)?;
        lines.extend(String::from_utf8_lossy(&text).lines().map(|line| (time, line.to_owned())));
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_panic_is_read() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(NodeLog::last_panic(data.path()).read().unwrap(), []);
        let saved = data.path().join(panics::DIRECTORY);
        fs::create_dir(&saved).unwrap();
        for (name, text) in [
            ("0000000005-dmesg-ramoops-0", "old\n"),
            ("0000000009-dmesg-ramoops-0", "Oops#1 Part1\n"),
            ("0000000009-dmesg-ramoops-1", "Panic#2 Part1\nKernel panic\n"),
        ] {
            fs::write(saved.join(name), text).unwrap();
        }
        let mut log = NodeLog::last_panic(data.path());
        let lines = log.read().unwrap();
        let texts: Vec<_> = lines.iter().map(|line| line.text.as_str()).collect();
        assert_eq!(texts, ["Oops#1 Part1", "Panic#2 Part1", "Kernel panic"]);
        assert_eq!(lines[0].time, Duration::from_secs(9));
        assert_eq!(log.read().unwrap(), []);
    }

    #[test]
    fn a_missing_kernel_log_is_explained() {
        let dev = tempfile::tempdir().unwrap();
        let error =
            NodeLog::kernel(&SystemPaths { dev: dev.path().into(), ..SystemPaths::default() });
        assert!(error.unwrap_err().to_string().contains("/dev/kmsg does not exist"));
    }
}
