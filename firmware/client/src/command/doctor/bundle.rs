//! The support bundle: one gzip-compressed tar archive.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

use anyhow::Result;
use bramble_api_types::diagnostics::LogLine;
use flate2::{Compression, write::GzEncoder};
use jiff::Timestamp;

use super::survey::Survey;
use crate::command::printable::printable;

/// The mode of the archive and of the files in it.
const MODE: u32 = 0o600;

/// Returns an archive whose files are in the directory `root`.
pub(super) fn pack(root: &str, now: Timestamp, survey: &Survey, report: &str) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    let mut add = |path: &str, content: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(MODE);
        header.set_mtime(now.as_second().unsigned_abs());
        archive.append_data(&mut header, format!("{root}/{path}"), content.as_bytes())
    };
    add("report.md", report)?;
    if let Some(cluster) = &survey.cluster {
        add("cluster.json", &(serde_json::to_string_pretty(cluster)? + "\n"))?;
    }
    for node in &survey.nodes {
        let directory = format!("nodes/{}-{}", file_name(&node.hostname), file_name(&node.id));
        let mut report = match &node.report {
            Ok(report) => report.clone(),
            Err(failure) => {
                add(&format!("{directory}/error.txt"), &(printable(&failure.to_string()) + "\n"))?;
                continue;
            }
        };
        add(&format!("{directory}/metrics.txt"), &std::mem::take(&mut report.metrics))?;
        for (source, lines) in std::mem::take(&mut report.logs) {
            let format = |LogLine { time, text }| printable(&format!("{time} {text}")) + "\n";
            if !lines.is_empty() {
                let text: String = lines.into_iter().map(format).collect();
                add(&format!("{directory}/{}.log", file_name(&source)), &text)?;
            }
        }
        add(&format!("{directory}/node.json"), &(serde_json::to_string_pretty(&report)? + "\n"))?;
    }
    Ok(archive.into_inner()?.finish()?)
}

/// Writes a new file that only its owner can read. Leaves no partial file behind.
pub(super) fn save(path: &Path, archive: &[u8]) -> io::Result<()> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, MODE);
    let written = options.write(true).create_new(true).open(path)?.write_all(archive);
    written.inspect_err(|_| drop(fs::remove_file(path)))
}

/// A node's text as one path component that is valid on every platform.
fn file_name(text: &str) -> String {
    text.chars().take(64).map(|it| if it.is_ascii_alphanumeric() { it } else { '-' }).collect()
}
