//! The boot report: phases, timings and health warnings.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use bramble_durable::if_exists;
use serde::{Deserialize, Serialize};

use crate::slot::Slot;

/// The report's file in the run directory.
const NAME: &str = "boot.json";
/// The size limit. A real report has a few kilobytes.
const BYTES_MAX: u64 = 1 << 20;

/// One named part of booting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phase {
    /// Its name, as on the console.
    pub name: String,
    /// The start time, relative to the start of PID 1.
    pub started_ms: u64,
    /// How long it took.
    pub took_ms: u64,
    /// An optional summary of its work.
    pub note: Option<String>,
}

/// PID 1's record of the boot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The phases in the order they ran in.
    pub phases: Vec<Phase>,
    /// The kernel's boot time before PID 1 started.
    pub kernel_ms: u64,
    /// Health warnings for the administrator.
    pub problems: Vec<String>,
    /// The A/B slot that booted, if known.
    pub slot: Option<Slot>,
    /// The card's device.
    pub disk: Option<PathBuf>,
    /// The name of the board's profile.
    pub board: Option<String>,
    /// Whether this is a trial boot: the running slot is not the default.
    #[serde(default)]
    pub is_trial: bool,
    /// Whether `/data` is a tmpfs, whose content is lost at power-off.
    pub data_is_temporary: bool,
}

/// A report could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// The file could not be used.
    #[error("cannot use the boot report {}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is not a boot report.
    #[error("{} is not a boot report", path.display())]
    Content {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
}

impl Report {
    /// Writes the report to the run directory atomically.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, run_dir: &Path) -> Result<(), ReportError> {
        let path = run_dir.join(NAME);
        let file = |source| ReportError::File { path: path.clone(), source };
        let content = |source| ReportError::Content { path: path.clone(), source };
        fs::create_dir_all(run_dir).map_err(file)?;
        let text = serde_json::to_vec_pretty(self).map_err(content)?;
        bramble_durable::write_unsynced(&path, &text).map_err(file)
    }

    /// Reads the report from the run directory; `None` if Bramble is not PID 1.
    ///
    /// # Errors
    /// If the file is unreadable or invalid.
    pub fn load(run_dir: &Path) -> Result<Option<Self>, ReportError> {
        let path = run_dir.join(NAME);
        let file = |source| ReportError::File { path: path.clone(), source };
        let mut text = Vec::new();
        let Some(opened) = if_exists(File::open(&path)).map_err(file)? else { return Ok(None) };
        opened.take(BYTES_MAX + 1).read_to_end(&mut text).map_err(file)?;
        if text.len() as u64 > BYTES_MAX {
            return Err(file(io::ErrorKind::FileTooLarge.into()));
        }
        let report = serde_json::from_slice(&text);
        report.map(Some).map_err(|source| ReportError::Content { path, source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_report_is_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let run_dir = directory.path().join("bramble");
        assert_eq!(Report::load(&run_dir).unwrap(), None, "a Linux host has no report");
        let phase = Phase {
            name: "data".to_owned(),
            started_ms: 120,
            took_ms: 45,
            note: Some("grown".to_owned()),
        };
        let report = Report {
            phases: vec![phase],
            kernel_ms: 2900,
            problems: vec!["no card".to_owned()],
            slot: Some(Slot::B),
            disk: Some("/dev/mmcblk0".into()),
            board: None,
            is_trial: true,
            data_is_temporary: true,
        };
        report.save(&run_dir).unwrap();
        assert_eq!(Report::load(&run_dir).unwrap(), Some(report));
    }

    #[test]
    fn an_invalid_report_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let load = |content: &[u8]| {
            fs::write(directory.path().join(NAME), content).unwrap();
            Report::load(directory.path())
        };
        for content in [&b""[..], b"{", b"null", b"[]", b"\xff", b"{\"kernel_ms\": -1}"] {
            assert!(matches!(load(content), Err(ReportError::Content { .. })), "{content:?}");
        }
        let endless = vec![b' '; 2 << 20];
        assert!(matches!(load(&endless), Err(ReportError::File { .. })));
        fs::remove_file(directory.path().join(NAME)).unwrap();
        fs::create_dir(directory.path().join(NAME)).unwrap();
        assert!(matches!(Report::load(directory.path()), Err(ReportError::File { .. })));
    }
}
