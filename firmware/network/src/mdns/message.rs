//! The mDNS messages that concern host names.

use std::net::{IpAddr, Ipv4Addr};

use domain::{
    base::{
        Message, MessageBuilder, Name, Ttl,
        iana::{Class, Opcode, Rtype},
        message::RecordSection,
        rdata::UnknownRecordData,
    },
    rdata::{A, Aaaa},
};

/// Shorter than the usual 120 s, for clients that miss the announcement of a failover.
pub(super) const TTL: Ttl = Ttl::from_secs(30);
/// The limit for resolvers that do not implement mDNS (RFC 6762, section 6.7).
const LEGACY_TTL: Ttl = Ttl::from_secs(10);
/// Class IN with the cache-flush bit.
const UNIQUE: Class = Class::from_int(0x8001);
/// An NSEC type bitmap that lists only A.
const ONLY_A: [u8; 3] = [0, 1, 0x40];

/// A received message. Names are in lower case, without the final dot.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) id: u16,
    pub(super) is_response: bool,
    pub(super) questions: Vec<(String, Rtype)>,
    /// The addresses that a response asserts or a probe proposes, without goodbyes.
    pub(super) addresses: Vec<(String, IpAddr)>,
}

pub(super) fn parse(bytes: &[u8]) -> Option<Received> {
    let message = Message::from_octets(bytes.to_vec()).ok()?;
    let header = message.header();
    if header.opcode() != Opcode::QUERY || message.is_error() {
        return None;
    }
    let (questions, answers, authority, additional) = message.sections().ok()?;
    let questions = questions.map_while(Result::ok);
    let questions = questions.map(|it| (it.qname().to_string().to_ascii_lowercase(), it.qtype()));
    let questions = questions.collect();
    let mut addresses = addresses_in(authority);
    if header.qr() {
        addresses.extend(addresses_in(answers));
        addresses.extend(addresses_in(additional));
    }
    // A conflict names the first address, and an IPv4 address is easier to recognize.
    addresses.sort_unstable();
    Some(Received { id: header.id(), is_response: header.qr(), questions, addresses })
}

fn addresses_in(section: RecordSection<'_, Vec<u8>>) -> Vec<(String, IpAddr)> {
    let records = section.map_while(Result::ok).filter(|record| record.ttl() != Ttl::ZERO);
    let addresses = records.filter_map(|record| {
        let address = match record.to_record::<A>().ok()? {
            Some(record) => IpAddr::V4(record.data().addr()),
            None => IpAddr::V6(record.to_record::<Aaaa>().ok()??.data().addr()),
        };
        Some((record.owner().to_string().to_ascii_lowercase(), address))
    });
    addresses.collect()
}

/// Asks whether `name` is in use. It requests a multicast response, because port 5353 is shared.
pub(super) fn probe(name: &str, address: Ipv4Addr) -> Option<Vec<u8>> {
    let name: Name<Vec<u8>> = name.parse().ok()?;
    let mut builder = MessageBuilder::new_vec().question();
    builder.push((&name, Rtype::ANY)).ok()?;
    let mut builder = builder.authority();
    builder.push((&name, Class::IN, TTL, A::new(address))).ok()?;
    Some(builder.finish())
}

/// A multicast response; a `ttl` of zero withdraws the name. The NSEC record keeps clients from
/// waiting for an IPv6 address.
pub(super) fn response(name: &str, address: Ipv4Addr, ttl: Ttl) -> Option<Vec<u8>> {
    let name: Name<Vec<u8>> = name.parse().ok()?;
    let mut builder = start_response(0).answer();
    builder.push((&name, UNIQUE, ttl, A::new(address))).ok()?;
    let types = [name.as_slice(), ONLY_A.as_slice()].concat();
    let types = UnknownRecordData::from_octets(Rtype::NSEC, types).ok()?;
    let mut builder = builder.additional();
    builder.push((&name, UNIQUE, ttl, types)).ok()?;
    Some(builder.finish())
}

/// A conventional DNS response to the query `id`.
pub(super) fn legacy_response(
    id: u16,
    name: &str,
    kind: Rtype,
    address: Ipv4Addr,
) -> Option<Vec<u8>> {
    let name: Name<Vec<u8>> = name.parse().ok()?;
    let mut builder = start_response(id).question();
    builder.push((&name, kind)).ok()?;
    let mut builder = builder.answer();
    if kind == Rtype::A || kind == Rtype::ANY {
        builder.push((&name, Class::IN, LEGACY_TTL, A::new(address))).ok()?;
    }
    Some(builder.finish())
}

fn start_response(id: u16) -> MessageBuilder<Vec<u8>> {
    let mut builder = MessageBuilder::new_vec();
    let header = builder.header_mut();
    header.set_id(id);
    header.set_qr(true);
    header.set_aa(true);
    builder
}
