use bramble_api_types::frames::{Channel, frame};
use bramble_cluster::{Command, TaskId};
use bramble_containers::{LogEntry, LogStream};

use crate::fixture::{FakeNode, World, create, web};

fn line(at_nanoseconds: u64, line: &str) -> LogEntry {
    let (stream, line) = (LogStream::Output, line.into());
    LogEntry { at_nanoseconds, stream, line, is_partial: false }
}

#[tokio::test]
async fn logs_from_all_nodes_are_merged_in_order() {
    let world = World::new(3);
    let id = create(&world.node(1), &web()).await;
    let (one, two) = (world.run_task(id, 1, 2), world.run_task(id, 2, 3));
    let mut node = FakeNode::new(2);
    node.logs.insert(one, vec![line(1, "a"), line(3, "c")]);
    world.add_node(2, node);
    let mut node = FakeNode::new(3);
    node.logs
        .insert(two, vec![line(2, "b"), LogEntry { stream: LogStream::Error, ..line(4, "d") }]);
    world.add_node(3, node);
    let both = "stdout=1&stderr=1";
    let all = world.node(3).get(&format!("/services/web/logs?{both}")).await;
    let expected = [
        frame(Channel::Stdout, b"a\n"),
        frame(Channel::Stdout, b"b\n"),
        frame(Channel::Stdout, b"c\n"),
        frame(Channel::Stderr, b"d\n"),
    ];
    assert_eq!(String::from_utf8_lossy(&all.body), String::from_utf8_lossy(&expected.concat()));
    assert_eq!(all.headers["Content-Type"], "application/vnd.docker.multiplexed-stream");
    let last = world.node(1).get(&format!("/services/web/logs?{both}&tail=1")).await;
    assert_eq!(last.body, expected[2..].concat());
    let single = world.node(1).get(&format!("/tasks/{two}/logs?stdout=1")).await;
    assert_eq!(single.body, expected[1]);
    assert_eq!(world.node(1).get("/services/web/logs").await.status, 400, "no stream is chosen");
    assert_eq!(world.node(1).get(&format!("/services/x/logs?{both}")).await.status, 404);
    world.disconnect(3);
    let partly = world.node(1).get(&format!("/services/web/logs?{both}")).await;
    let text = String::from_utf8_lossy(&partly.body).into_owned();
    assert!(text.contains("a\n") && text.contains("node board3 is not available"), "{text}");
}

#[tokio::test]
async fn a_followed_log_includes_new_tasks_and_ends_with_its_service() {
    let world = World::new(2);
    let id = create(&world.node(1), &web()).await;
    let first = world.run_task(id, 1, 1);
    // Task IDs are deterministic, so the second task's ID is known before it runs.
    let second = TaskId::derive(id, 2, world.state().version().0);
    let mut node = FakeNode::new(1);
    node.logs.insert(first, vec![line(1, "first")]);
    node.logs.insert(second, vec![line(2, "second")]);
    world.add_node(1, node);
    let mut log = world.node(1).follow("/services/web/logs?stdout=1&follow=1").await;
    assert!(log.line().await.is_some_and(|line| line.ends_with("first")));
    assert_eq!(world.run_task(id, 2, 1), second);
    assert!(log.line().await.is_some_and(|line| line.ends_with("second")));
    world.apply(vec![Command::RemoveService { id }]);
    assert_eq!(log.line().await, None);
}

#[tokio::test]
async fn several_service_logs_share_one_response() {
    let world = World::new(2);
    for (number, name) in [(1, "shop"), (2, "blog")] {
        let service = create(&world.node(1), &crate::fixture::with("/Name", name.into())).await;
        let task = world.run_task(service, 1, number);
        let (stream, line) = (LogStream::Output, name.as_bytes().to_vec());
        let entry = LogEntry { at_nanoseconds: 1, stream, line, is_partial: false };
        let logs = [(task, vec![entry])].into();
        world.add_node(number, FakeNode { logs, ..FakeNode::new(number) });
    }
    let (client, path) = (world.node(1), "/bramble/service-logs?stdout=1");
    let response = client.get(&format!("{path}&service=shop&service=blog&service=shop")).await;
    let text = String::from_utf8_lossy(&response.body);
    assert_eq!((text.matches("shop\n").count(), text.matches("blog\n").count()), (1, 1), "{text}");
    assert_eq!(client.get(path).await.status, 400);
    assert_eq!(client.get(&format!("{path}{}", "&service=shop".repeat(65))).await.status, 400);
    assert_eq!(client.get(&format!("{path}&service=none")).await.status, 404);
}
