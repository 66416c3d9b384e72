//! DHCP messages (RFC 2131) and the options that Bramble uses.
//!
//! The `dhcproto` crate (0.15, MIT) is not used. It would add 30 crates to the firmware, including
//! Unicode tables, to read and write a dozen options. Its parser is also less complete: it ignores
//! everything after a malformed option, truncates options that continue in the header's `sname` and
//! `file` fields at their first zero byte, and joins the parts of a split option only when they are
//! adjacent.

use std::net::Ipv4Addr;

pub(crate) const SERVER_PORT: u16 = 67;
pub(crate) const CLIENT_PORT: u16 = 68;
/// A MAC address.
pub(crate) type HardwareAddress = [u8; 6];

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const ETHERNET: u8 = 1;
const COOKIE: [u8; 4] = [99, 130, 83, 99];
/// Requests a broadcast reply, because a client without an address cannot receive unicast.
const FLAG_BROADCAST: u16 = 0x8000;
/// The offset of the options, after the magic cookie.
const OPTIONS_AT: usize = 240;
/// Relays and old servers drop shorter messages (RFC 1542).
const SIZE_MIN: usize = 300;
/// The maximum message size that the client accepts and advertises.
pub(crate) const SIZE_MAX: u16 = 1472;
/// Maximum addresses kept per option.
const ADDRESSES_MAX: usize = 8;
/// Maximum routes kept.
const ROUTES_MAX: usize = 16;
const HOSTNAME_MAX: usize = 63;

const MASK: u8 = 1;
const ROUTER: u8 = 3;
const DNS: u8 = 6;
const HOSTNAME: u8 = 12;
const DOMAIN: u8 = 15;
const TIME_SERVERS: u8 = 42;
const REQUESTED_ADDRESS: u8 = 50;
const LEASE_TIME: u8 = 51;
const OVERLOAD: u8 = 52;
const KIND: u8 = 53;
const SERVER: u8 = 54;
const PARAMETER_REQUEST_LIST: u8 = 55;
const MAX_MESSAGE_SIZE: u8 = 57;
const RENEWAL_TIME: u8 = 58;
const REBINDING_TIME: u8 = 59;
const CLIENT: u8 = 61;
const ROUTES: u8 = 121;
const PAD: u8 = 0;
const END: u8 = 255;

/// A client message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Query {
    /// DHCPDISCOVER.
    Discover,
    /// DHCPREQUEST for an offered address or, without a server, for a previous one.
    Request { address: Ipv4Addr, server: Option<Ipv4Addr> },
    /// DHCPREQUEST to extend the current lease.
    Renew { address: Ipv4Addr },
    /// DHCPDECLINE: the address is already in use.
    Decline { address: Ipv4Addr, server: Ipv4Addr },
}

/// The type of a server message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplyKind {
    Offer,
    Ack,
    Nak,
}

/// A decoded but unvalidated server message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) kind: ReplyKind,
    pub(crate) transaction_id: u32,
    pub(crate) hardware: HardwareAddress,
    pub(crate) address: Ipv4Addr,
    pub(crate) server: Option<Ipv4Addr>,
    pub(crate) mask: Option<Ipv4Addr>,
    pub(crate) routers: Vec<Ipv4Addr>,
    pub(crate) routes: Vec<(Ipv4Addr, u8, Ipv4Addr)>,
    pub(crate) dns: Vec<Ipv4Addr>,
    pub(crate) domain: Option<String>,
    pub(crate) time_servers: Vec<Ipv4Addr>,
    pub(crate) lease_s: Option<u32>,
    pub(crate) renewal_s: Option<u32>,
    pub(crate) rebinding_s: Option<u32>,
}

/// Encodes a client message.
pub(crate) fn encode(
    query: Query,
    transaction_id: u32,
    seconds: u16,
    hardware: HardwareAddress,
    hostname: &str,
) -> Vec<u8> {
    let mut bytes = vec![REQUEST, ETHERNET, 6, 0];
    bytes.extend(transaction_id.to_be_bytes());
    bytes.extend(seconds.to_be_bytes());
    // A renewing client has an address and can receive a unicast reply.
    let (flags, client_address) = match query {
        Query::Renew { address } => (0, address),
        _ => (FLAG_BROADCAST, Ipv4Addr::UNSPECIFIED),
    };
    bytes.extend(flags.to_be_bytes());
    bytes.extend(client_address.octets());
    bytes.resize(28, 0);
    bytes.extend(hardware);
    bytes.resize(OPTIONS_AT - COOKIE.len(), 0);
    bytes.extend(COOKIE);
    let mut option = |code: u8, value: &[u8]| {
        let length = u8::try_from(value.len()).unwrap_or(u8::MAX);
        bytes.extend([code, length]);
        bytes.extend(&value[..usize::from(length)]);
    };
    let kind = match query {
        Query::Discover => 1,
        Query::Request { .. } | Query::Renew { .. } => 3,
        Query::Decline { .. } => 4,
    };
    option(KIND, &[kind]);
    let [a, b, c, d, e, f] = hardware;
    option(CLIENT, &[ETHERNET, a, b, c, d, e, f]);
    if let Query::Request { address, .. } | Query::Decline { address, .. } = query {
        option(REQUESTED_ADDRESS, &address.octets());
    }
    if let Query::Request { server: Some(server), .. } | Query::Decline { server, .. } = query {
        option(SERVER, &server.octets());
    }
    if !matches!(query, Query::Decline { .. }) {
        option(MAX_MESSAGE_SIZE, &SIZE_MAX.to_be_bytes());
        let requested =
            [MASK, ROUTES, ROUTER, DNS, DOMAIN, TIME_SERVERS, RENEWAL_TIME, REBINDING_TIME];
        option(PARAMETER_REQUEST_LIST, &requested);
        let name = hostname.as_bytes();
        let name = &name[..name.len().min(HOSTNAME_MAX)];
        if !name.is_empty() {
            option(HOSTNAME, name);
        }
    }
    bytes.push(END);
    if bytes.len() < SIZE_MIN {
        bytes.resize(SIZE_MIN, PAD);
    }
    bytes
}

