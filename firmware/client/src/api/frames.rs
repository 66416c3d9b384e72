//! Decodes Docker's multiplexed output streams.

use anyhow::{Context, Result, bail};
use bramble_api_types::frames::{Channel, HEADER_BYTES, Header};
use bytes::{Buf, BytesMut};

/// The maximum size of a frame.
pub(crate) const FRAME_BYTES: u32 = 16 * 1_024 * 1_024;

/// The next whole frame, if there is one.
pub(crate) fn next_frame(buffer: &mut BytesMut) -> Result<Option<(Channel, BytesMut)>> {
    let Some(head) = buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let header = Header::parse(*head).context("the node returned an invalid output stream")?;
    if header.length > FRAME_BYTES {
        bail!("the node returned an invalid output stream");
    }
    let length = usize::try_from(header.length)?;
    if buffer.len() < HEADER_BYTES + length {
        return Ok(None);
    }
    buffer.advance(HEADER_BYTES);
    Ok(Some((header.channel, buffer.split_to(length))))
}

#[cfg(test)]
mod tests {
    use bramble_api_types::frames::frame;

    use super::*;

    #[test]
    fn frames_are_split_at_their_boundaries() -> Result<()> {
        let bytes = [frame(Channel::Stdout, b"one\n"), frame(Channel::Stderr, b"two\n")].concat();
        let mut buffer = BytesMut::new();
        let mut lines = Vec::new();
        for byte in bytes {
            buffer.extend_from_slice(&[byte]);
            while let Some((channel, content)) = next_frame(&mut buffer)? {
                lines.push((channel, content.to_vec()));
            }
        }
        assert_eq!(
            lines,
            [(Channel::Stdout, b"one\n".to_vec()), (Channel::Stderr, b"two\n".to_vec())]
        );
        assert!(next_frame(&mut BytesMut::from(&[7, 0, 0, 0, 0, 0, 0, 1][..])).is_err());
        assert!(next_frame(&mut BytesMut::from(&[1, 0, 0, 0, 255, 0, 0, 1][..])).is_err());
        Ok(())
    }
}
