//! Formats findings: a summary for the terminal, and Markdown for an issue.

use super::{
    checks::{Finding, Findings},
    survey::{Failure, Survey, SurveyedNode},
    verification,
};
use crate::command::{human::short_id, printable::printable};

pub(super) fn summary(survey: &Survey, findings: &Findings) -> String {
    let mut lines = Vec::new();
    for (heading, findings) in sections(survey, findings) {
        lines.push(if findings.is_empty() { format!("{heading}: ok") } else { heading });
        for Finding { problem, next_step } in findings {
            lines.extend([format!("  ! {problem}"), format!("    Next: {next_step}")]);
        }
    }
    join(&lines)
}

pub(super) fn markdown(survey: &Survey, findings: &Findings) -> String {
    let client = [env!("CARGO_PKG_VERSION"), std::env::consts::OS, std::env::consts::ARCH];
    let mut lines =
        vec!["# Bramble report\n".to_owned(), format!("Client: {}\n", client.join(" "))];
    lines.push("## Findings\n".to_owned());
    for (heading, findings) in sections(survey, findings) {
        lines.push(format!(
            "- {}{}",
            escape(&heading),
            if findings.is_empty() { ": ok" } else { "" }
        ));
        for Finding { problem, next_step } in findings {
            lines.push(format!("  - {}. Next: {}", escape(problem), escape(next_step)));
        }
    }
    lines.push("\n## Hardware verification\n".to_owned());
    lines.push(
        "`detected` means that the kernel shows the device. In the rows marked `needs a person`, \
         write `pass` or `fail` for those that you try."
            .to_owned(),
    );
    for report in survey.reports() {
        lines.push(format!("\n### {}\n", escape(&report.hostname)));
        lines.push("| Check | Result | Details |\n| --- | --- | --- |".to_owned());
        for row in verification::rows(survey, report) {
            let cells = [&row.check, row.result, &row.details].map(escape);
            lines.push(format!("| {} |", cells.join(" | ")));
        }
    }
    lines.join("\n") + "\n"
}

/// The cluster and each node, with their findings.
fn sections<'a>(survey: &Survey, findings: &'a Findings) -> Vec<(String, &'a [Finding])> {
    let (responded, total) = (survey.reports().count(), survey.nodes.len());
    let cluster = format!("Cluster ({responded} of {total} nodes reported)");
    let is_standalone = survey.reports().all(|report| !report.membership.is_member);
    let cluster = (!is_standalone).then_some((cluster, findings.cluster.as_slice()));
    let nodes = survey.nodes.iter().map(heading).zip(findings.nodes.iter().map(Vec::as_slice));
    cluster.into_iter().chain(nodes).collect()
}

fn heading(node: &SurveyedNode) -> String {
    let state = match &node.report {
        Err(Failure::Outdated) => "older release".to_owned(),
        Err(Failure::Unreachable(_)) => "unreachable".to_owned(),
        Ok(report) => {
            let role = match &report.membership {
                it if !it.is_member => "not in a cluster",
                it if it.leader.as_ref() == Some(&report.id) => "leader",
                it if it.is_locked || it.voters.contains(&report.id) => "manager",
                _ => "worker",
            };
            format!("{role}, Bramble {}", report.version)
        }
    };
    format!("{} ({}, {state})", node.hostname, short_id(&node.id))
}

fn join(lines: &[String]) -> String {
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// Keeps a node's text from ending a table cell or becoming HTML or a link.
fn escape(text: &str) -> String {
    printable(text).replace('|', "\\|").replace('<', "&lt;").replace("](", "]\\(")
}
