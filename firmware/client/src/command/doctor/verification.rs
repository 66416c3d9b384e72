//! The hardware verification table of `hardware/README.md`, filled in for one node.

use bramble_api_types::{
    diagnostics::{HardwareStatus, NodeReport},
    enum_names::NodeState,
};

use super::survey::Survey;

/// The result of a row that the node cannot observe.
const MANUAL: &str = "needs a person";

/// The behaviours that only a person can verify, and how.
const MANUAL_ROWS: &[(&str, &str)] = &[
    (
        "Confines containers: memory, processes, devices, system calls",
        "Exceed `docker run --memory 32m` and `--pids-limit 10`; both limits hold",
    ),
    (
        "A container opens a tun device and installs `REJECT` and `CONNMARK` rules",
        "Run a VPN container with `--device /dev/net/tun --cap-add NET_ADMIN`",
    ),
    ("Writes nothing when idle", "`node_disk_written_bytes_total` stays constant for ten minutes"),
    ("Three nodes form a cluster and fail over", "Unplug the leader; another node takes over"),
    ("Handles a cable pulled or connected late", "Connect the cable after boot; the node joins"),
    ("Survives power cuts under write load", "Cut the power during an image pull; the node boots"),
    (
        "Boots with bad data, clock, network or settings, or a read-only card, and reports it",
        "Put a typo in bramble.toml; `bramble hardware` names it",
    ),
    (
        "Reports a cloned card and a duplicate host name",
        "Give two nodes the same hostname; `bramble hardware` warns",
    ),
    (
        "Shuts down cleanly and reboots after a kernel panic",
        "Run `bramble node reboot` and `bramble node power-off`",
    ),
    ("Is reset by the watchdog when hung", "If the node ever hangs, it reboots unattended"),
    (
        "Writes `status.txt` when something is wrong",
        "Boot without a network for two minutes, then read the card",
    ),
    (
        "Logs to the serial port while the screen is the default console",
        "Attach a screen, and a serial adapter at 115,200 baud",
    ),
    ("Discovers peers only on its VLAN", "Set `[network] vlan` on one node; it finds no peers"),
    ("The LED shows the node's state", "Compare it with hardware/leds.md"),
    ("The fan or PoE HAT fan spins under load", "Load all CPUs for five minutes"),
];

#[derive(Debug)]
pub(super) struct Row {
    pub(super) check: String,
    pub(super) result: &'static str,
    pub(super) details: String,
}

pub(super) fn rows(survey: &Survey, report: &NodeReport) -> Vec<Row> {
    let NodeReport { version, kernel, architecture, .. } = report;
    let kind = if report.is_appliance { "appliance" } else { "Linux host" };
    let software = format!("Bramble {version} ({kind}), Linux {kernel} {architecture}");
    let mut rows = vec![row("Software", "detected", software)];
    for component in &report.hardware {
        let result = match component.status {
            HardwareStatus::Detected => "detected",
            HardwareStatus::Absent => "absent",
            HardwareStatus::Problem => "PROBLEM",
            HardwareStatus::Unknown => "unknown",
        };
        rows.push(row(&component.name, result, &component.detail));
    }
    // The remaining rows verify the image, which a Linux host does not run.
    if report.is_appliance {
        rows.extend([boots(survey, report), grows(report), updates(report)]);
        rows.extend(MANUAL_ROWS.iter().map(|(check, steps)| row(check, MANUAL, *steps)));
    }
    rows
}

fn row(check: &str, result: &'static str, details: impl Into<String>) -> Row {
    Row { check: check.to_owned(), result, details: details.into() }
}

fn boots(survey: &Survey, report: &NodeReport) -> Row {
    let check = "Boots to a Ready single-node cluster";
    let nodes = survey.cluster.as_ref().map_or(&[][..], |cluster| &cluster.nodes);
    match nodes.iter().find(|node| node.id == report.id) {
        Some(node) if node.state == NodeState::Ready => {
            row(check, "pass", format!("Ready in a cluster of {}", nodes.len()))
        }
        Some(node) => row(check, "fail", format!("The node is {}", node.state)),
        None => row(check, MANUAL, "Create or join a cluster, then run `bramble node ls`"),
    }
}

fn grows(report: &NodeReport) -> Row {
    let check = "Grows the data partition";
    match report.hardware.iter().find(|row| row.name == "Data partition") {
        Some(data) if data.status == HardwareStatus::Problem => row(check, "fail", &data.detail),
        _ => row(check, MANUAL, "The data partition above takes nearly the whole disk"),
    }
}

fn updates(report: &NodeReport) -> Row {
    let (check, os) = ("Commits or rolls back an update", &report.os);
    let slot = format!("slot {}, trial boot method `{}`", os.slot, os.backend);
    if let Some(problem) = &os.problem {
        row(check, "fail", problem)
    } else if os.is_trial {
        row(check, "in progress", format!("{} is in a trial boot; {slot}", os.version))
    } else if let Some(failure) = &os.failure {
        let details =
            format!("The update to {} failed: {}; {slot}", failure.version, failure.reason);
        row(check, "rolled back", details)
    } else if os.counter > 0 {
        row(check, "pass", format!("Update {} is committed; {slot}", os.counter))
    } else {
        row(check, MANUAL, format!("Run `bramble os update`; {slot}"))
    }
}
