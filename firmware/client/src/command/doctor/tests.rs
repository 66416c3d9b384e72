use std::{collections::BTreeMap, io::Read, time::Duration};

use bramble_api_types::{
    diagnostics::{
        ClusterSummary, HardwareRow, HardwareStatus, HealthWarning, LogLine, NodeReport,
        NodeSummary, ServiceSummary,
    },
    os::OsFailure,
};

use super::{
    survey::{Failure, SurveyedNode},
    *,
};

/// A cluster of one appliance with nothing wrong.
fn healthy() -> Survey {
    let (id, hostname, version) = ("n1".to_owned(), "pi-1".to_owned(), "1.0.0".to_owned());
    let recorded = NodeSummary {
        id: id.clone(),
        hostname: hostname.clone(),
        version: version.clone(),
        state: "ready".into(),
        availability: "active".into(),
        ..NodeSummary::default()
    };
    let mut report = NodeReport { version, is_appliance: true, ..NodeReport::default() };
    (report.id, report.hostname) = (id.clone(), hostname.clone());
    (report.membership.is_member, report.membership.leader) = (true, Some(id.clone()));
    let node = SurveyedNode { id, hostname, report: Ok(report), clock_offset: Duration::ZERO };
    let cluster = ClusterSummary { nodes: vec![recorded], ..ClusterSummary::default() };
    Survey { nodes: vec![node], cluster: Some(cluster) }
}

fn own(survey: &mut Survey) -> &mut NodeReport {
    survey.nodes[0].report.as_mut().unwrap()
}

fn cluster(survey: &mut Survey) -> &mut ClusterSummary {
    survey.cluster.as_mut().unwrap()
}

fn log(survey: &mut Survey, source: &str, text: &str) {
    let line = LogLine { time: "T".into(), text: text.into() };
    own(survey).logs.insert(source.into(), vec![line]);
}

fn add_failed(survey: &mut Survey, hostname: &str, failure: Failure) {
    let (id, hostname, clock_offset) = ("n2".into(), hostname.into(), Duration::ZERO);
    survey.nodes.push(SurveyedNode { id, hostname, report: Err(failure), clock_offset });
}

fn service(running: usize, update_state: &str) -> ServiceSummary {
    let (name, update_state) = ("web".into(), Some(update_state.into()));
    ServiceSummary { name, running, desired: 2, update_state, ..ServiceSummary::default() }
}

#[test]
fn each_fault_yields_exactly_one_finding() {
    let survey = healthy();
    let expected = "Cluster (1 of 1 nodes reported): ok\npi-1 (n1, leader, Bramble 1.0.0): ok\n";
    assert_eq!(report::summary(&survey, &checks::run(&survey)), expected);

    type Fault = fn(&mut Survey);
    let faults: &[(&str, Fault)] = &[
        ("no leader", |it| own(it).membership.leader = Some("lost".into())),
        ("different versions: 0.9.0, 1.0.0", |it| cluster(it).nodes[0].version = "0.9.0".into()),
        ("node pi-1 is down", |it| cluster(it).nodes[0].state = "down".into()),
        ("availability is drain", |it| cluster(it).nodes[0].availability = "drain".into()),
        ("web runs 1 of 2", |it| cluster(it).services.push(service(1, "completed"))),
        ("web is paused", |it| cluster(it).services.push(service(2, "rollback_paused"))),
        ("timed out", |it| add_failed(it, "pi-2", Failure::Unreachable("timed out".into()))),
        ("older release", |it| {
            own(it).membership.leader = Some("n2".into());
            add_failed(it, "pi-2", Failure::Outdated);
        }),
        ("by 3 hours", |it| it.nodes[0].clock_offset = Duration::from_secs(3 * 3_600)),
        ("is locked", |it| own(it).membership.is_locked = true),
        ("not joined", |it| own(it).membership.is_discovering = true),
        ("crashed once", |it| log(it, "daemon", "WARN the daemon exited; restarting it code=134")),
        ("disk errors", |it| log(it, "kernel", "I/O error, dev mmcblk0, sector 8")),
        ("out of memory", |it| log(it, "kernel", "Out of memory: Killed process 7")),
        ("update to 2.0.0 failed", |it| {
            own(it).os.failure = Some(OsFailure { version: "2.0.0".into(), ..Default::default() });
        }),
        ("Fan: stalled", |it| own(it).hardware.push(fault("stalled"))),
        ("power supply", |it| {
            own(it).warnings.push(HealthWarning { kind: "power".into(), text: "too hot".into() });
            own(it).hardware.push(fault("too hot"));
        }),
    ];
    for (expected, fault) in faults {
        let mut survey = healthy();
        fault(&mut survey);
        let summary = report::summary(&survey, &checks::run(&survey));
        assert!(summary.contains(expected), "{expected}: {summary}");
        assert_eq!(summary.matches("    Next: ").count(), 1, "{summary}");
    }
}

fn fault(detail: &str) -> HardwareRow {
    HardwareRow { name: "Fan".into(), status: HardwareStatus::Problem, detail: detail.into() }
}

#[test]
fn the_table_has_every_row_of_the_hardware_guide() {
    let guide = concat!(env!("CARGO_MANIFEST_DIR"), "/../../hardware/README.md");
    let guide = std::fs::read_to_string(guide).unwrap();
    let table = guide.lines().skip_while(|line| !line.starts_with("| Behaviour")).skip(2);
    let behaviours: Vec<_> = table.map_while(|line| line.split('|').nth(1)).collect();
    assert!(!behaviours.is_empty());
    let mut survey = healthy();
    own(&mut survey).os.counter = 7;
    let markdown = report::markdown(&survey, &checks::run(&survey));
    for behaviour in behaviours {
        assert!(markdown.contains(&format!("\n|{behaviour}|")), "add to MANUAL_ROWS:{behaviour}");
    }
    for row in ["single-node cluster | pass |", "an update | pass |", "hung | needs a person |"] {
        assert!(markdown.contains(row), "{row}: {markdown}");
    }
}

#[test]
fn text_from_a_node_cannot_escape_its_line_cell_or_directory() {
    let mut survey = healthy();
    add_failed(&mut survey, "../../x\x1b", Failure::Unreachable("\x1b[2J".into()));
    own(&mut survey).hardware.push(fault("a|b\n<img>"));
    log(&mut survey, "daemon", "\x1b[2J");
    let findings = checks::run(&survey);
    let markdown = report::markdown(&survey, &findings);
    assert!(markdown.contains(r"| Fan | PROBLEM | a\|b\x0a&lt;img> |"), "{markdown}");
    assert!(!report::summary(&survey, &findings).contains('\x1b'));

    let archive = bundle::pack("b", jiff::Timestamp::UNIX_EPOCH, &survey, &markdown).unwrap();
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(&*archive)).entries().unwrap() {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        assert!(!text.contains('\x1b'), "{text}");
        files.insert(entry.path().unwrap().display().to_string(), text);
    }
    let expected = [
        "b/cluster.json",
        "b/nodes/------x--n2/error.txt",
        "b/nodes/pi-1-n1/daemon.log",
        "b/nodes/pi-1-n1/metrics.txt",
        "b/nodes/pi-1-n1/node.json",
        "b/report.md",
    ];
    assert_eq!(Vec::from_iter(files.keys()), expected);
    assert_eq!(files["b/nodes/pi-1-n1/daemon.log"], "T \\x1b[2J\n");
}

#[test]
fn a_file_that_appears_during_collection_is_not_overwritten() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error = bundle::save(file.path(), b"bundle").unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::AlreadyExists);
    assert_eq!(std::fs::read(file.path()).unwrap(), b"");
}
