//! The text of `report.txt`, which owners publish.
//!
//! It is built from the node's redacted diagnostics, and also hides MAC addresses and serial numbers.

use std::{path::Path, sync::Arc};

use bramble_api_types::{
    diagnostics::{HardwareRow, HardwareStatus, NodeReport},
    self_test::{SelfTest, SelfTestResult, SelfTestRow},
};
use bramble_cluster::chain;
use bramble_control::{Control, diagnostics::ReportSources};
use bramble_host::{
    Sources, SystemPaths,
    card_file::{CardFile, section},
};
use tracing::warn;

const FILE: CardFile = CardFile { name: "report.txt", min_bytes: 0, max_bytes: 256 << 10 };
const REDACTED: &str = "[redacted]";
/// The first lines of the kernel's log show the boot, and the last ones the test.
const KERNEL_LINES_AT_START: usize = 900;
const LINES_AT_END: usize = 100;
/// The length of `02:00:00:00:00:01`.
const MAC_LENGTH: usize = 17;
const NOTICE: &str = "\
Passwords, keys, MAC addresses and serial numbers are redacted. The report can name the node, its
applications and IP addresses. Read it before you share it.";

pub(super) async fn compose(control: &Control, test: &SelfTest) -> String {
    let sources = ReportSources {
        cluster: control.cluster.clone(),
        membership: Arc::clone(&control.membership),
        system: Arc::clone(&control.system),
        engine: control.engine.clone(),
    };
    let node = control.node.report(sources).await;
    hide_identifiers(&text(test, &node), bramble_host::serial(&Sources::default()).as_deref())
}

/// Blocks. The dashboard still has a report that the card refuses.
pub(super) fn write(disk: &Path, text: &str) {
    if let Err(error) = FILE.write(&SystemPaths::default(), disk, text) {
        warn!(error = chain(&error), "the self-test's report is not on the card");
    }
}

fn text(test: &SelfTest, node: &NodeReport) -> String {
    let log = |name: &str| {
        let lines = node.logs.get(name).into_iter().flatten();
        Vec::from_iter(lines.map(|line| line.text.as_str()))
    };
    let mut daemon = log("daemon");
    daemon.retain(|line| line.contains("WARN") || line.contains("ERROR"));
    let system = [
        format!("Bramble {} for {}", node.version, node.os.board),
        format!("Linux {} {}", node.kernel, node.architecture),
        format!("slot {}, trial boot method {}", node.os.slot, node.os.backend),
    ];
    let sections = [
        format!("Bramble self-test: {}\n\n{NOTICE}\n\n", summary(test)),
        section("Checks", test.rows.iter().map(SelfTestRow::line)),
        section("System", system),
        section("Hardware", node.hardware.iter().map(hardware_line)),
        section("Problems", node.warnings.iter().map(|warning| &warning.text)),
        section("Warnings of the daemon", shortened(&daemon, 0)),
        section("Last kernel panic", shortened(&log("panic"), 0)),
        section("Kernel log", shortened(&log("kernel"), KERNEL_LINES_AT_START)),
    ];
    sections.concat()
}

fn summary(test: &SelfTest) -> String {
    if let Some(check) = &test.current {
        return format!("not finished; the last check that began is \"{check}\"");
    }
    let count = |result| test.rows.iter().filter(|row| row.result == result).count();
    format!(
        "finished; {} passed, {} failed, {} undecided",
        count(SelfTestResult::Passed),
        count(SelfTestResult::Failed),
        count(SelfTestResult::Undecided)
    )
}

fn hardware_line(HardwareRow { name, status, detail }: &HardwareRow) -> String {
    let mark = if *status == HardwareStatus::Problem { "PROBLEM: " } else { "" };
    format!("{name}: {mark}{detail}")
}

/// The first `kept` lines and the last ones.
fn shortened<'a>(lines: &[&'a str], kept: usize) -> Vec<&'a str> {
    match lines.len().checked_sub(LINES_AT_END).filter(|end| *end > kept) {
        Some(end) => [&lines[..kept], &["[lines left out]"], &lines[end..]].concat(),
        None => lines.to_vec(),
    }
}

fn hide_identifiers(text: &str, serial: Option<&str>) -> String {
    let mut hidden = String::new();
    for line in text.lines() {
        match line.split_once("SerialNumber: ") {
            Some((start, _)) => hidden.extend([start, "SerialNumber: ", REDACTED]),
            None => hidden.push_str(&hide_mac_addresses(line)),
        }
        hidden.push('\n');
    }
    match serial.filter(|serial| serial.len() >= 8) {
        Some(serial) => hidden.replace(serial, REDACTED),
        None => hidden,
    }
}

fn hide_mac_addresses(line: &str) -> String {
    let is_mac = |window: &[u8]| {
        window.iter().enumerate().all(|(index, byte)| match index % 3 {
            2 => *byte == b':',
            _ => byte.is_ascii_hexdigit(),
        })
    };
    let mut hidden = line.to_owned();
    while let Some(start) = hidden.as_bytes().windows(MAC_LENGTH).position(is_mac) {
        hidden.replace_range(start..start + MAC_LENGTH, REDACTED);
    }
    hidden
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mac_addresses_and_serial_numbers_are_hidden() {
        let text = "größe smsc95xx.macaddr=DC:A6:32:01:02:03 at 0000:01:00.0 12:34:56\n\
                    usb 2-1: SerialNumber: 4C53 0001\nboard 10000000abcdef12";
        assert_eq!(
            hide_identifiers(text, Some("10000000abcdef12")),
            "größe smsc95xx.macaddr=[redacted] at 0000:01:00.0 12:34:56\n\
             usb 2-1: SerialNumber: [redacted]\nboard [redacted]\n"
        );
    }

    #[test]
    fn a_long_log_keeps_its_start_and_its_end() {
        let mut lines = vec!["middle"; 500];
        lines[0] = "first";
        lines[499] = "last";
        let kept = shortened(&lines, 1);
        assert_eq!(
            (kept.len(), kept[0], kept[LINES_AT_END + 1]),
            (LINES_AT_END + 2, "first", "last")
        );
        assert_eq!(shortened(&lines, 400), lines);
    }
}
