//! Tests against correct, faulty and unresponsive servers.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use proptest::prelude::{any, prop_assert, proptest};

use super::{Action, Client};
use crate::dhcp::message::tests::{OWN_MAC, SERVER, reply};

const ADDRESS: [u8; 4] = [10, 0, 0, 9];
const OFFER: u8 = 2;
const ACK: u8 = 5;
const NAK: u8 = 6;
const FROM_SERVER: &[u8] = &[54, 4, 10, 0, 0, 1];
const MASK: &[u8] = &[1, 4, 255, 255, 255, 0];
/// A lease time of 1000 s.
const TIME: &[u8] = &[51, 4, 0, 0, 3, 232];

fn client(now: Instant) -> Client {
    Client::new(OWN_MAC, "rubus", 1, now)
}

/// The transaction ID and message type of the only datagram in `actions`.
fn sent_message(actions: &[Action]) -> (u32, u8) {
    let datagrams: Vec<_> = actions
        .iter()
        .filter_map(|action| match action {
            Action::Send { bytes, .. } => Some(bytes),
            _ => None,
        })
        .collect();
    let [bytes] = datagrams[..] else { panic!("one datagram: {actions:?}") };
    (u32::from_be_bytes(bytes[4..8].try_into().expect("four bytes")), bytes[242])
}

fn assigned_address(actions: &[Action]) -> Option<Ipv4Addr> {
    actions.iter().find_map(|action| match action {
        Action::Assign { lease, .. } => Some(lease.address),
        _ => None,
    })
}

fn server_reply(kind: u8, transaction_id: u32, address: [u8; 4]) -> Vec<u8> {
    reply(kind, transaction_id, address, &[FROM_SERVER, MASK, TIME])
}

/// A client that has just leased [`ADDRESS`] for 1000 s.
fn bound(now: Instant) -> Client {
    let mut client = client(now);
    let (transaction_id, kind) = sent_message(&client.tick(now));
    assert_eq!(kind, 1, "expected DHCPDISCOVER");
    let actions = client.handle_packet(&server_reply(OFFER, transaction_id, ADDRESS), now);
    assert_eq!(sent_message(&actions), (transaction_id, 3), "expected DHCPREQUEST");
    let actions = client.handle_packet(&server_reply(ACK, transaction_id, ADDRESS), now);
    assert_eq!(assigned_address(&actions), Some(ADDRESS.into()));
    client
}

#[test]
fn a_lease_is_renewed_then_rebound_then_expires() {
    let started_at = Instant::now();
    let mut client = bound(started_at);
    let mut now = client.wake_at();
    assert_eq!(now, started_at + Duration::from_secs(500));
    let mut requests = Vec::new();
    let actions = loop {
        let actions = client.tick(now);
        if actions.contains(&Action::Release) {
            break actions;
        }
        for action in &actions {
            let Action::Send { to, .. } = action else {
                panic!("expected only sends, got {action:?}")
            };
            requests.push(((now - started_at).as_secs(), *to));
        }
        now = client.wake_at();
    };
    assert_eq!(now, started_at + Duration::from_secs(1000), "the lease expires on time");
    let (server, broadcasts): (Vec<_>, Vec<_>) = requests.iter().partition(|(_, to)| to.is_some());
    assert!(server.iter().all(|(at, to)| *at < 875 && *to == Some(SERVER.into())));
    assert!(broadcasts.iter().all(|(at, _)| *at >= 875) && !broadcasts.is_empty());
    assert!(requests.len() < 12, "{requests:?}");
    assert_eq!(sent_message(&actions).1, 1, "discovery restarts immediately");
}

#[test]
fn a_renewal_may_change_the_address() {
    let mut client = bound(Instant::now());
    let now = client.wake_at();
    let (transaction_id, _) = sent_message(&client.tick(now));
    let actions = client.handle_packet(&server_reply(ACK, transaction_id, [10, 0, 0, 77]), now);
    assert_eq!(assigned_address(&actions), Some([10, 0, 0, 77].into()));
}

