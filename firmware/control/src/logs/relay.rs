//! The format in which nodes send logs to each other.

use bramble_api_types::frames::{Channel, HEADER_BYTES, Header, frame};
use bramble_cluster::TaskId;
use bramble_containers::{LogEntry, LogStream};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream, stream::BoxStream};
use http_body_util::BodyExt;
use hyper::body::Body;

use super::merge::{Entries, Entry};
use crate::ControlError;

/// The size limit of a frame. Nodes split longer lines.
const FRAME_BYTES: usize = 1 << 20;
const TASK_BYTES: usize = 16;
const TIME_BYTES: usize = 8;

/// The text of an entry, with a newline unless the line continues in the next entry.
pub fn text(entry: &LogEntry) -> Vec<u8> {
    let end: &[u8] = if entry.is_partial { b"" } else { b"\n" };
    [entry.line.as_slice(), end].concat()
}

/// The frame channel of an output stream.
pub fn channel(stream: LogStream) -> Channel {
    match stream {
        LogStream::Output => Channel::Stdout,
        LogStream::Error => Channel::Stderr,
    }
}

/// Encodes an entry as a frame, prefixed with its task ID and timestamp, both big-endian.
pub fn encode(task: TaskId, entry: &LogEntry) -> Vec<u8> {
    let (task, at) = (task.bits().to_be_bytes(), entry.at_nanoseconds.to_be_bytes());
    frame(channel(entry.stream), &[task.as_slice(), at.as_slice(), &text(entry)].concat())
}

/// Decodes a frame's content; `None` if it is too short.
fn decode(channel: Channel, content: &[u8]) -> Option<(TaskId, LogEntry)> {
    let (task, rest) = content.split_first_chunk::<TASK_BYTES>()?;
    let (at, text) = rest.split_first_chunk::<TIME_BYTES>()?;
    let line = text.strip_suffix(b"\n");
    let entry = LogEntry {
        at_nanoseconds: u64::from_be_bytes(*at),
        stream: match channel {
            Channel::Stderr => LogStream::Error,
            Channel::Stdout | Channel::Engine => LogStream::Output,
        },
        line: line.unwrap_or(text).to_vec(),
        is_partial: line.is_none(),
    };
    Some((TaskId::from_random(u128::from_be_bytes(*task)), entry))
}

/// The entries of a response. Invalid or interrupted input ends them with an error.
pub(super) fn entries(body: impl Body<Data = Bytes, Error: ToString> + Send + 'static) -> Entries {
    let chunks = body.into_data_stream().map_err(|error| error.to_string()).boxed();
    let relay = Relay { chunks, buffer: Vec::new(), used: 0 };
    stream::unfold(Some(relay), |relay| async move {
        let mut relay = relay?;
        match relay.next().await {
            Ok(None) => None,
            Ok(Some(entry)) => Some((Ok(entry), Some(relay))),
            Err(reason) => {
                let message = format!("log stream interrupted: {reason}");
                Some((Err(ControlError::Unavailable(message)), None))
            }
        }
    })
    .boxed()
}

struct Relay {
    chunks: BoxStream<'static, Result<Bytes, String>>,
    buffer: Vec<u8>,
    /// How much of the buffer was read.
    used: usize,
}

impl Relay {
    async fn next(&mut self) -> Result<Option<Entry>, String> {
        loop {
            if let Some(entry) = self.whole_frame()? {
                return Ok(Some(entry));
            }
            self.buffer.drain(..self.used);
            self.used = 0;
            match self.chunks.next().await {
                Some(Ok(chunk)) => self.buffer.extend_from_slice(&chunk),
                Some(Err(error)) => return Err(error),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err("the stream ended in the middle of a line".to_owned()),
            }
        }
    }

    fn whole_frame(&mut self) -> Result<Option<Entry>, String> {
        let unread = &self.buffer[self.used..];
        let Some(head) = unread.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let header = Header::parse(*head).ok_or("invalid frame header")?;
        let length = usize::try_from(header.length).unwrap_or(usize::MAX);
        if length > FRAME_BYTES {
            return Err(format!("a line of {length} bytes exceeds the limit"));
        }
        let Some(content) = unread.get(HEADER_BYTES..HEADER_BYTES + length) else {
            return Ok(None);
        };
        if header.channel == Channel::Engine {
            return Err(String::from_utf8_lossy(content).into_owned());
        }
        let entry = decode(header.channel, content).ok_or("a line has no task ID or timestamp")?;
        self.used += HEADER_BYTES + length;
        Ok(Some(entry))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::peer::stream_body;

    fn line(at_nanoseconds: u64) -> LogEntry {
        let (stream, line) = (LogStream::Output, format!("line {at_nanoseconds}").into());
        LogEntry { at_nanoseconds, stream, line, is_partial: false }
    }

    async fn read(bytes: &[u8], chunk: usize) -> Vec<Result<Entry, ControlError>> {
        let chunks: Vec<_> = bytes
            .chunks(chunk)
            .map(|chunk| Ok::<_, Infallible>(Bytes::copy_from_slice(chunk)))
            .collect();
        entries(stream_body(stream::iter(chunks))).collect().await
    }

    #[tokio::test]
    async fn frames_are_read_however_they_arrive() {
        let task = TaskId::from_random(5);
        let lines: Vec<_> = (0..3).map(line).collect();
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encode(task, line)).collect();
        let expected: Vec<_> = lines.into_iter().map(|line| Ok((task, line))).collect();
        for chunk in [1, 7, 33, bytes.len()] {
            assert_eq!(read(&bytes, chunk).await, expected, "in chunks of {chunk}");
        }
    }

    #[tokio::test]
    async fn invalid_input_ends_with_an_error() {
        let engine = frame(Channel::Engine, b"cannot read the log");
        let short = frame(Channel::Stdout, b"no task");
        let whole = encode(TaskId::from_random(1), &line(1));
        for bytes in
            [&engine[..], &short, b"garbage, of course", &whole[..20], &[1, 0, 0, 0, 255, 0, 0, 0]]
        {
            let read = read(bytes, 64).await;
            assert!(matches!(read.as_slice(), [Err(ControlError::Unavailable(_))]), "{read:?}");
        }
    }

    #[test]
    fn entries_round_trip() {
        let task = TaskId::from_random(7);
        for is_partial in [false, true] {
            let stream = LogStream::Output;
            let entry = LogEntry { at_nanoseconds: 5, stream, line: vec![0xff], is_partial };
            let frame = encode(task, &entry);
            assert_eq!(decode(Channel::Stdout, &frame[8..]), Some((task, entry)));
        }
        assert_eq!(decode(Channel::Stdout, &[1; 23]), None);
    }
}
