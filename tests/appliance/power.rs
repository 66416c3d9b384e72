//! Power-off, reboot and kernel panic.

use std::time::Duration;

use crate::{
    command::all_output,
    inspect::run_on_with,
    machine::Machine,
    observer::{NAME, Observer},
    one_board::BOOTSTRAPPING,
    qmp::ExitReason,
    segment::Segment,
};

/// The timeout for a graceful shutdown, which includes the containers' 10 s grace period.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// The kernel waits 10 s after a panic, so that users can read the message.
const PANIC: Duration = Duration::from_secs(60);
const VOLUME: [&str; 2] = ["--mount", "type=volume,source=kept,target=/data"];

/// Checks how QEMU reports each shutdown, and that the node keeps its identity.
#[tier::deep]
fn a_node_keeps_its_identity_after_a_reboot_a_power_off_and_a_panic() {
    let segment = Segment::new();
    let mut board = Machine::parallel(&segment, 1);
    board.boot().wait_for(BOOTSTRAPPING, crate::machine::BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();
    let node = observer.machine_at(&board.address());
    let constraint = format!("node.id=={}", node.id);
    let is_same_member = || {
        let nodes = observer.wait_for_machines(1);
        assert_eq!(nodes.first().map(|node| node.id.as_str()), Some(node.id.as_str()));
        assert!(observer.nodes().iter().all(|it| it.hostname == NAME || it.id == node.id));
    };

    let output = observer.try_bramble(&["node", "reboot", &node.id]);
    assert!(output.status.success(), "{}", all_output(&output));
    assert_eq!(board.wait_for_exit(SHUTDOWN_TIMEOUT), ExitReason::Reset);
    board.boot();
    is_same_member();

    observer.serve("busy", &["--constraint", &constraint], "exec sleep 100000");
    observer.wait("a task runs", || observer.running("busy").len() == 1);
    // The container does not sync; a graceful shutdown must.
    run_on_with(&observer, &node, &VOLUME, "echo kept > /data/words");
    let output = observer.try_bramble(&["node", "power-off", &node.id]);
    assert!(output.status.success(), "{}", all_output(&output));
    assert_eq!(board.wait_for_exit(SHUTDOWN_TIMEOUT), ExitReason::PowerOff);
    assert_eq!(board.card().check_data(), Ok(()));
    board.boot();
    is_same_member();
    assert_eq!(run_on_with(&observer, &node, &VOLUME, "cat /data/words"), "kept");
    observer.wait("the task runs again", || observer.running("busy").len() == 1);

    // This runs last, because the task is retried after the node reboots.
    observer.run_with_host_proc(&constraint, "echo c > /data/sysrq-trigger");
    assert_eq!(board.wait_for_exit(PANIC), ExitReason::Reset);
    let console = board.boot();
    is_same_member();
    println!("warnings after the panic:{:?}", console.problems());
}
