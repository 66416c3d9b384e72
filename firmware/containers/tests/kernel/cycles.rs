//! Many containers at once leave nothing behind.

use bramble_containers::ContainerState;

use crate::test_node::{TestNode, exec, wait_for_exit};

const CYCLES: u128 = 200;
const CONCURRENCY: usize = 16;

#[tokio::test(flavor = "multi_thread")]
async fn two_hundred_cycles_in_parallel_leave_nothing_behind() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let permits = std::sync::Arc::new(tokio::sync::Semaphore::new(CONCURRENCY));
    let mut cycles = Vec::new();
    for number in 1..=CYCLES {
        let (supervisor, permits) = (supervisor.clone(), permits.clone());
        let request = node.shell(number, "echo begun; sleep 1000 & sleep 1000");
        cycles.push(tokio::spawn(async move {
            let _permit = permits.acquire().await.unwrap();
            let id = request.id;
            supervisor.create(request).await.unwrap();
            supervisor.start(id).await.unwrap();
            let (code, text) = exec(&supervisor, id, &format!("echo {number}; exit 9")).await;
            assert_eq!((code, text), (9, format!("{number}\n")));
            match number % 4 {
                0 => supervisor.remove(id).await.unwrap(),
                1 => supervisor.stop(id, Some(std::time::Duration::ZERO)).await.unwrap(),
                _ => supervisor.signal(id, 9).await.unwrap(),
            }
            if number % 4 != 0 {
                let exit = wait_for_exit(&supervisor, id).await;
                assert!([137, 143].contains(&exit.code), "{exit:?}");
                supervisor.remove(id).await.unwrap();
            }
        }));
    }
    for cycle in cycles {
        cycle.await.unwrap();
    }
    assert_eq!(supervisor.list(), []);
    node.assert_clean().await;
    let files = std::fs::read_dir(format!("/proc/{}/fd", node.supervisor.id())).unwrap().count();
    assert!(files < 20, "the supervisor has {files} open files");
}

#[tokio::test]
async fn a_failed_start_reports_the_cause_and_leaks_nothing() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    for (number, program, reason) in [
        (1, "/bin/missing", "no such file or directory"),
        (2, "missing", "executable file not found in $PATH"),
        (3, "/etc/passwd", "permission denied"),
        (4, "/etc", "is a directory"),
    ] {
        let mut request = node.shell(number, "");
        let id = request.id;
        request.spec.arguments = vec![program.to_owned()];
        supervisor.create(request).await.unwrap();
        let error = supervisor.start(id).await.unwrap_err().to_string();
        assert_eq!(error, format!("exec: \"{program}\": {reason}"));
        assert!(matches!(supervisor.list()[0].state, ContainerState::NotStarted { .. }));
        supervisor.remove(id).await.unwrap();
    }
    node.assert_clean().await;
}

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let node = TestNode::start();
    let supervisor = node.connect().await;
    let request = node.shell(1, "sleep 1000");
    let id = request.id;
    let text = |error: bramble_containers::CallError| error.to_string();
    assert!(text(supervisor.start(id).await.unwrap_err()).starts_with("no such container"));
    assert!(text(supervisor.signal(id, 15).await.unwrap_err()).starts_with("no such container"));
    supervisor.remove(id).await.unwrap();
    supervisor.create(request.clone()).await.unwrap();
    supervisor.create(request.clone()).await.unwrap();
    supervisor.start(id).await.unwrap();
    assert!(text(supervisor.start(id).await.unwrap_err()).ends_with("was already started"));
    assert!(
        supervisor.create(request).await.unwrap_err().to_string().ends_with("was already started")
    );
    assert!(text(supervisor.signal(id, 99).await.unwrap_err()).contains("invalid signal: 99"));
    supervisor.signal(id, 9).await.unwrap();
    wait_for_exit(&supervisor, id).await;
    assert!(text(supervisor.signal(id, 9).await.unwrap_err()).ends_with("is not running"));
    supervisor.remove(id).await.unwrap();
    node.assert_clean().await;
}
