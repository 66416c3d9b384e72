//! The container lifecycle.

use std::time::Duration;

use bramble_containers::{ContainerState, ExecIo, ExecRequest, TerminalSize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::test_node::{TestNode, exec, log, output, run, wait_for_exit};

#[tokio::test]
async fn a_container_runs_and_its_exit_code_and_output_are_kept() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = node.shell(1, "echo out; echo err >&2; exit 42");
    let id = request.id;
    let exit = run(&supervisor, request).await;
    assert_eq!((exit.code, exit.is_out_of_memory), (42, false));
    let text = log(&supervisor, id).await;
    assert!(text.contains("out\n") && text.contains("err\n"), "{text:?}");
    supervisor.remove(id).await.unwrap();
    assert_eq!(supervisor.list(), []);
    node.assert_clean().await;
}

#[tokio::test]
async fn an_exec_runs_and_reports_its_exit_code() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = node.shell(1, "sleep 1000");
    let id = request.id;
    supervisor.create(request).await.unwrap();
    let pid = supervisor.start(id).await.unwrap();
    assert!(
        matches!(supervisor.list()[0].state, ContainerState::Running { pid: p, .. } if p == pid)
    );
    assert_eq!(exec(&supervisor, id, "echo $((6*7)); exit 3").await, (3, "42\n".to_owned()));
    supervisor.signal(id, 9).await.unwrap();
    assert_eq!(wait_for_exit(&supervisor, id).await.code, 137);
    supervisor.remove(id).await.unwrap();
    node.assert_clean().await;
}

#[tokio::test]
async fn a_container_may_have_a_terminal() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let mut request = node.shell(1, "tty; echo $TERM; exit 4");
    request.spec.has_terminal = true;
    let id = request.id;
    assert_eq!(output(&supervisor, request).await, (4, "/dev/pts/0\r\nxterm\r\n".to_owned()));
    supervisor.remove(id).await.unwrap();
    node.assert_clean().await;
}

#[tokio::test]
async fn an_exec_may_have_a_terminal() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = node.shell(1, "sleep 1000");
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    let (io, terminal) = ExecIo::terminal().unwrap();
    let line = "tty; stty size; read line; echo got $line; exit 6";
    let request = ExecRequest {
        command: ["/bin/sh", "-c", line].map(str::to_owned).to_vec(),
        has_terminal: true,
        terminal_size: Some(TerminalSize { rows: 33, columns: 101 }),
        ..ExecRequest::default()
    };
    let running = supervisor.exec(id, request, io).await.unwrap();
    let mut terminal = terminal.open().unwrap();
    terminal.write_all(b"typed\n").await.unwrap();
    let mut screen = String::new();
    terminal.read_to_string(&mut screen).await.unwrap();
    assert_eq!(running.wait().await.unwrap(), 6);
    assert!(screen.contains("/dev/pts/") && screen.contains("got typed"), "{screen}");
    assert!(screen.contains("33 101"), "{screen}");
}

#[tokio::test]
async fn an_init_reaps_orphans_and_forwards_signals() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let line = "trap 'ps -o pid,stat,comm; exit 11' TERM; (sleep 0.05 &); echo ready; \
        while true; do usleep 10000; done";
    let mut request = node.shell(1, line);
    request.spec.has_init = Some(true);
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    supervisor.stop(id, None).await.unwrap();
    assert_eq!(wait_for_exit(&supervisor, id).await.code, 11);
    let text = log(&supervisor, id).await;
    // It sleeps, at whatever priority the tests run.
    let mut processes = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let is_init =
        |words: Vec<&str>| matches!(words[..], ["1", stat, "init"] if stat.starts_with('S'));
    assert!(processes.any(is_init) && !text.contains('Z'), "{text}");
}

#[tokio::test]
async fn a_real_time_signal_terminates_a_container() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    // The inner shell is not PID 1, which would ignore the signal.
    let request = node.shell(1, "sh -c 'kill -40 $$'; exit $?");
    assert_eq!(run(&supervisor, request).await.code, 128 + 40);
    let mut request = node.shell(2, "trap 'exit 12' 37; while true; do usleep 10000; done");
    request.spec.stop_signal = "SIGRTMIN+3".to_owned();
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    supervisor.stop(id, None).await.unwrap();
    assert_eq!(wait_for_exit(&supervisor, id).await.code, 12);
}

#[tokio::test]
async fn an_idle_supervisor_neither_wakes_nor_writes() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = node.shell(1, "exec sleep 1000");
    let id = request.id;
    supervisor.create(request).await.unwrap();
    supervisor.start(id).await.unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    let before = activity_counters(node.supervisor.id());
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(activity_counters(node.supervisor.id()), before, "wake-ups, and bytes written");
}

/// How often a process was woken, and how many bytes it has written.
fn activity_counters(process: u32) -> Vec<String> {
    let read = |file| std::fs::read_to_string(format!("/proc/{process}/{file}")).unwrap();
    let counters = ["voluntary_ctxt_switches", "wchar", "write_bytes"];
    let text = read("status") + &read("io");
    let lines = text.lines().filter(|line| counters.iter().any(|name| line.starts_with(name)));
    lines.map(str::to_owned).collect()
}
