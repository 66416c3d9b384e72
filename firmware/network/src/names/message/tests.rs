use domain::base::{Question as DnsQuestion, iana::Rtype};
use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

use super::*;

/// An A query for `name`, with an optional EDNS payload size.
fn query(name: &str, size: Option<u16>) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec().question();
    builder.header_mut().set_id(7);
    builder.header_mut().set_rd(true);
    let name: Name<Vec<u8>> = name.parse().unwrap();
    builder.push((&name, Rtype::A)).expect("capacity remains");
    let mut builder = builder.additional();
    if let Some(size) = size {
        let with_size = builder.opt(|opt| {
            opt.set_udp_payload_size(size);
            Ok(())
        });
        with_size.expect("capacity remains");
    }
    builder.finish()
}

fn read(bytes: &[u8]) -> Query {
    Query::read(bytes).expect("a valid query")
}

fn message(bytes: Vec<u8>) -> Message<Vec<u8>> {
    Message::from_octets(bytes).expect("a valid message")
}

fn addresses(count: u8) -> Vec<Record> {
    (0..count).map(|last| Record::Address([10, 0, 1, last].into())).collect()
}

/// A resolver's response without records.
fn resolved(query: &Message<Vec<u8>>, code: Rcode) -> Vec<u8> {
    MessageBuilder::new_vec().start_answer(query, code).expect("capacity remains").finish()
}

#[test]
fn a_response_preserves_the_id_and_case_of_the_query() {
    let query = query("WeB.BackEnd", None);
    let response = message(read(&query).answer(Rcode::NOERROR, &addresses(2), Transport::Udp));
    assert!(response.is_answer(&message(query.clone())));
    assert_eq!(&response.as_slice()[QUESTION_OFFSET..], &{
        let record = |last| [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 10, 0, 1, last];
        [&query[QUESTION_OFFSET..], &record(0), &record(1)].concat()
    });
    let header = response.header();
    assert!(header.rd() && header.ra() && !header.tc() && !header.aa());
    assert!(response.opt().is_none(), "an OPT record answers an OPT record");
}

#[test]
fn an_edns_query_is_answered_with_an_opt_record() {
    for code in [Rcode::NOERROR, Rcode::NXDOMAIN, Rcode::SERVFAIL, Rcode::REFUSED] {
        let query = read(&query("web", Some(1_232)));
        let response = message(query.answer(code, &[], Transport::Udp));
        assert!(response.opt().is_some() && response.header().rcode() == code);
    }
}

#[test]
fn long_responses_are_truncated_only_over_udp() {
    for (size, limit) in [(None, 512), (Some(0), 512), (Some(1_232), 1_232), (Some(65_535), 4_096)]
    {
        let query = read(&query("web", size));
        let full = message(query.answer(Rcode::NOERROR, &addresses(255), Transport::Tcp));
        assert_eq!((full.header().tc(), full.header_counts().ancount()), (false, 255));
        let truncated = message(query.answer(Rcode::NOERROR, &addresses(255), Transport::Udp));
        let count = usize::from(truncated.header_counts().ancount());
        assert_eq!(truncated.header().tc(), count < 255);
        assert_eq!(truncated.opt().is_some(), size.is_some());
        // Truncation keeps as many records as fit.
        assert!(truncated.as_slice().len() <= limit && (count == 255 || count > (limit - 50) / 16));
    }
}

#[test]
fn invalid_queries_get_no_response() {
    let valid = query("web", None);
    let changed = |at: usize, byte: u8| {
        let mut bytes = valid.clone();
        bytes[at] = byte;
        bytes
    };
    assert!(Query::read(&valid).is_some());
    let response = changed(2, 0x81);
    let (no_question, two_questions) = (changed(5, 0), changed(5, 2));
    let backwards = changed(QUESTION_OFFSET, 0xc0);
    for bytes in [&response, &no_question, &two_questions, &backwards, &valid[..20], &[]] {
        assert!(Query::read(bytes).is_none(), "{bytes:?}");
    }
    assert!(Query::read(&[valid, vec![0; QUERY_BYTES_MAX]].concat()).is_none());
}

#[test]
fn an_upstream_response_must_match_the_query() {
    let query = read(&query("Example.COM", None));
    let sent = query.with_id(99);
    let response = resolved(&sent, Rcode::NOERROR);
    let adopted = query.accept_response(99, response.clone()).expect("the response matches");
    assert_eq!(adopted.bytes, resolved(&query.message, Rcode::NOERROR));

    let lowercase = response.to_ascii_lowercase();
    assert_ne!(lowercase, response);
    let adopted = query.accept_response(99, lowercase).expect("the name matches");
    assert_eq!(adopted.bytes, resolved(&query.message, Rcode::NOERROR));

    let other = read(&self::query("example.org", None)).with_id(99);
    assert!(query.accept_response(98, response).is_none(), "wrong message ID");
    assert!(query.accept_response(99, resolved(&other, Rcode::NOERROR)).is_none(), "wrong name");
    assert!(query.accept_response(99, sent.clone().into_octets()).is_none(), "not a response");

    // An error response may omit the question.
    let bare = |code| {
        let mut bytes = resolved(&sent, code)[..QUESTION_OFFSET].to_vec();
        bytes[5] = 0;
        query.accept_response(99, bytes)
    };
    assert!(bare(Rcode::NOERROR).is_none());
    assert_eq!(bare(Rcode::FORMERR).expect("the response matches").code, Rcode::FORMERR);
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        name in "[a-zA-Z0-9_-]{1,63}(\\.[a-z]{1,9}){0,5}",
        size in any::<Option<u16>>(),
    ) {
        let valid = query(&name, size);
        let mut changed = valid.clone();
        for (at, byte) in changes {
            let at = at.index(changed.len());
            changed[at] = byte;
        }
        let request = read(&valid);
        for bytes in [&bytes, &changed] {
            if let Some(query) = Query::read(bytes) {
                let _ = query.question();
                for transport in [Transport::Udp, Transport::Tcp] {
                    let response = query.answer(Rcode::NOERROR, &addresses(200), transport);
                    prop_assert!(transport == Transport::Tcp || response.len() <= RESPONSE_BYTES_MAX);
                    prop_assert!(message(response).is_answer(&query.message));
                }
                let _ = query.accept_response(7, changed.clone());
            }
            let mut response = bytes.clone();
            if let Some(flags) = response.get_mut(2) {
                *flags |= 0x80;
            }
            if let Some(relayed) = request.accept_response(7, response.clone()) {
                prop_assert_eq!(relayed.bytes.len(), response.len());
            }
        }
    }

    #[test]
    fn questions_round_trip(name in "[a-z0-9_-]{1,63}(\\.[a-z]{1,9}){0,5}") {
        let message = message(query(&name, None));
        let request: DnsQuestion<_> = message.sole_question().unwrap();
        let read = read(message.as_slice()).question().expect("a standard query");
        prop_assert_eq!((&read.name, read.kind), (&name, request.qtype()));
    }
}
