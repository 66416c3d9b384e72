//! Splits container output into lines.

use super::{LINE_BYTES, LogStream, Ring};

/// Buffers the incomplete last line of a stream.
#[derive(Debug)]
pub(crate) struct Lines {
    stream: LogStream,
    rest: Vec<u8>,
}

impl Lines {
    pub(crate) fn new(stream: LogStream) -> Self {
        Self { stream, rest: Vec::new() }
    }

    /// Consumes output and adds the completed lines to the ring.
    pub(crate) fn take(&mut self, mut bytes: &[u8], at: u64, ring: &mut Ring) {
        while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
            let (line, after) = bytes.split_at(end);
            self.add(line, at, ring);
            ring.add(at, self.stream, &self.rest, false);
            self.rest.clear();
            bytes = after.split_first().map_or(&[], |(_, after)| after);
        }
        self.add(bytes, at, ring);
        // Free the buffer, so that a quiet container uses no memory.
        if self.rest.is_empty() {
            self.rest = Vec::new();
        }
        ring.flush();
    }

    /// Flushes the remainder as the last line at EOF.
    pub(crate) fn end(&mut self, at: u64, ring: &mut Ring) {
        if !self.rest.is_empty() {
            ring.add(at, self.stream, &self.rest, false);
            self.rest = Vec::new();
        }
        ring.flush();
    }

    /// Buffers part of a line, writing a partial entry whenever it exceeds the size limit.
    fn add(&mut self, mut part: &[u8], at: u64, ring: &mut Ring) {
        while self.rest.len() + part.len() > LINE_BYTES {
            let (fitting, after) = part.split_at(LINE_BYTES - self.rest.len());
            self.rest.extend_from_slice(fitting);
            ring.add(at, self.stream, &self.rest, true);
            self.rest.clear();
            part = after;
        }
        self.rest.extend_from_slice(part);
    }
}
