//! Carries the error that ends a stream to another node. An aborted response would lose its message.
//!
//! A frame is one byte for its kind, its length as a little-endian `u64`, and its content.

use std::io::{self, Read, Take};

use futures_util::StreamExt;

use crate::transfers::Chunks;

/// The header of a framed response. Nodes of earlier releases send plain bytes.
pub const HEADER: &str = "bramble-framed";
const DATA: u8 = 0;
const ERROR: u8 = 1;
const MESSAGE_BYTES: u64 = 16 << 10;

/// Reads what [`encode`] has written. The limit is the rest of the current frame.
pub(super) struct Decoder<R>(Take<R>);

/// Turns each chunk and each error into a frame.
pub fn encode(chunks: Chunks) -> Chunks {
    let frames = chunks.map(|chunk| {
        let encoded = match chunk {
            Ok(bytes) => frame(DATA, &bytes),
            Err(error) => frame(ERROR, error.to_string().as_bytes()),
        };
        Ok(encoded.into())
    });
    frames.boxed()
}

impl<R: Read> Decoder<R> {
    pub(super) fn new(frames: R) -> Self {
        Self(frames.take(0))
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.0.limit() == 0 {
            let frames = self.0.get_mut();
            let mut kind = [0];
            if frames.read(&mut kind)? == 0 {
                return Ok(0);
            }
            let mut length = [0; 8];
            frames.read_exact(&mut length)?;
            let length = u64::from_le_bytes(length);
            if kind != [DATA] {
                let message = io::read_to_string(frames.take(length.min(MESSAGE_BYTES)))?;
                return Err(io::Error::other(message));
            }
            self.0.set_limit(length);
        }
        match self.0.read(buffer)? {
            0 if !buffer.is_empty() => Err(io::ErrorKind::UnexpectedEof.into()),
            count => Ok(count),
        }
    }
}

fn frame(kind: u8, content: &[u8]) -> Vec<u8> {
    let mut frame = vec![kind];
    frame.extend((content.len() as u64).to_le_bytes());
    frame.extend_from_slice(content);
    frame
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};

    use bytes::Bytes;
    use futures_util::{FutureExt, StreamExt, stream};

    use super::{Decoder, encode};

    fn sent(chunks: Vec<io::Result<Bytes>>) -> Vec<u8> {
        let frames = encode(stream::iter(chunks).boxed()).collect::<Vec<_>>();
        frames.now_or_never().unwrap().into_iter().flat_map(Result::unwrap).collect()
    }

    #[test]
    fn the_receiver_gets_the_data_and_then_the_message_of_the_error() {
        let whole = sent(vec![Ok("one".into()), Ok(Bytes::new()), Ok("two".into())]);
        assert_eq!(io::read_to_string(Decoder::new(&whole[..])).unwrap(), "onetwo");
        assert!(io::read_to_string(Decoder::new(&whole[..whole.len() - 1])).is_err());
        let failed = sent(vec![Ok("one".into()), Err(io::Error::other("/x is damaged"))]);
        let mut data = Vec::new();
        let error = Decoder::new(&failed[..]).read_to_end(&mut data).unwrap_err();
        assert_eq!(data, b"one");
        assert_eq!(error.to_string(), "/x is damaged");
    }
}
