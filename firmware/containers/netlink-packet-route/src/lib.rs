//! Stands in for the crate `netlink-packet-route`: the names that libcontainer uses of it, and no message.
//!
//! libcontainer speaks netlink only to move the devices that a specification lists in `linux.netDevices`. Bramble lists
//! none: `network` makes containers' links. If one were listed, the kernel would refuse the request, and the container
//! would not start. Cargo's `[patch]` puts this in its place. Remove it when libcontainer has a feature for that.

#![forbid(unsafe_code)]

use netlink_packet_core::{
    DecodeError, NetlinkDeserializable, NetlinkHeader, NetlinkPayload, NetlinkSerializable,
};

#[derive(Debug, Clone, Default)]
pub enum AddressFamily {
    #[default]
    Inet,
    Inet6,
}

#[derive(Debug, Clone)]
pub enum RouteNetlinkMessage {
    GetLink(link::LinkMessage),
    NewLink(link::LinkMessage),
    SetLink(link::LinkMessage),
    GetAddress(address::AddressMessage),
    NewAddress(address::AddressMessage),
}

impl NetlinkSerializable for RouteNetlinkMessage {
    /// None that the kernel knows.
    fn message_type(&self) -> u16 {
        u16::MAX
    }

    fn buffer_len(&self) -> usize {
        0
    }

    fn serialize(&self, _: &mut [u8]) {}
}

impl NetlinkDeserializable for RouteNetlinkMessage {
    type Error = DecodeError;

    fn deserialize(_: &NetlinkHeader, _: &[u8]) -> Result<Self, DecodeError> {
        Err("moving network devices into containers is not supported".into())
    }
}

impl From<RouteNetlinkMessage> for NetlinkPayload<RouteNetlinkMessage> {
    fn from(message: RouteNetlinkMessage) -> Self {
        Self::InnerMessage(message)
    }
}

pub mod link {
    #[derive(Debug, Clone, Default)]
    pub struct LinkMessage {
        pub header: LinkHeader,
        pub attributes: Vec<LinkAttribute>,
    }

    #[derive(Debug, Clone, Default)]
    pub struct LinkHeader {
        pub index: u32,
        pub flags: LinkFlags,
        pub change_mask: LinkFlags,
    }

    #[derive(Debug, Clone)]
    pub enum LinkAttribute {
        IfName(String),
        NetNsFd(i32),
    }

    bitflags::bitflags! {
        #[derive(Debug, Clone, Default)]
        pub struct LinkFlags: u32 {
            const Up = 1;
        }
    }
}

pub mod address {
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

    #[derive(Debug, Clone, Default)]
    pub struct AddressMessage {
        pub header: AddressHeader,
        pub attributes: Vec<AddressAttribute>,
    }

    #[derive(Debug, Clone, Default)]
    pub struct AddressHeader {
        pub family: crate::AddressFamily,
        pub prefix_len: u8,
        pub flags: AddressHeaderFlags,
        pub scope: AddressScope,
        pub index: u32,
    }

    #[derive(Debug, Clone, Default, PartialEq, Eq)]
    pub enum AddressScope {
        #[default]
        Universe,
    }

    #[derive(Debug, Clone)]
    pub enum AddressAttribute {
        Address(IpAddr),
        Local(IpAddr),
        Broadcast(Ipv4Addr),
        Multicast(Ipv6Addr),
    }

    bitflags::bitflags! {
        #[derive(Debug, Clone, Default)]
        pub struct AddressHeaderFlags: u8 {
            const Permanent = 0x80;
        }
    }
}
