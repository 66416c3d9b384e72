//! The subset of ARP for IPv4 over Ethernet (RFC 826) that address conflict detection needs.

use std::net::Ipv4Addr;

use crate::dhcp::message::HardwareAddress;

/// Hardware type Ethernet, protocol type IPv4, and their address lengths.
const KIND: [u8; 6] = [0, 1, 8, 0, 6, 4];
const SIZE: usize = 28;
const REQUEST: u16 = 1;
const REPLY: u16 = 2;

/// An ARP packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Arp {
    /// False for a reply.
    pub(crate) is_request: bool,
    pub(crate) sender: HardwareAddress,
    /// Unspecified in a probe.
    pub(crate) sender_address: Ipv4Addr,
    pub(crate) target_address: Ipv4Addr,
}

impl Arp {
    /// Asks whether an address is in use, without claiming it.
    pub(crate) fn probe(sender: HardwareAddress, address: Ipv4Addr) -> Self {
        let sender_address = Ipv4Addr::UNSPECIFIED;
        Self { is_request: true, sender, sender_address, target_address: address }
    }

    /// A gratuitous ARP that claims an address.
    pub(crate) fn announcement(sender: HardwareAddress, address: Ipv4Addr) -> Self {
        Self { is_request: true, sender, sender_address: address, target_address: address }
    }

    /// Encodes the packet. The target hardware address is unknown, and therefore zero.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = KIND.to_vec();
        bytes.extend(if self.is_request { REQUEST } else { REPLY }.to_be_bytes());
        bytes.extend(self.sender);
        bytes.extend(self.sender_address.octets());
        bytes.extend([0; 6]);
        bytes.extend(self.target_address.octets());
        bytes
    }

    /// Returns `None` for anything but an IPv4 over Ethernet request or reply.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; SIZE] = bytes.get(..SIZE)?.try_into().ok()?;
        let is_request = match u16::from_be_bytes([bytes[6], bytes[7]]) {
            REQUEST => true,
            REPLY => false,
            _ => return None,
        };
        let address = |at: usize| <[u8; 4]>::try_from(&bytes[at..at + 4]).ok().map(Ipv4Addr::from);
        (bytes[..6] == KIND).then_some(Self {
            is_request,
            sender: bytes[8..14].try_into().ok()?,
            sender_address: address(14)?,
            target_address: address(24)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::Arp;

    #[test]
    fn packets_round_trip() {
        let probe = Arp::probe([2, 0, 0, 0, 0, 7], [169, 254, 3, 4].into());
        assert_eq!(probe.encode().len(), 28);
        assert_eq!(Arp::decode(&probe.encode()), Some(probe));
        let mut padded = Arp::announcement([2, 0, 0, 0, 0, 7], [10, 0, 0, 1].into()).encode();
        padded.resize(46, 0);
        assert_eq!(Arp::decode(&padded).map(|arp| arp.sender_address), Some([10, 0, 0, 1].into()));
    }

    proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = Arp::decode(&bytes);
        }
    }
}
