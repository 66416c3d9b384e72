//! Merges streams of lines by timestamp.

use std::{cmp::Reverse, collections::BinaryHeap};

use bramble_cluster::TaskId;
use bramble_containers::LogEntry;
use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};

use crate::ControlError;

/// A line and its task.
pub(super) type Entry = (TaskId, LogEntry);

/// The lines of one or more tasks.
pub(super) type Entries = BoxStream<'static, Result<Entry, ControlError>>;

/// Merges sorted streams, oldest line first. An error is passed on immediately.
pub(super) fn by_time(streams: Vec<Entries>) -> impl Stream<Item = Result<Entry, ControlError>> {
    let heads = streams.iter().map(|_| None).collect();
    let unread = (0..streams.len()).collect();
    let merge = Merge { streams, heads, order: BinaryHeap::new(), unread };
    stream::unfold(merge, |mut merge| async move {
        let entry = merge.next().await?;
        Some((entry, merge))
    })
}

struct Merge {
    streams: Vec<Entries>,
    /// The next line of each stream that has one.
    heads: Vec<Option<Result<Entry, ControlError>>>,
    /// The timestamp and stream index of each head.
    order: BinaryHeap<Reverse<(u64, usize)>>,
    /// The streams whose head was taken.
    unread: Vec<usize>,
}

impl Merge {
    async fn next(&mut self) -> Option<Result<Entry, ControlError>> {
        while let Some(index) = self.unread.pop() {
            if let Some(entry) = self.streams[index].next().await {
                let at = entry.as_ref().map_or(0, |(_, entry)| entry.at_nanoseconds);
                self.heads[index] = Some(entry);
                self.order.push(Reverse((at, index)));
            }
        }
        let Reverse((_, index)) = self.order.pop()?;
        self.unread.push(index);
        self.heads[index].take()
    }
}

#[cfg(test)]
mod tests {
    use bramble_containers::LogStream;

    use super::*;

    fn entries(task: u128, times: &[u64]) -> Entries {
        let task = TaskId::from_random(task);
        let entry = move |at_nanoseconds| {
            let (stream, line) = (LogStream::Output, Vec::new());
            Ok((task, LogEntry { at_nanoseconds, stream, line, is_partial: false }))
        };
        stream::iter(times.to_vec()).map(entry).boxed()
    }

    #[tokio::test]
    async fn lines_are_ordered_by_time_and_errors_are_immediate() {
        let broken = stream::iter([Err(ControlError::Unavailable("gone".to_owned()))]).boxed();
        let streams = vec![entries(1, &[1, 4, 6]), entries(2, &[]), broken, entries(3, &[2, 3, 9])];
        let merged: Vec<_> = by_time(streams).collect().await;
        let times: Vec<_> = merged
            .into_iter()
            .map(|entry| entry.map(|(_, entry)| entry.at_nanoseconds).ok())
            .collect();
        assert_eq!(times, [None, Some(1), Some(2), Some(3), Some(4), Some(6), Some(9)]);
    }
}
