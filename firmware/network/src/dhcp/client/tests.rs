//! Tests against correct, faulty and unresponsive servers.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use proptest::prelude::{any, prop_assert, proptest};

use super::{Action, Client};
use crate::dhcp::message::tests::{ME, SERVER, reply};

const ADDRESS: [u8; 4] = [10, 0, 0, 9];
const OFFER: u8 = 2;
const ACK: u8 = 5;
const NAK: u8 = 6;
const FROM_SERVER: &[u8] = &[54, 4, 10, 0, 0, 1];
const MASK: &[u8] = &[1, 4, 255, 255, 255, 0];
/// A lease time of 1000 s.
const TIME: &[u8] = &[51, 4, 0, 0, 3, 232];

fn client(now: Instant) -> Client {
    Client::new(ME, "rubus", 1, now)
}

/// The transaction ID and message type of the only datagram in `orders`.
fn said(orders: &[Action]) -> (u32, u8) {
    let datagrams: Vec<_> = orders
        .iter()
        .filter_map(|order| match order {
            Action::Send { bytes, .. } => Some(bytes),
            _ => None,
        })
        .collect();
    let [bytes] = datagrams[..] else { panic!("one datagram: {orders:?}") };
    (u32::from_be_bytes(bytes[4..8].try_into().expect("four bytes")), bytes[242])
}

fn taken(orders: &[Action]) -> Option<Ipv4Addr> {
    orders.iter().find_map(|order| match order {
        Action::Take { lease, .. } => Some(lease.address),
        _ => None,
    })
}

fn answer(kind: u8, exchange: u32, address: [u8; 4]) -> Vec<u8> {
    reply(kind, exchange, address, &[FROM_SERVER, MASK, TIME])
}

/// A client that has just leased [`ADDRESS`] for 1000 s.
fn bound(now: Instant) -> Client {
    let mut client = client(now);
    let (exchange, kind) = said(&client.tick(now));
    assert_eq!(kind, 1, "expected DHCPDISCOVER");
    let orders = client.handle_packet(&answer(OFFER, exchange, ADDRESS), now);
    assert_eq!(said(&orders), (exchange, 3), "expected DHCPREQUEST");
    let orders = client.handle_packet(&answer(ACK, exchange, ADDRESS), now);
    assert_eq!(taken(&orders), Some(ADDRESS.into()));
    client
}

#[test]
fn a_lease_is_renewed_then_rebound_then_expires() {
    let began = Instant::now();
    let mut client = bound(began);
    let mut now = client.wake_at();
    assert_eq!(now, began + Duration::from_secs(500));
    let mut asked = Vec::new();
    let orders = loop {
        let orders = client.tick(now);
        if orders.contains(&Action::GiveUp) {
            break orders;
        }
        for order in &orders {
            let Action::Send { to, .. } = order else {
                panic!("expected only sends, got {order:?}")
            };
            asked.push(((now - began).as_secs(), *to));
        }
        now = client.wake_at();
    };
    assert_eq!(now, began + Duration::from_secs(1000), "the lease expires on time");
    let (server, everybody): (Vec<_>, Vec<_>) = asked.iter().partition(|(_, to)| to.is_some());
    assert!(server.iter().all(|(at, to)| *at < 875 && *to == Some(SERVER.into())));
    assert!(everybody.iter().all(|(at, _)| *at >= 875) && !everybody.is_empty());
    assert!(asked.len() < 12, "{asked:?}");
    assert_eq!(said(&orders).1, 1, "discovery restarts immediately");
}

#[test]
fn a_renewal_may_change_the_address() {
    let mut client = bound(Instant::now());
    let now = client.wake_at();
    let (exchange, _) = said(&client.tick(now));
    let orders = client.handle_packet(&answer(ACK, exchange, [10, 0, 0, 77]), now);
    assert_eq!(taken(&orders), Some([10, 0, 0, 77].into()));
}

#[test]
fn a_rejected_renewal_drops_the_address_and_restarts_discovery() {
    let mut client = bound(Instant::now());
    let now = client.wake_at();
    let (exchange, _) = said(&client.tick(now));
    let refusal = reply(NAK, exchange, [0; 4], &[FROM_SERVER]);
    assert_eq!(client.handle_packet(&refusal, now), [Action::GiveUp]);
    let (other, kind) = said(&client.tick(now));
    assert_eq!(kind, 1);
    assert_ne!(other, exchange);
    assert_eq!(client.handle_packet(&refusal, now), [], "a stale NAK is ignored");
}

#[test]
fn a_new_carrier_confirms_the_address() {
    let mut now = Instant::now();
    let mut client = bound(now);
    now += Duration::from_secs(10);
    client.plugged_in(now);
    let orders = client.tick(now);
    let (exchange, kind) = said(&orders);
    assert_eq!(kind, 3);
    let orders = client.handle_packet(&answer(ACK, exchange, ADDRESS), now);
    assert_eq!(taken(&orders), Some(ADDRESS.into()));

    // Without a response, the client keeps the lease and restarts discovery.
    client.plugged_in(now);
    let mut kinds = Vec::new();
    for _ in 0..5 {
        let orders = client.tick(now);
        kinds.push(said(&orders).1);
        assert!(!orders.contains(&Action::GiveUp));
        now = client.wake_at();
    }
    assert_eq!(kinds, [3, 3, 3, 1, 1]);
}

#[test]
fn discovery_backs_off_without_a_response() {
    let began = Instant::now();
    let mut client = client(began);
    let mut calls = Vec::new();
    while calls.len() < 10 {
        let now = client.wake_at();
        assert_eq!(said(&client.tick(now)).1, 1);
        calls.push((now - began).as_secs());
    }
    assert!(calls[3] >= 5 && calls[3] <= 9, "{calls:?}");
    assert!(calls[9] > 120 && calls[9] < 220, "{calls:?}");
}

