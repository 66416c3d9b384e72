//! The framing of Docker's multiplexed streams: each chunk follows a header that names its stream.

/// The stream of a frame, with Docker's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    /// The container's standard output.
    Stdout = 1,
    /// The container's standard error.
    Stderr = 2,
    /// An error of the engine, which ends the stream for a client.
    Engine = 3,
}

/// Bytes in a header: the channel, three zeros, the length in big-endian order.
pub const HEADER_BYTES: usize = 8;

/// A frame header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The frame's stream.
    pub channel: Channel,
    /// The length of its content.
    pub length: u32,
}

impl Header {
    /// Parses a header; `None` if it is invalid.
    pub fn parse(bytes: [u8; HEADER_BYTES]) -> Option<Self> {
        let channel = match bytes[0] {
            1 => Channel::Stdout,
            2 => Channel::Stderr,
            3 => Channel::Engine,
            _ => return None,
        };
        let length = u32::from_be_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]);
        (bytes[1..4] == [0, 0, 0]).then_some(Self { channel, length })
    }
}

/// Encodes a header. All callers pass lengths far below 4 GiB.
pub fn header(channel: Channel, length: usize) -> [u8; HEADER_BYTES] {
    let [a, b, c, d] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [channel as u8, 0, 0, 0, a, b, c, d]
}

/// Encodes a frame.
pub fn frame(channel: Channel, content: &[u8]) -> Vec<u8> {
    [&header(channel, content.len()), content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_use_the_docker_format_and_round_trip() {
        let bytes = frame(Channel::Stderr, b"hi\n");
        assert_eq!(bytes, [2, 0, 0, 0, 0, 0, 0, 3, b'h', b'i', b'\n']);
        let header = bytes[..HEADER_BYTES].try_into().expect("8 bytes");
        let header = Header::parse(header);
        assert_eq!(header, Some(Header { channel: Channel::Stderr, length: 3 }));
        assert_eq!(Header::parse([9, 0, 0, 0, 0, 0, 0, 1]), None);
        assert_eq!(Header::parse([1, 1, 0, 0, 0, 0, 0, 1]), None);
    }
}
