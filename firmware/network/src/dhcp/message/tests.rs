//! Tests of the wire format and of malformed messages.

use std::net::Ipv4Addr;

use proptest::prelude::{any, prop_assert, proptest};

use super::{Query, Reply, ReplyKind, decode, encode, is_unicast_host};

pub(crate) const OWN_MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
pub(crate) const SERVER: [u8; 4] = [10, 0, 0, 1];

/// A server's reply with these options.
pub(crate) fn reply(kind: u8, transaction_id: u32, address: [u8; 4], options: &[&[u8]]) -> Vec<u8> {
    let mut bytes = vec![2, 1, 6, 0];
    bytes.extend(transaction_id.to_be_bytes());
    bytes.resize(16, 0);
    bytes.extend(address);
    bytes.resize(28, 0);
    bytes.extend(OWN_MAC);
    bytes.resize(236, 0);
    bytes.extend([99, 130, 83, 99, 53, 1, kind]);
    for option in options {
        bytes.extend(*option);
    }
    bytes.push(255);
    bytes
}

#[test]
fn a_discover_message_matches_the_rfc() {
    let bytes = encode(Query::Discover, 0x0102_0304, 5, OWN_MAC, "rubus");
    assert_eq!(bytes.len(), 300, "old relays drop shorter messages");
    assert_eq!(bytes[..12], [1, 1, 6, 0, 1, 2, 3, 4, 0, 5, 0x80, 0]);
    assert_eq!(bytes[28..34], OWN_MAC);
    let options = [
        99, 130, 83, 99, 53, 1, 1, 61, 7, 1, 2, 0, 0, 0, 0, 1, 57, 2, 5, 192, 55, 8, 1, 121, 3, 6,
        15, 42, 58, 59, 12, 5, b'r', b'u', b'b', b'u', b's', 255,
    ];
    assert_eq!(bytes[236..236 + options.len()], options);
}

#[test]
fn a_renewal_has_a_client_address_and_no_server_id() {
    let address = Ipv4Addr::new(10, 0, 0, 9);
    let bytes = encode(Query::Renew { address }, 1, 0, OWN_MAC, "");
    assert_eq!(bytes[10..16], [0, 0, 10, 0, 0, 9]);
    assert!(!bytes.windows(6).any(|part| part == [50, 4, 10, 0, 0, 9]));
    let server = Some(Ipv4Addr::from(SERVER));
    let bytes = encode(Query::Request { address, server }, 1, 0, OWN_MAC, "");
    assert!(bytes.windows(12).any(|part| part == [50, 4, 10, 0, 0, 9, 54, 4, 10, 0, 0, 1]));
}

#[test]
fn a_reply_is_decoded_with_all_its_options() {
    let bytes = reply(
        5,
        7,
        [10, 0, 0, 9],
        &[
            &[0, 0, 54, 4, 10, 0, 0, 1, 1, 4, 255, 255, 255, 0],
            &[6, 8, 10, 0, 0, 1, 127, 0, 0, 1],
            &[6, 4, 10, 0, 0, 2],
            &[15, 5, b'h', b'o', b'm', b'e', 0],
            &[51, 4, 0, 0, 14, 16],
            &[121, 14, 24, 192, 168, 7, 10, 0, 0, 3, 0, 10, 0, 0, 4, 32],
        ],
    );
    let decoded = decode(&bytes).expect("a valid reply");
    assert_eq!(decoded.kind, ReplyKind::Ack);
    assert_eq!((decoded.transaction_id, decoded.address), (7, [10, 0, 0, 9].into()));
    assert_eq!(decoded.server, Some(SERVER.into()));
    assert_eq!(
        decoded.dns,
        [Ipv4Addr::from(SERVER), [10, 0, 0, 2].into()],
        "loopback is not a valid server"
    );
    assert_eq!(decoded.domain.as_deref(), Some("home"));
    assert_eq!(decoded.lease_s, Some(3600));
    assert_eq!(decoded.routes, [], "a truncated list is ignored");
}

#[test]
fn routes_are_unpacked() {
    let option: &[u8] = &[121, 13, 24, 192, 168, 7, 10, 0, 0, 3, 0, 10, 0, 0, 4];
    let decoded = decode(&reply(5, 7, [10, 0, 0, 9], &[option])).expect("a valid reply");
    let default_route = (Ipv4Addr::UNSPECIFIED, 0, [10, 0, 0, 4].into());
    assert_eq!(
        decoded.routes,
        [([192, 168, 7, 0].into(), 24, [10, 0, 0, 3].into()), default_route]
    );
}

#[test]
fn a_domain_cannot_inject_lines_into_a_file() {
    let option: &[u8] = &[15, 8, b'a', b'\n', b'n', b'a', b'm', b'e', b's', b'!'];
    let decoded = decode(&reply(5, 7, [10, 0, 0, 9], &[option])).expect("a valid reply");
    assert_eq!(decoded.domain, None);
}

fn is_bounded(reply: &Reply) -> bool {
    let lists = [&reply.routers, &reply.dns, &reply.time_servers];
    lists.iter().all(|list| list.len() <= 8 && list.iter().all(is_unicast_host))
        && reply.routes.len() <= 16
        && reply.domain.as_ref().is_none_or(|domain| domain.len() <= 253)
}

proptest! {
    #[test]
    fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..1500)) {
        let _ = decode(&bytes);
    }

    #[test]
    fn hostile_options_are_bounded(options in proptest::collection::vec(any::<u8>(), 0..1200)) {
        if let Some(decoded) = decode(&reply(5, 7, [10, 0, 0, 9], &[&options])) {
            prop_assert!(is_bounded(&decoded));
        }
    }

    #[test]
    fn overloaded_fields_are_bounded(header in proptest::collection::vec(any::<u8>(), 192)) {
        let mut bytes = reply(5, 7, [10, 0, 0, 9], &[&[52, 1, 3]]);
        bytes[44..236].copy_from_slice(&header);
        if let Some(decoded) = decode(&bytes) {
            prop_assert!(is_bounded(&decoded));
        }
    }
}