#[test]
fn an_unacknowledged_offer_is_discarded() {
    let mut now = Instant::now();
    let mut client = client(now);
    let (exchange, _) = said(&client.tick(now));
    client.handle_packet(&answer(OFFER, exchange, ADDRESS), now);
    let mut kinds = Vec::new();
    for _ in 0..3 {
        now = client.wake_at();
        kinds.push(said(&client.tick(now)).1);
    }
    assert_eq!(kinds, [3, 3, 1]);
}

#[test]
fn an_address_that_another_machine_uses_is_declined() {
    let now = Instant::now();
    let mut client = bound(now);
    let orders = client.conflict(now);
    assert_eq!(said(&orders).1, 4);
    assert!(orders.contains(&Action::GiveUp));
    assert!(client.wake_at() >= now + Duration::from_secs(10), "the client backs off");
}

#[test]
fn invalid_leases_are_rejected() {
    let unsound: [(&[u8; 4], &[&[u8]]); 8] = [
        (&ADDRESS, &[MASK, TIME]),
        (&ADDRESS, &[FROM_SERVER, MASK]),
        (&ADDRESS, &[FROM_SERVER, MASK, &[51, 4, 0, 0, 0, 1]]),
        (&ADDRESS, &[FROM_SERVER, TIME, &[1, 4, 255, 0, 255, 0]]),
        (&[0, 0, 0, 0], &[FROM_SERVER, MASK, TIME]),
        (&[127, 0, 0, 1], &[FROM_SERVER, MASK, TIME]),
        (&[224, 0, 0, 1], &[FROM_SERVER, MASK, TIME]),
        (&[10, 0, 0, 255], &[FROM_SERVER, MASK, TIME]),
    ];
    for (address, options) in unsound {
        let now = Instant::now();
        let mut client = client(now);
        let (exchange, _) = said(&client.tick(now));
        assert_eq!(client.handle_packet(&reply(OFFER, exchange, *address, options), now), []);
    }
}

#[test]
fn unrelated_replies_are_ignored() {
    let now = Instant::now();
    let mut client = client(now);
    let (exchange, _) = said(&client.tick(now));
    assert_eq!(client.handle_packet(&answer(OFFER, exchange ^ 1, ADDRESS), now), []);
    let mut other = answer(OFFER, exchange, ADDRESS);
    other[33] ^= 1;
    assert_eq!(client.handle_packet(&other, now), []);
    assert_eq!(
        client.handle_packet(&answer(ACK, exchange, ADDRESS), now),
        [],
        "no request is pending"
    );
}

proptest! {
    /// No input or timing may cause a panic, a packet storm or an endless lease.
    #[test]
    fn arbitrary_replies_cause_bounded_traffic(
        words in proptest::collection::vec((0_u8..8, any::<[u8; 4]>(), any::<u32>(), any::<u32>(), 0_u64..40), 1..60),
    ) {
        let began = Instant::now();
        let mut now = began;
        let mut client = client(now);
        let mut exchange = 0;
        let mut sent: u64 = 0;
        for (kind, address, lease, renew, pause) in &words {
            now += Duration::from_secs(*pause);
            let mut orders = Vec::new();
            while client.wake_at() <= now {
                orders.extend(client.tick(now));
            }
            let mut time = vec![51, 4];
            time.extend(lease.to_be_bytes());
            time.extend([58, 4]);
            time.extend(renew.to_be_bytes());
            for order in &orders {
                if let Action::Send { bytes, .. } = order {
                    exchange = u32::from_be_bytes(bytes[4..8].try_into().expect("four bytes"));
                }
            }
            orders.extend(client.handle_packet(&reply(*kind, exchange, *address, &[FROM_SERVER, MASK, &time]), now));
            for order in &orders {
                match order {
                    Action::Send { .. } => sent += 1,
                    Action::Take { until, .. } => prop_assert!(*until >= now + Duration::from_secs(4)),
                    Action::GiveUp => {}
                }
            }
        }
        let heard = u64::try_from(words.len()).expect("few");
        prop_assert!(sent <= 2 * heard + 2 * (now - began).as_secs() + 2);
    }
}

#[test]
fn the_previous_address_is_requested_once_before_another_is_accepted() {
    const OTHER: [u8; 4] = [10, 0, 0, 77];
    for response in [Some(ACK), Some(NAK), None] {
        let now = Instant::now();
        let mut client = client(now);
        client.prefer(Some(ADDRESS.into()));
        let (exchange, _) = said(&client.tick(now));
        let orders = client.handle_packet(&answer(OFFER, exchange, OTHER), now);
        let [Action::Send { bytes, .. }] = &orders[..] else { panic!("{orders:?}") };
        assert!(bytes.windows(6).any(|option| option == [50, 4, 10, 0, 0, 9]));
        match response
            .map(|kind| (kind, client.handle_packet(&answer(kind, exchange, ADDRESS), now)))
        {
            Some((ACK, orders)) => {
                assert_eq!(taken(&orders), Some(ADDRESS.into()));
                continue;
            }
            Some((_, orders)) => assert_eq!(orders, [Action::GiveUp]),
            None => {}
        }
        let now = client.wake_at();
        let (exchange, _) = said(&client.tick(now));
        client.handle_packet(&answer(OFFER, exchange, OTHER), now);
        assert_eq!(
            taken(&client.handle_packet(&answer(ACK, exchange, OTHER), now)),
            Some(OTHER.into())
        );
    }
}
