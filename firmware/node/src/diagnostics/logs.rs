//! Selects lines from a node's log and follows it.

use std::{io, time::Duration};

use bramble_api_types::diagnostics::LogLine;
use bramble_control::diagnostics::{NodeLogQuery, NodeLogStream};
use bramble_host::node_log::{Line, NodeLog};
use futures_util::{StreamExt, stream};
use jiff::{SignedDuration, Timestamp};

/// The supervisor writes to the daemon's log too, so a follower polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Polls between two heartbeats. Sending one is how a vanished client is noticed.
const HEARTBEAT_POLLS: usize = 50;

/// Yields the existing lines that `query` selects, then new lines if it follows.
pub(super) async fn stream(log: NodeLog, query: NodeLogQuery) -> io::Result<NodeLogStream> {
    let (log, lines) = read(log, query.since, query.tail).await?;
    let existing = stream::iter([lines]);
    if !query.follow {
        return Ok(existing.boxed());
    }
    let new = stream::unfold(Some(log), move |log| async move {
        Some(match wait_for_lines(log?, query.since).await {
            Ok((log, lines)) => (lines, Some(log)),
            Err(error) => {
                let text = format!("failed to read the log: {error}");
                (vec![LogLine { time: format!("{:.6}", Timestamp::now()), text }], None)
            }
        })
    });
    Ok(existing.chain(new).boxed())
}

/// Returns no lines if a heartbeat is due first.
async fn wait_for_lines(mut log: NodeLog, since: Duration) -> io::Result<(NodeLog, Vec<LogLine>)> {
    let mut lines = Vec::new();
    for _ in 0..HEARTBEAT_POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        (log, lines) = read(log, since, None).await?;
        if !lines.is_empty() {
            break;
        }
    }
    Ok((log, lines))
}

async fn read(
    mut log: NodeLog,
    since: Duration,
    tail: Option<usize>,
) -> io::Result<(NodeLog, Vec<LogLine>)> {
    bramble_threads::blocking(move || {
        let mut lines = log.read()?;
        lines.retain(|line| line.time >= since);
        let skipped = tail.map_or(0, |tail| lines.len().saturating_sub(tail));
        Ok((log, lines.into_iter().skip(skipped).map(stamp).collect()))
    })
    .await
}

fn stamp(Line { time, text }: Line) -> LogLine {
    let time = SignedDuration::try_from(time).and_then(Timestamp::from_duration);
    LogLine { time: format!("{:.6}", time.unwrap_or_default()), text }
}

#[cfg(test)]
mod tests {
    use bramble_host::daemon_log::Writer;

    use super::*;

    #[tokio::test]
    async fn tail_and_since_select_existing_lines_and_follow_adds_all_new_ones() {
        let run = tempfile::tempdir().unwrap();
        let mut writer = Writer::new(run.path());
        let mut log = |n| writer.append(Duration::from_secs(n), &n.to_string()).unwrap();
        (1..=4).for_each(&mut log);
        let texts = |lines: Vec<LogLine>| Vec::from_iter(lines.into_iter().map(|it| it.text));
        let open = async |follow, tail, since| {
            let since = Duration::from_secs(since);
            let query = NodeLogQuery { follow, tail, since, ..NodeLogQuery::default() };
            stream(NodeLog::daemon(run.path()), query).await.unwrap()
        };
        assert_eq!(texts(open(false, Some(9), 3).await.concat().await), ["3", "4"]);
        let last = open(false, Some(1), 0).await.concat().await;
        assert_eq!(
            last,
            [LogLine { time: "1970-01-01T00:00:04.000000Z".into(), text: "4".into() }]
        );

        let mut following = open(true, Some(0), 0).await;
        assert_eq!(following.next().await.unwrap(), []);
        (5..=6).for_each(&mut log);
        assert_eq!(texts(following.next().await.unwrap()), ["5", "6"]);
    }
}
