//! Tests of the session wire format and of invalid frames.

use bramble_cluster::{Assignment, Generation, Platform, Resources, Version};
use tokio::io::AsyncWriteExt;

use super::*;

fn encoded<M: Serialize>(message: M) -> String {
    hex::encode(format::encode(&message))
}

fn hello() -> NodeMessage {
    NodeMessage::Hello(Hello {
        instance: 7,
        description: NodeDescription {
            hostname: "pi-1".to_owned(),
            platform: Platform { os: "linux".to_owned(), architecture: "arm64".to_owned() },
            resources: Resources { nano_cpus: 4, memory_bytes: 300 },
            engine_version: "0.1.0".to_owned(),
            engine_labels: [("a".to_owned(), "b".to_owned())].into(),
            addresses: vec!["10.0.0.1:7420".parse().unwrap()],
            ..NodeDescription::default()
        },
    })
}

/// Released firmware uses these bytes. Extending a message must not change them.
#[test]
fn the_wire_format_is_frozen() {
    let requests = [
        hello(),
        NodeMessage::Heartbeat { number: 300, sensor_readings: None },
        NodeMessage::Reports { sequence: 1, reports: Vec::new() },
        NodeMessage::Images { sequence: 2, images: Vec::new() },
        NodeMessage::Leaving,
    ];
    let frozen = [
        "00022e07062b0470692d31020c056c696e75780561726d3634020304ac0205302e312e30010161016201000a000001fc39",
        "010102ac02",
        "02010101",
        "03010102",
        "05",
    ];
    assert_eq!(requests.map(encoded), frozen);
    let generation = Generation { term: 1, version: Version(2) };
    let assignment = Assignment { generation, ..Assignment::default() };
    let responses = [
        LeaderMessage::Welcome(Welcome {
            leader: NodeId::from_random(5),
            term: 2,
            now: Timestamp::from_millis(9),
            managers: Vec::new(),
        }),
        LeaderMessage::NotLeader { leader: None, managers: Vec::new() },
        LeaderMessage::Refused { reason: "no".to_owned() },
        LeaderMessage::Assignment(Box::new(assignment.change_from(None))),
        LeaderMessage::ReportsTaken { sequence: 4 },
        LeaderMessage::HeartbeatAnswer {
            number: 1,
            now: Timestamp::from_millis(2),
            quorum_age: Duration::from_millis(3),
        },
        LeaderMessage::Managers(Vec::new()),
        LeaderMessage::ImagesTaken { sequence: 4 },
        LeaderMessage::MayLeave,
        LeaderMessage::NetworkMap(Arc::default()),
    ];
    let frozen = [
        "000303050209",
        "0100",
        "020103026e6f",
        "0302050002020102",
        "04010104",
        "0503090102020500c08db701",
        "0600",
        "07010104",
        "08",
        "0900",
    ];
    assert_eq!(responses.map(encoded), frozen);
}

#[tokio::test]
async fn messages_arrive_in_order_followed_by_eof() {
    let (near, far) = tokio::io::duplex(64);
    let (mut sender, _receiver) = node_side(near);
    let (_sender, mut receiver) = leader_side(far);
    let writing = tokio::spawn(async move {
        sender.send(hello()).await.expect("send the message");
        sender.send(NodeMessage::Leaving).await.expect("send the message");
    });
    assert_eq!(receiver.receive().await.expect("receive a message"), Some(hello()));
    assert_eq!(receiver.receive().await.expect("receive a message"), Some(NodeMessage::Leaving));
    writing.await.expect("write succeeds");
    drop(_receiver);
    assert_eq!(receiver.receive().await.unwrap(), None);
}

#[tokio::test]
async fn an_invalid_frame_ends_the_session() {
    let (mut near, far) = tokio::io::duplex(64);
    let (_sender, mut receiver) = leader_side(far);
    near.write_all(&[0, 0, 0, 3, 0, 99, 1]).await.unwrap();
    let error = receiver.receive().await.unwrap_err();
    assert!(matches!(error, SessionError::Decode { bytes: 3, .. }), "{error}");
}

#[tokio::test]
async fn a_frame_over_the_limit_is_refused_before_it_is_read() {
    let (mut near, far) = tokio::io::duplex(64);
    let (_sender, mut receiver) = leader_side(far);
    near.write_all(&[0xff, 0xff, 0xff, 0xff]).await.unwrap();
    let error = receiver.receive().await.expect_err("too large");
    assert!(matches!(error, SessionError::Connection(_)), "{error}");
}