#[test]
fn a_rejected_renewal_drops_the_address_and_restarts_discovery() {
    let mut client = bound(Instant::now());
    let now = client.wake_at();
    let (transaction_id, _) = sent_message(&client.tick(now));
    let refusal = reply(NAK, transaction_id, [0; 4], &[FROM_SERVER]);
    assert_eq!(client.handle_packet(&refusal, now), [Action::Release]);
    let (other, kind) = sent_message(&client.tick(now));
    assert_eq!(kind, 1);
    assert_ne!(other, transaction_id);
    assert_eq!(client.handle_packet(&refusal, now), [], "a stale NAK is ignored");
}

#[test]
fn a_new_carrier_confirms_the_address() {
    let mut now = Instant::now();
    let mut client = bound(now);
    now += Duration::from_secs(10);
    client.handle_carrier_up(now);
    let actions = client.tick(now);
    let (transaction_id, kind) = sent_message(&actions);
    assert_eq!(kind, 3);
    let actions = client.handle_packet(&server_reply(ACK, transaction_id, ADDRESS), now);
    assert_eq!(assigned_address(&actions), Some(ADDRESS.into()));

    // Without a response, the client keeps the lease and restarts discovery.
    client.handle_carrier_up(now);
    let mut kinds = Vec::new();
    for _ in 0..5 {
        let actions = client.tick(now);
        kinds.push(sent_message(&actions).1);
        assert!(!actions.contains(&Action::Release));
        now = client.wake_at();
    }
    assert_eq!(kinds, [3, 3, 3, 1, 1]);
}

#[test]
fn discovery_backs_off_without_a_response() {
    let started_at = Instant::now();
    let mut client = client(started_at);
    let mut send_times = Vec::new();
    while send_times.len() < 10 {
        let now = client.wake_at();
        assert_eq!(sent_message(&client.tick(now)).1, 1);
        send_times.push((now - started_at).as_secs());
    }
    assert!(send_times[3] >= 5 && send_times[3] <= 9, "{send_times:?}");
    assert!(send_times[9] > 120 && send_times[9] < 220, "{send_times:?}");
}

#[test]
fn an_unacknowledged_offer_is_discarded() {
    let mut now = Instant::now();
    let mut client = client(now);
    let (transaction_id, _) = sent_message(&client.tick(now));
    client.handle_packet(&server_reply(OFFER, transaction_id, ADDRESS), now);
    let mut kinds = Vec::new();
    for _ in 0..3 {
        now = client.wake_at();
        kinds.push(sent_message(&client.tick(now)).1);
    }
    assert_eq!(kinds, [3, 3, 1]);
}

#[test]
fn an_address_that_another_machine_uses_is_declined() {
    let now = Instant::now();
    let mut client = bound(now);
    let actions = client.conflict(now);
    assert_eq!(sent_message(&actions).1, 4);
    assert!(actions.contains(&Action::Release));
    assert!(client.wake_at() >= now + Duration::from_secs(10), "the client backs off");
}

#[test]
fn invalid_leases_are_rejected() {
    let invalid: [(&[u8; 4], &[&[u8]]); 8] = [
        (&ADDRESS, &[MASK, TIME]),
        (&ADDRESS, &[FROM_SERVER, MASK]),
        (&ADDRESS, &[FROM_SERVER, MASK, &[51, 4, 0, 0, 0, 1]]),
        (&ADDRESS, &[FROM_SERVER, TIME, &[1, 4, 255, 0, 255, 0]]),
        (&[0, 0, 0, 0], &[FROM_SERVER, MASK, TIME]),
        (&[127, 0, 0, 1], &[FROM_SERVER, MASK, TIME]),
        (&[224, 0, 0, 1], &[FROM_SERVER, MASK, TIME]),
        (&[10, 0, 0, 255], &[FROM_SERVER, MASK, TIME]),
    ];
    for (address, options) in invalid {
        let now = Instant::now();
        let mut client = client(now);
        let (transaction_id, _) = sent_message(&client.tick(now));
        assert_eq!(client.handle_packet(&reply(OFFER, transaction_id, *address, options), now), []);
    }
}

