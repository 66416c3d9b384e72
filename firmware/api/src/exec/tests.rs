use bramble_api_types::frames::{Channel, HEADER_BYTES, Header};
use bramble_control::exec::record;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fixture::{FakeNode, World, containers, node_id};

/// A process's output and exit code.
#[derive(Debug, PartialEq, Eq)]
struct ExecOutput {
    output: String,
    error: String,
    code: Value,
}

/// Two nodes; the container is on the second.
fn nodes() -> std::sync::Arc<World> {
    let world = World::new(2);
    let containers = vec![containers::running(), containers::exited()];
    world.add_node(2, FakeNode { containers, ..FakeNode::new(2) });
    world
}

/// Runs `sh -c line` through a node, with `input` on stdin.
async fn exec(world: &World, node: u8, line: &str, input: &[u8]) -> ExecOutput {
    let client = world.node(node);
    let container = containers::running().id;
    let requested = json!({
        "Cmd": ["sh", "-c", line],
        "AttachStdin": true,
        "AttachStdout": true,
        "AttachStderr": true,
    });
    let created = client.post(&format!("/containers/{container}/exec"), &requested).await;
    assert_eq!(created.status, 201, "{}", created.message());
    let id = created.json()["Id"].as_str().expect("a valid ID").to_owned();
    assert_eq!(record::node(&id), Some(node_id(2)), "the exec ID names the container's node");
    let (head, bytes) = run_session(world, node, &id, input).await;
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    let inspected = client.get(&format!("/exec/{id}/json")).await.json();
    let (output, error) = demultiplex(&bytes);
    ExecOutput { output, error, code: inspected["ExitCode"].clone() }
}

/// Starts an exec on a new connection, and returns the response headers and the data after them.
async fn run_session(world: &World, node: u8, id: &str, input: &[u8]) -> (String, Vec<u8>) {
    let stream = world.dial(node_id(node)).expect("a node");
    let (mut read_half, mut write_half) = tokio::io::split(stream);
    let head = format!(
        "POST /v1.45/exec/{id}/start HTTP/1.1\r\nHost: docker\r\n\
         Connection: Upgrade\r\nUpgrade: tcp\r\n\
         Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{{}}"
    );
    let send = async {
        write_half.write_all(head.as_bytes()).await.expect("send the request");
        // Writes fail if the process has exited.
        let _ = write_half.write_all(input).await;
        let _ = write_half.shutdown().await;
    };
    let mut response = Vec::new();
    let receive = async { read_half.read_to_end(&mut response).await.expect("read the response") };
    tokio::join!(send, receive);
    let end = response.windows(4).position(|end| end == b"\r\n\r\n").expect("response headers") + 4;
    let body = response.split_off(end);
    (String::from_utf8(response).expect("valid UTF-8"), body)
}

/// Splits a multiplexed stream into stdout and stderr.
fn demultiplex(mut bytes: &[u8]) -> (String, String) {
    let (mut output, mut error) = (Vec::new(), Vec::new());
    while let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() {
        let header = Header::parse(*header).expect("a valid header");
        let (content, rest) =
            rest.split_at(usize::try_from(header.length).expect("the length fits in usize"));
        match header.channel {
            Channel::Stdout => output.extend_from_slice(content),
            _ => error.extend_from_slice(content),
        }
        bytes = rest;
    }
    assert_eq!(bytes, b"", "no frame is truncated");
    let text = |bytes| String::from_utf8(bytes).expect("valid UTF-8");
    (text(output), text(error))
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
async fn exec_streams_work_through_any_node() {
    let world = nodes();
    for node in [1, 2] {
        let line = "tr a-z A-Z; echo oops >&2; exit 3";
        let result = exec(&world, node, line, b"hello").await;
        let expected =
            ExecOutput { output: "HELLO".to_owned(), error: "oops\n".to_owned(), code: json!(3) };
        assert_eq!(result, expected, "node {node}");
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
async fn a_client_without_an_upgrade_receives_output() {
    let world = nodes();
    let client = world.node(1);
    let path = format!("/containers/{}/exec", containers::running().id);
    let requested = json!({"Cmd": ["echo", "hello"], "AttachStdout": true});
    let created = client.post(&path, &requested).await.json();
    let id = created["Id"].as_str().expect("a valid ID");
    let result = client.post(&format!("/exec/{id}/start"), &json!({})).await;
    assert_eq!((result.status, demultiplex(&result.body).0.as_str()), (200, "hello\n"));
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
async fn large_streams_are_copied_in_both_directions_concurrently() {
    let world = nodes();
    let input = "0123456789abcde\n".repeat(256 * 1_024);
    let result = exec(&world, 1, "cat", input.as_bytes()).await;
    assert!(result.output == input && result.code == json!(0));
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
async fn a_background_child_does_not_delay_the_exit() {
    let world = nodes();
    let result = exec(&world, 2, "sleep 30 & echo $!", b"").await;
    assert_eq!(result.code, json!(0));
    // The fixture started a real host process.
    let killed = std::process::Command::new("kill").arg(result.output.trim()).status();
    assert!(killed.expect("run kill").success());
}

#[tokio::test]
async fn a_missing_program_has_the_shell_exit_code() {
    let world = nodes();
    let client = world.node(2);
    let container = containers::running().id;
    let path = format!("/containers/{container}/exec");
    let created = client.post(&path, &json!({"Cmd": ["/no/such/program"]})).await.json();
    let id = created["Id"].as_str().expect("a valid ID");
    let (_, result) = run_session(&world, 1, id, b"").await;
    assert!(demultiplex(&result).0.contains("executable file not found in $PATH"));
    let inspected = client.get(&format!("/exec/{id}/json")).await.json();
    assert_eq!((&inspected["ExitCode"], &inspected["Running"]), (&json!(127), &json!(false)));
    let again = client.post(&format!("/exec/{id}/start"), &json!({})).await;
    assert_eq!(again.status, 409);
}

#[tokio::test]
async fn invalid_execs_get_dockers_errors() {
    let world = nodes();
    let client = world.node(1);
    let send = async |name: &str, body: Value| {
        let response = client.post(&format!("/containers/{name}/exec"), &body).await;
        (response.status, response.message())
    };
    let command = json!({"Cmd": ["true"]});
    let missing = (404, "No such container: nobody".to_owned());
    assert_eq!(send("nobody", command.clone()).await, missing);
    let ended = containers::exited().id.to_string();
    let stopped = (409, format!("container {ended} is not running"));
    assert_eq!(send(&ended, command).await, stopped);
    let running = containers::running().id.to_string();
    let empty = (400, "No exec command specified".to_owned());
    assert_eq!(send(&running, json!({"Cmd": null})).await, empty);
    assert_eq!(client.get("/exec/7/json").await.message(), "No such exec instance: 7");
}
