//! `bramble problems`

use std::time::Duration;

use anyhow::{Result, bail};
use bramble_api_types::problem::{Problem, ProblemList, Remedy, RemedyAction};
use jiff::Timestamp;

use super::{
    human::duration,
    output::{InspectFormat, print},
};
use crate::api::{Client, Query, is_not_found};

pub(super) async fn show(client: &Client, format: &InspectFormat) -> Result<()> {
    let Some(list) = fetch(client).await? else {
        bail!("the cluster runs an earlier release: use `bramble why`, or update all nodes");
    };
    format.print(&list, || match list.problems.is_empty() {
        true => print("No problems.\n"),
        false => print(describe(&list.problems, Timestamp::now()).trim_start()),
    })
}

/// `None` if the cluster runs an earlier release.
pub(super) async fn fetch(client: &Client) -> Result<Option<ProblemList>> {
    match client.get("/bramble/problems", &Query::new()).await {
        Err(error) if is_not_found(&error) => Ok(None),
        list => list.map(Some),
    }
}

/// The next step for a remedy whose command only shows the settings to edit.
fn next_step(remedy: &Remedy) -> Option<&'static str> {
    match remedy.action {
        RemedyAction::EditFiles => {
            Some("Then run `bramble volume files edit VOLUME:PATH`, and restart the service.")
        }
        RemedyAction::EditStack => {
            Some("Add `-o DIRECTORY`, edit the file there, and run its bramble-deploy.sh.")
        }
        _ => None,
    }
}

/// One paragraph for each problem, each after an empty line.
pub(super) fn describe(problems: &[Problem], now: Timestamp) -> String {
    let (now, mut lines) = (now.as_millisecond().unsigned_abs(), Vec::new());
    for problem in problems {
        let age = duration(Duration::from_millis(now.saturating_sub(problem.since))).to_lowercase();
        lines.extend([
            String::new(),
            format!("{} ({}, for {age})", problem.title, problem.severity),
        ]);
        let texts = [&problem.cause, &problem.detail].into_iter().filter(|it| !it.is_empty());
        lines.extend(texts.map(|text| format!("  {text}")));
        lines.extend(problem.consequence_texts().into_iter().map(|text| format!("  - {text}")));
        for remedy in &problem.remedies {
            lines.push(format!("  {}: {}", remedy.label, remedy.command));
            lines.extend(next_step(remedy).map(|step| format!("    {step}")));
        }
    }
    lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}