#[test]
fn unrelated_replies_are_ignored() {
    let now = Instant::now();
    let mut client = client(now);
    let (transaction_id, _) = sent_message(&client.tick(now));
    assert_eq!(client.handle_packet(&server_reply(OFFER, transaction_id ^ 1, ADDRESS), now), []);
    let mut other = server_reply(OFFER, transaction_id, ADDRESS);
    other[33] ^= 1;
    assert_eq!(client.handle_packet(&other, now), []);
    assert_eq!(
        client.handle_packet(&server_reply(ACK, transaction_id, ADDRESS), now),
        [],
        "no request is pending"
    );
}

proptest! {
    /// No input or timing may cause a panic, a packet storm or an endless lease.
    #[test]
    fn arbitrary_replies_cause_bounded_traffic(
        replies in proptest::collection::vec((0_u8..8, any::<[u8; 4]>(), any::<u32>(), any::<u32>(), 0_u64..40), 1..60),
    ) {
        let started_at = Instant::now();
        let mut now = started_at;
        let mut client = client(now);
        let mut transaction_id = 0;
        let mut sent: u64 = 0;
        for (kind, address, lease, renew, pause) in &replies {
            now += Duration::from_secs(*pause);
            let mut actions = Vec::new();
            while client.wake_at() <= now {
                actions.extend(client.tick(now));
            }
            let mut time = vec![51, 4];
            time.extend(lease.to_be_bytes());
            time.extend([58, 4]);
            time.extend(renew.to_be_bytes());
            for action in &actions {
                if let Action::Send { bytes, .. } = action {
                    transaction_id = u32::from_be_bytes(bytes[4..8].try_into().expect("four bytes"));
                }
            }
            actions.extend(client.handle_packet(&reply(*kind, transaction_id, *address, &[FROM_SERVER, MASK, &time]), now));
            for action in &actions {
                match action {
                    Action::Send { .. } => sent += 1,
                    Action::Assign { until, .. } => prop_assert!(*until >= now + Duration::from_secs(4)),
                    Action::Release => {}
                }
            }
        }
        let received = u64::try_from(replies.len()).unwrap();
        prop_assert!(sent <= 2 * received + 2 * (now - started_at).as_secs() + 2);
    }
}

#[test]
fn the_previous_address_is_requested_once_before_another_is_accepted() {
    const OTHER: [u8; 4] = [10, 0, 0, 77];
    for response in [Some(ACK), Some(NAK), None] {
        let now = Instant::now();
        let mut client = client(now);
        client.prefer(Some(ADDRESS.into()));
        let (transaction_id, _) = sent_message(&client.tick(now));
        let actions = client.handle_packet(&server_reply(OFFER, transaction_id, OTHER), now);
        let [Action::Send { bytes, .. }] = &actions[..] else { panic!("{actions:?}") };
        assert!(bytes.windows(6).any(|option| option == [50, 4, 10, 0, 0, 9]));
        match response.map(|kind| {
            (kind, client.handle_packet(&server_reply(kind, transaction_id, ADDRESS), now))
        }) {
            Some((ACK, actions)) => {
                assert_eq!(assigned_address(&actions), Some(ADDRESS.into()));
                continue;
            }
            Some((_, actions)) => assert_eq!(actions, [Action::Release]),
            None => {}
        }
        let now = client.wake_at();
        let (transaction_id, _) = sent_message(&client.tick(now));
        client.handle_packet(&server_reply(OFFER, transaction_id, OTHER), now);
        assert_eq!(
            assigned_address(&client.handle_packet(&server_reply(ACK, transaction_id, OTHER), now)),
            Some(OTHER.into())
        );
    }
}
