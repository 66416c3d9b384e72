use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{Applied, Command, Entry, Rejection, TaskId, Timestamp, format};
use proptest::prelude::{any, proptest};

use super::*;
use crate::consensus::types::{Content, Proposal, VoterSets};

const NODE: NodeId = NodeId::from_random(7);
const VOTE: RaftVote = RaftVote { term: 3, candidate: NODE, is_won: true };
const POSITION: Position = Position { term: 3, index: 4 };

fn hex(message: &impl Serialize) -> String {
    let bytes = postcard::to_vec(message).expect("encoding succeeds");
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn command() -> Command {
    Command::RemoveTask { id: TaskId::from_random(5) }
}

fn append() -> Append {
    let entry = Entry { at: Timestamp::from_millis(300), commands: vec![command()] };
    let voters = VoterSets {
        sets: vec![BTreeSet::from([NODE])],
        learners: BTreeSet::from([NodeId::from_random(8)]),
    };
    let contents =
        [Content::Blank, Content::Entry(Proposal(Arc::new(entry))), Content::Voters(voters)];
    Append {
        vote: VOTE,
        previous: Some(POSITION),
        items: contents.map(|content| Item { position: POSITION, content }).into(),
        committed: None,
        quorum_age: Some(Duration::from_millis(1_500)),
        is_voter: true,
    }
}

#[test]
fn the_request_encoding_is_frozen() {
    let candidacy = || Candidacy { vote: VOTE, last: Some(POSITION), is_handover: false };
    let handover = Handover { vote: VOTE, successor: NODE, last: None };
    let offer = SnapshotOffer { vote: VOTE, bytes: 300, is_voter: false };
    let requests = [
        ClientFrame::Ping,
        ClientFrame::Request(1, Request::Append(append())),
        ClientFrame::Request(2, Request::Vote(candidacy())),
        ClientFrame::Request(3, Request::PreVote(candidacy())),
        ClientFrame::Request(4, Request::Lead(handover)),
        ClientFrame::Request(5, Request::Snapshot(offer)),
        ClientFrame::Request(6, Request::Propose(format::encode(&[command()].as_slice()))),
        ClientFrame::Request(7, Request::NotifyRemoval(RemovalNotice { since: POSITION })),
        ClientFrame::Chunk(vec![1, 2, 3]),
    ];
    let frozen = [
        "00",
        "01010003070101030403030400030401090207ac020110010105030402010107010800010180cab5ee0101",
        "01020103070101030400",
        "01030203070101030400",
        "0104030307010700",
        "010504030701ac0200",
        "010605050110010105",
        "0107060304",
        "0203010203",
    ];
    assert_eq!(requests.each_ref().map(hex), frozen);
}

#[test]
fn the_response_encoding_is_frozen() {
    let voted = Voted { vote: VOTE, is_granted: true, last: Some(POSITION) };
    let missing = HandoverRefusal::ItemsMissing(Some(POSITION), None);
    let no_quorum = Refusal::NoQuorum { reachable: 1, managers: 3, may_apply: true };
    let outcomes = vec![Ok(Applied::Done), Err(Rejection::AlreadyBootstrapped)];
    let responses = [
        ServerFrame::Pong,
        ServerFrame::Reply(1, Reply::Appended(Appended::All)),
        ServerFrame::Reply(2, Reply::Appended(Appended::UpTo(Some(POSITION)))),
        ServerFrame::Reply(3, Reply::Appended(Appended::Conflict)),
        ServerFrame::Reply(4, Reply::Appended(Appended::LaterVote(VOTE))),
        ServerFrame::Reply(5, Reply::Voted(voted)),
        ServerFrame::Reply(6, Reply::Leading(Ok(()))),
        ServerFrame::Reply(7, Reply::Leading(Err(HandoverRefusal::VoteChanged(VOTE, VOTE)))),
        ServerFrame::Reply(8, Reply::Leading(Err(missing))),
        ServerFrame::Reply(9, Reply::Installed(VOTE)),
        ServerFrame::Reply(10, Reply::Proposed(Ok(outcomes))),
        ServerFrame::Reply(11, Reply::Proposed(Err(Refusal::NotLeader(Some(NODE))))),
        ServerFrame::Reply(12, Reply::Proposed(Err(no_quorum))),
        ServerFrame::Reply(13, Reply::Proposed(Err(Refusal::Uncertain))),
        ServerFrame::Reply(14, Reply::Proposed(Err(Refusal::Stopped("x".to_owned())))),
        ServerFrame::Reply(15, Reply::Proposed(Err(Refusal::DiskFull(NODE)))),
        ServerFrame::Reply(16, Reply::NotAVoter(RemovalNotice { since: POSITION })),
        ServerFrame::Reply(17, Reply::Dormant),
        ServerFrame::Reply(18, Reply::LogLost),
        ServerFrame::Reply(19, Reply::Refused("x".to_owned())),
        ServerFrame::Reply(20, Reply::Done),
    ];
    let frozen = [
        "00",
        "01010000",
        "01020001010304",
        "01030002",
        "01040003030701",
        "01050103070101010304",
        "01060200",
        "0107020100030701030701",
        "010802010101030400",
        "010903030701",
        "010a0406000200000100",
        "010b040401000107",
        "010c040701010303010301",
        "010d04020102",
        "010e040401030178",
        "010f0403010407",
        "0110050304",
        "011106",
        "011207",
        "0113080178",
        "011409",
    ];
    assert_eq!(responses.each_ref().map(hex), frozen);
}

proptest! {
    #[test]
    fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let bytes = BytesMut::from(bytes.as_slice());
        let _ = decode::<ClientFrame>(&bytes);
        let _ = decode::<ServerFrame>(&bytes);
    }
}

#[test]
fn a_handover_overrides_only_the_lease_of_the_leader_that_began_it() {
    let leader_of = |term| RaftVote { term, is_won: true, ..VOTE };
    let vote = RaftVote { term: 8, is_won: false, ..VOTE };
    let handover = Candidacy { vote, last: None, is_handover: true };
    assert!(handover.is_authorized_by(leader_of(7)));
    for term in [6, 8, 9, u64::MAX] {
        assert!(!handover.is_authorized_by(leader_of(term)), "term {term}");
    }
    assert!(!handover.is_authorized_by(RaftVote { is_won: false, ..leader_of(7) }));
    assert!(!Candidacy { is_handover: false, ..handover }.is_authorized_by(leader_of(7)));
}
