//! The texts of notifications. The caller sets their IDs and times.

use bramble_cluster::{
    ClusterState, OsRollout, OsRolloutState, counted,
    notifications::{Message, MessageEvent},
    operation::{Operation, Phase, Work},
};

use crate::{
    operation::update::rollback_report,
    problems::{Problem, ProblemKind, Severity},
};

const TITLE_BYTES: usize = 200;
/// With a title and a link, this fits Discord's 2,000 characters and ntfy's 4,096 bytes.
const BODY_BYTES: usize = 1_400;
/// More messages of one round are sent as a summary.
const SEPARATE_MAX: usize = 3;
const LISTED_MAX: usize = 10;

/// The message about a new problem and its consequences.
pub fn announcement(problem: &Problem) -> Message {
    let is_critical = problem.severity == Severity::Critical;
    let event = if is_critical { MessageEvent::Critical } else { MessageEvent::Warning };
    let mut texts = Vec::from_iter(problem.consequences.iter().map(|effect| effect.text.as_str()));
    // Several nodes can report the same consequence.
    texts.dedup();
    let consequences = list(texts.into_iter());
    let cause = match problem.kind {
        ProblemKind::Operations | ProblemKind::StackUpdates => without_details(&problem.cause),
        _ => problem.cause.clone(),
    };
    let body = format!("{cause}\n\n{consequences}");
    message(event, &problem.key, &problem.title, &body, &["problems", &problem.key])
}

/// The message about the end of a problem.
pub fn recovery(key: &str, title: &str) -> Message {
    let title = format!("Resolved: {title}");
    message(MessageEvent::Resolved, key, &title, "This problem has ended.", &["problems", key])
}

/// Replaces many announcements, or many recoveries, with one message that links to the overview.
pub(super) fn summarize(messages: Vec<Message>) -> Vec<Message> {
    if messages.len() <= SEPARATE_MAX {
        return messages;
    }
    let (event, count) = (messages[0].event, messages.len());
    let title = match event {
        MessageEvent::Resolved => format!("Resolved: {count} problems"),
        _ => format!("{count} new problems"),
    };
    vec![message(event, "", &title, &list(messages.iter().map(|it| it.title.as_str())), &[])]
}

/// The results of the finished updates that the state holds.
pub(super) fn results(state: &ClusterState) -> Vec<Message> {
    let finished = state.operations().filter(|operation| operation.phase == Phase::Finished);
    let os = state.os_rollout().into_iter().filter_map(os_result);
    finished.filter_map(stack_result).chain(os).collect()
}

fn stack_result(operation: &Operation) -> Option<Message> {
    let (stack, tab) = match &operation.work {
        Work::Update(update) if update.checkpoint == operation.id => {
            (&update.change.stack, "updates")
        }
        Work::Rollback(rollback) if operation.error.is_some() => (&rollback.stack, "history"),
        _ => return None,
    };
    let (event, title) = match operation.error {
        Some(_) => (MessageEvent::UpdateFailed, format!("The update of {stack} failed")),
        None => (MessageEvent::Updated, format!("Stack {stack} was updated")),
    };
    let error = operation.error.as_deref().map(without_details);
    let outcome = error.as_deref().unwrap_or("The new version is running.");
    let body = format!("{outcome}\n\n{}", list(rollback_report(operation)));
    let key = format!("stack_update/{}", operation.id);
    Some(message(event, &key, &title, &body, &["stacks", stack, tab]))
}

fn os_result(rollout: &OsRollout) -> Option<Message> {
    let target = &rollout.target;
    let (event, title, body) = match rollout.state {
        OsRolloutState::Finished => (
            MessageEvent::Updated,
            format!("Bramble was updated to {target}"),
            format!("The new version is running on {}.", counted(rollout.nodes.len(), "node")),
        ),
        OsRolloutState::Stopped => (
            MessageEvent::UpdateFailed,
            format!("The update to Bramble {target} failed"),
            rollout.message().to_owned(),
        ),
        _ => return None,
    };
    Some(message(event, &format!("os_rollout/{}", rollout.started), &title, &body, &["nodes"]))
}

fn message(event: MessageEvent, key: &str, title: &str, body: &str, page: &[&str]) -> Message {
    Message {
        event,
        key: key.to_owned(),
        title: truncate(&title.replace(char::is_control, " "), TITLE_BYTES),
        body: truncate(body.trim(), BODY_BYTES),
        page: page.iter().map(|segment| (*segment).to_owned()).collect(),
        ..Message::default()
    }
}

/// The first clause of an operation's error. The rest can quote the output of a health check.
fn without_details(error: &str) -> String {
    let clause = error.split(": ").next().unwrap_or_default().trim_end_matches('.');
    format!("{clause}. The dashboard has the details.")
}

fn list<'a>(mut lines: impl Iterator<Item = &'a str>) -> String {
    let listed: String = lines.by_ref().take(LISTED_MAX).flat_map(|it| ["- ", it, "\n"]).collect();
    match lines.count() {
        0 => listed,
        more => format!("{listed}- and {more} more"),
    }
}

fn truncate(text: &str, bytes: usize) -> String {
    let ellipsis = if text.len() > bytes { "…" } else { "" };
    format!("{}{ellipsis}", &text[..text.floor_char_boundary(bytes)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_update_reports_its_rollback_without_the_applications_output() {
        let displaced = "db is in the trash, with 2 files; run `bramble trash restore 0123`";
        let restored = "the rollback restored db, and no other data";
        let operation = Operation {
            work: Work::Update(Default::default()),
            error: Some("app is unhealthy: password".to_owned()),
            progress: ["warning: password", displaced, restored].map(str::to_owned).into(),
            ..Operation::default()
        };
        assert_eq!(
            stack_result(&operation).unwrap().body,
            format!(
                "app is unhealthy. The dashboard has the details.\n\n- {restored}\n- {displaced}"
            )
        );
    }
}