/// Decodes a server message. Returns `None` if it is invalid.
pub(crate) fn decode(bytes: &[u8]) -> Option<Reply> {
    let header = bytes.get(..OPTIONS_AT)?;
    if header[..3] != [REPLY, ETHERNET, 6] || header[236..] != COOKIE {
        return None;
    }
    let mut options = Options::default();
    options.read(&bytes[OPTIONS_AT..]);
    // Options may continue in the legacy `file` and `sname` fields.
    let overload = options.bytes(OVERLOAD).first().copied().unwrap_or(0);
    if overload & 1 != 0 {
        options.read(&header[108..236]);
    }
    if overload & 2 != 0 {
        options.read(&header[44..108]);
    }
    let kind = match options.bytes(KIND) {
        [2] => ReplyKind::Offer,
        [5] => ReplyKind::Ack,
        [6] => ReplyKind::Nak,
        _ => return None,
    };
    Some(Reply {
        kind,
        transaction_id: u32::from_be_bytes(header[4..8].try_into().ok()?),
        hardware: header[28..34].try_into().ok()?,
        address: address(&header[16..20])?,
        server: address(options.bytes(SERVER)),
        mask: address(options.bytes(MASK)),
        routers: options.addresses(ROUTER),
        routes: routes(options.bytes(ROUTES)),
        dns: options.addresses(DNS),
        domain: domain(options.bytes(DOMAIN)),
        time_servers: options.addresses(TIME_SERVERS),
        lease_s: options.seconds(LEASE_TIME),
        renewal_s: options.seconds(RENEWAL_TIME),
        rebinding_s: options.seconds(REBINDING_TIME),
    })
}

/// A message's options, with split options concatenated (RFC 3396).
#[derive(Debug, Default)]
struct Options(Vec<(u8, Vec<u8>)>);

impl Options {
    fn read(&mut self, mut bytes: &[u8]) {
        while let [code, rest @ ..] = bytes {
            match (*code, rest) {
                (PAD, rest) => bytes = rest,
                (END, _) => return,
                (code, [length, rest @ ..]) if rest.len() >= usize::from(*length) => {
                    let (value, rest) = rest.split_at(usize::from(*length));
                    match self.0.iter_mut().find(|(existing, _)| *existing == code) {
                        Some((_, existing)) => existing.extend(value),
                        None => self.0.push((code, value.to_vec())),
                    }
                    bytes = rest;
                }
                // Truncated. Keep the options before this one.
                _ => return,
            }
        }
    }

    fn bytes(&self, code: u8) -> &[u8] {
        self.0.iter().find(|(existing, _)| *existing == code).map_or(&[], |(_, value)| value)
    }

    fn seconds(&self, code: u8) -> Option<u32> {
        self.bytes(code).try_into().ok().map(u32::from_be_bytes)
    }

    fn addresses(&self, code: u8) -> Vec<Ipv4Addr> {
        let addresses =
            self.bytes(code).as_chunks().0.iter().map(|octets| Ipv4Addr::from_octets(*octets));
        addresses.filter(is_unicast_host).take(ADDRESSES_MAX).collect()
    }
}

fn address(bytes: &[u8]) -> Option<Ipv4Addr> {
    <[u8; 4]>::try_from(bytes).ok().map(Ipv4Addr::from)
}

/// Whether this is a valid unicast host address.
pub(crate) fn is_unicast_host(address: &Ipv4Addr) -> bool {
    let [first, ..] = address.octets();
    first != 0 && first < 224 && !address.is_loopback()
}

/// Parses RFC 3442 routes, which include only the destination bytes that the prefix covers.
fn routes(mut bytes: &[u8]) -> Vec<(Ipv4Addr, u8, Ipv4Addr)> {
    let mut routes = Vec::new();
    while let [prefix @ 0..=32, rest @ ..] = bytes {
        let significant = usize::from(prefix.div_ceil(8));
        let (Some(destination), Some(router)) =
            (rest.get(..significant), rest.get(significant..significant + 4).and_then(address))
        else {
            return Vec::new();
        };
        let mut octets = [0; 4];
        octets[..significant].copy_from_slice(destination);
        let destination = Ipv4Addr::from_bits(u32::from_be_bytes(octets) & mask(*prefix));
        // A router of 0.0.0.0 marks an on-link destination, which needs no gateway route.
        if is_unicast_host(&router) && routes.len() < ROUTES_MAX {
            routes.push((destination, *prefix, router));
        }
        bytes = &rest[significant + 4..];
    }
    routes
}

/// The mask of a prefix, as a number.
pub(crate) fn mask(prefix: u8) -> u32 {
    u32::MAX.checked_shl(32 - u32::from(prefix.min(32))).unwrap_or(0)
}

/// Returns the domain if it is safe to write to `resolv.conf`.
fn domain(bytes: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(bytes).ok()?.trim_end_matches(['\0', '.']);
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_name = !text.is_empty() && text.len() <= 253 && text.bytes().all(is_valid);
    is_name.then(|| text.to_owned())
}

#[cfg(test)]
pub(crate) mod tests;
