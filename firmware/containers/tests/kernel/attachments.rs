//! Attachments, and logs that span several runs.

use std::time::Duration;

use bramble_containers::{Attached, LogQuery, LogReader, LogStream};
use tokio::io::AsyncWriteExt;

use crate::test_node::{TestNode, run, wait_for_exit};

#[tokio::test]
async fn an_attachment_forwards_every_byte_both_ways() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let mut request = node.shell(1, "cat; echo end >&2");
    request.spec.has_open_stdin = true;
    let id = request.id;
    // Attach before the start, so that no output is missed.
    let mut attachment = supervisor.attach(id).await.unwrap();
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    let Some(Attached::Input(mut input)) = attachment.next().await.unwrap() else {
        panic!("stdin must be the first item");
    };
    let text = b"0123456789\n".repeat(100_000);
    let (payload, client) = (text.clone(), supervisor.clone());
    let writer = tokio::spawn(async move {
        input.write_all(&payload).await.unwrap();
        drop(input);
        client.close_input(id).await.unwrap();
    });
    // The input exceeds all buffers, so the container blocks until its output is read.
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!writer.is_finished());
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    while let Some(Attached::Output(stream, mut bytes)) = attachment.next().await.unwrap() {
        match stream {
            LogStream::Output => output.append(&mut bytes),
            LogStream::Error => errors.append(&mut bytes),
        }
    }
    assert!(output == text, "{} of {} bytes came back", output.len(), text.len());
    assert_eq!(errors, b"end\n");
    assert_eq!(wait_for_exit(&supervisor, id).await.code, 0);
    assert!(
        supervisor.attach(id).await.unwrap().next().await.unwrap().is_none(),
        "the container has exited"
    );
    supervisor.remove(id).await.unwrap();
    node.assert_clean().await;
}

#[tokio::test]
async fn a_log_can_span_several_runs() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let directory = supervisor.layout().persistent_log("one");
    std::fs::create_dir_all(directory.parent().unwrap()).unwrap();
    for number in [1, 2] {
        let mut request = node.shell(number, &format!("echo run {number}"));
        request.log = Some(directory.clone());
        let id = request.id;
        run(&supervisor, request).await;
        supervisor.remove(id).await.unwrap();
    }
    // A follower must not stop at the end marker of the first run.
    let query = LogQuery { follow: true, ..LogQuery::default() };
    let mut log = LogReader::open(&directory, query).unwrap();
    let mut lines = Vec::new();
    while let Some(entry) = log.next().await.unwrap() {
        lines.push(String::from_utf8(entry.line).unwrap());
    }
    assert_eq!(lines, ["run 1", "run 2"]);
}
