use super::*;

const NAME: &str = "photos.local";

fn ip(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, host)
}

fn zone(host: u8) -> Zone {
    let (names, cluster) = ([NAME.to_owned()].into(), [ip(host)].into());
    Zone { names, address: ip(host), is_answering: true, cluster }
}

/// Runs responders on one link for `seconds`, and returns the messages that they sent.
fn run(hosts: &mut [&mut Responder], now: &mut Instant, seconds: u32) -> Vec<Received> {
    let mut sent = Vec::new();
    for _ in 0..seconds * 20 {
        for sender in 0..hosts.len() {
            let from = SocketAddrV4::new(hosts[sender].zone.address, 5353);
            for (_, bytes) in hosts[sender].tick(*now) {
                for host in hosts.iter_mut() {
                    host.receive(&bytes, from, *now);
                }
                sent.extend(message::parse(&bytes));
            }
        }
        *now += Duration::from_millis(50);
    }
    sent
}

fn established(zone: Zone, now: &mut Instant) -> Responder {
    let mut responder = Responder::new(zone, *now);
    run(&mut [&mut responder], now, 5);
    responder
}

fn answers(responder: &mut Responder, now: Instant) -> bool {
    let query = message::probe("Photos.LOCAL", ip(200)).unwrap();
    !responder.receive(&query, SocketAddrV4::new(ip(200), 40_000), now).is_empty()
}

#[test]
fn a_name_is_probed_announced_and_withdrawn() {
    let mut now = Instant::now();
    let mut responder = Responder::new(zone(1), now);
    assert!(!answers(&mut responder, now));
    let sent = run(&mut [&mut responder], &mut now, 5);
    let kinds = Vec::from_iter(sent.iter().map(|it| it.is_response));
    assert_eq!(kinds, [false, false, false, true, true, true]);
    assert!(answers(&mut responder, now) && responder.wake_at().is_none());
    let goodbyes = responder.update(Zone { names: BTreeSet::new(), ..zone(1) }, now);
    assert_eq!(goodbyes, [(GROUP, message::response(NAME, ip(1), Ttl::ZERO).unwrap())]);
    assert!(!answers(&mut responder, now));
}

#[test]
fn a_used_name_is_a_problem_until_its_owner_leaves() {
    let mut now = Instant::now();
    let mut owner = established(zone(1), &mut now);
    let mut late = Responder::new(zone(2), now);
    run(&mut [&mut owner, &mut late], &mut now, 30);
    assert!(
        late.problems()[0].starts_with("photos.local is already used by the device at 192.0.2.1")
    );
    assert!(answers(&mut owner, now) && !answers(&mut late, now));
    run(&mut [&mut late], &mut now, 12);
    assert!(late.problems().is_empty() && answers(&mut late, now));
}

#[test]
fn simultaneous_claims_and_joined_networks_leave_one_owner() {
    for seconds_apart in [0, 1] {
        let mut now = Instant::now();
        let [mut low, mut high] = [1, 2].map(|host| Responder::new(zone(host), now));
        let mut same_time = now;
        run(&mut [&mut low], &mut same_time, seconds_apart);
        run(&mut [&mut high], &mut now, seconds_apart);
        run(&mut [&mut low, &mut high], &mut now, 5);
        assert_ne!(answers(&mut low, now), answers(&mut high, now));
        assert_eq!(low.problems().len() + high.problems().len(), 1);
    }
}

#[test]
fn a_standby_takes_over_without_probing_again() {
    let mut now = Instant::now();
    let member = |host| Zone { cluster: [ip(1), ip(2)].into(), ..zone(host) };
    let mut primary = established(member(1), &mut now);
    let mut standby = Responder::new(Zone { is_answering: false, ..member(2) }, now);
    run(&mut [&mut primary, &mut standby], &mut now, 5);
    assert!(!answers(&mut standby, now));
    standby.update(member(2), now);
    assert_eq!(standby.tick(now), [(GROUP, message::response(NAME, ip(2), TTL).unwrap())]);
}

#[test]
fn repeated_records_goodbyes_and_truncated_messages_are_no_conflict() {
    let mut now = Instant::now();
    let mut responder = established(zone(1), &mut now);
    let from = SocketAddrV4::new(ip(9), 5353);
    responder.receive(&message::response(NAME, ip(1), TTL).unwrap(), from, now);
    let goodbye = message::response(NAME, ip(9), Ttl::ZERO).unwrap();
    for length in 0..=goodbye.len() {
        responder.receive(&goodbye[..length], from, now);
    }
    assert!(answers(&mut responder, now));
}

#[test]
fn a_burst_of_queries_gets_one_response() {
    let mut now = Instant::now();
    let mut responder = established(zone(1), &mut now);
    let query = message::probe(NAME, ip(9)).unwrap();
    let responses = (0..100).map(|_| {
        responder.receive(&query, SocketAddrV4::new(ip(9), 5353), now);
        responder.tick(now).len()
    });
    assert_eq!(responses.sum::<usize>(), 1);
}
