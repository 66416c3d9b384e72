//! The format in which nodes send logs to each other.

use std::io;

use bramble_api_types::frames::{Channel, HEADER_BYTES, Header, frame};
use bramble_cluster::TaskId;
use bramble_containers::{LogEntry, LogStream};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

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
pub(super) fn entries(reader: impl AsyncBufRead + Send + Unpin + 'static) -> Entries {
    let entries = stream::try_unfold(reader, |mut reader| async move {
        io::Result::Ok(read_entry(&mut reader).await?.map(|entry| (entry, reader)))
    });
    let interrupted = |error: io::Error| {
        let reason = match error.kind() {
            io::ErrorKind::UnexpectedEof => "the stream ended in the middle of a line".to_owned(),
            _ => error.to_string(),
        };
        ControlError::Unavailable(format!("log stream interrupted: {reason}"))
    };
    entries.map_err(interrupted).boxed()
}

async fn read_entry(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Option<Entry>> {
    if reader.fill_buf().await?.is_empty() {
        return Ok(None);
    }
    let mut head = [0; HEADER_BYTES];
    reader.read_exact(&mut head).await?;
    let header = Header::parse(head).ok_or_else(|| io::Error::other("invalid frame header"))?;
    let length = usize::try_from(header.length).unwrap_or(usize::MAX);
    if length > FRAME_BYTES {
        return Err(io::Error::other(format!("a line of {length} bytes exceeds the limit")));
    }
    let mut content = vec![0; length];
    reader.read_exact(&mut content).await?;
    if header.channel == Channel::Engine {
        return Err(io::Error::other(String::from_utf8_lossy(&content).into_owned()));
    }
    let entry = decode(header.channel, &content);
    entry.map(Some).ok_or_else(|| io::Error::other("a line has no task ID or timestamp"))
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;

    use super::*;
    use crate::{peer::stream_body, transfers::async_reader};

    fn line(at_nanoseconds: u64) -> LogEntry {
        let (stream, line) = (LogStream::Output, format!("line {at_nanoseconds}").into());
        LogEntry { at_nanoseconds, stream, line, is_partial: false }
    }

    async fn read(bytes: &[u8], chunk: usize) -> Vec<Result<Entry, ControlError>> {
        let chunks: Vec<_> =
            bytes.chunks(chunk).map(|chunk| Ok::<_, !>(Bytes::copy_from_slice(chunk))).collect();
        entries(async_reader(stream_body(stream::iter(chunks)))).collect().await
    }

    #[tokio::test]
    async fn frames_are_decoded_across_chunk_boundaries() {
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
