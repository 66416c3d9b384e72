//! Merges log streams by timestamp, buffering one line of each.

use std::time::Duration;

use anyhow::{Context, Result};
use bramble_api_types::frames::Channel;
use bytes::BytesMut;
use futures_util::{
    StreamExt,
    future::select_all,
    stream::{self, BoxStream},
};
use hyper::{Response, body::Incoming, header};
use tokio::time::{Instant, timeout_at};

use crate::api::{
    frames::{FRAME_BYTES, next_frame},
    next_chunk,
};

/// How long a followed stream without output delays the lines of the others.
const IDLE_TIMEOUT: Duration = Duration::from_millis(300);

type Line = (Channel, BytesMut);
type Lines = BoxStream<'static, Result<Line>>;

/// Several logs as one. Lines start with fixed-width timestamps, so they are compared as bytes.
pub(super) struct Merge {
    sources: Vec<Source>,
    is_following: bool,
}

struct Source {
    lines: Lines,
    head: Option<Line>,
    idle_since: Instant,
}

impl Merge {
    pub(super) fn new(logs: impl IntoIterator<Item = Lines>, is_following: bool) -> Self {
        let source = |lines| Source { lines, head: None, idle_since: Instant::now() };
        Self { sources: logs.into_iter().map(source).collect(), is_following }
    }

    /// The oldest unread line; `None` once all logs have ended.
    pub(super) async fn next(&mut self) -> Result<Option<Line>> {
        while let Some((index, line)) = self.read().await {
            match line {
                Some(line) => self.sources[index].head = Some(line?),
                None => drop(self.sources.remove(index)),
            }
        }
        let heads = self.sources.iter().enumerate();
        let oldest = heads.filter_map(|(index, it)| Some((&it.head.as_ref()?.1, index))).min();
        let Some((_, index)) = oldest else { return Ok(None) };
        self.sources[index].idle_since = Instant::now();
        Ok(self.sources[index].head.take())
    }

    /// Reads from a source without a buffered line; `None` if there is no source to wait for.
    async fn read(&mut self) -> Option<(usize, Option<Result<Line>>)> {
        let empty = self.sources.iter().filter(|source| source.head.is_none());
        let deadline = empty.map(|source| source.idle_since).max()? + IDLE_TIMEOUT;
        let has_deadline = self.is_following && self.sources.iter().any(|it| it.head.is_some());
        let mut reads = Vec::new();
        for (index, source) in self.sources.iter_mut().enumerate() {
            if source.head.is_none() {
                reads.push(Box::pin(async move { (index, source.lines.next().await) }));
            }
        }
        let first = async move { select_all(reads).await.0 };
        if has_deadline { timeout_at(deadline, first).await.ok() } else { Some(first.await) }
    }
}

/// The lines of a log response. The log of a service with a terminal is not framed.
pub(super) fn lines(response: Response<Incoming>) -> Lines {
    let content_type = response.headers().get(header::CONTENT_TYPE);
    let is_raw = content_type.is_some_and(|it| it == "application/vnd.docker.raw-stream");
    let state = (response.into_body(), BytesMut::new());
    let lines = stream::try_unfold(state, move |(mut body, mut buffer)| async move {
        let line = next_line(&mut body, &mut buffer, is_raw).await?;
        anyhow::Ok(line.map(|line| (line, (body, buffer))))
    });
    lines.boxed()
}

async fn next_line(
    body: &mut Incoming,
    buffer: &mut BytesMut,
    is_raw: bool,
) -> Result<Option<Line>> {
    loop {
        let line = if is_raw { next_raw_line(buffer) } else { next_frame(buffer)? };
        if line.is_some() {
            return Ok(line);
        }
        match next_chunk(body).await.context("the log stream was interrupted")? {
            Some(chunk) => buffer.extend_from_slice(&chunk),
            None if is_raw && !buffer.is_empty() => buffer.extend_from_slice(b"\n"),
            None => return Ok(None),
        }
    }
}

fn next_raw_line(buffer: &mut BytesMut) -> Option<Line> {
    let length = match buffer.iter().position(|byte| *byte == b'\n') {
        Some(end) => end + 1,
        None if buffer.len() > FRAME_BYTES as usize => buffer.len(),
        None => return None,
    };
    Some((Channel::Stdout, buffer.split_to(length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(texts: [&'static str; 2]) -> Lines {
        stream::iter(texts.map(|text| anyhow::Ok((Channel::Stdout, BytesMut::from(text))))).boxed()
    }

    #[tokio::test]
    async fn lines_are_ordered_by_time() -> Result<()> {
        let mut merge = Merge::new([log(["2", "3"]), log(["1", "4"])], false);
        let mut merged = Vec::new();
        while let Some((_, line)) = merge.next().await? {
            merged.extend_from_slice(&line);
        }
        assert_eq!(merged, b"1234");
        Ok(())
    }

    #[tokio::test]
    async fn an_idle_log_does_not_block_the_others() -> Result<()> {
        let mut merge = Merge::new([log(["1", "2"]), stream::pending().boxed()], true);
        assert_eq!(merge.next().await?, Some((Channel::Stdout, BytesMut::from("1"))));
        Ok(())
    }
}
