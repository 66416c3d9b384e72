//! What an administrator does with replicated volumes, while the database writes.

mod bulk;
mod damage;
mod household;
mod protection;
mod trash;
mod update;

use std::{fs, thread, time::Duration};

use bramble_planner::timing::PRIMARY_GRACE;

use super::{
    capture,
    cluster::{Cluster, name},
    ledger::MARKER,
    workload::{PLAIN, REPLICATED, VOLUME, service},
};
use crate::{qmp::ExitReason, rng::fresh_seed};

/// The volume of `./files` in the stack `site`.
const DIRECTORY: &str = "site.files";

#[tier::deep]
fn volumes_are_converted_grown_drained_and_converted_back() {
    let mut cluster = Cluster::start(fresh_seed());
    cluster.deploy_database(PLAIN);
    cluster.wait("rows are written", || cluster.rows() >= 20);
    convert_without_plaintext(&cluster);
    grow(&cluster);
    drain(&cluster);
    // On the database's secondary, so that the nodes mirror to each other.
    let files = deploy_directory(&cluster, cluster.other(cluster.settle()));
    cluster.bramble(&format!("volume replicate {DIRECTORY} --size 32m"));

    println!("exhausting the memory of both nodes");
    cluster.on_both(|node| cluster.shell(node, "exhaust_memory"));
    cluster.settle();
    cluster.until("the directory is healthy", || cluster.healthy_epoch());
    let (node, _) = list_files(&cluster);
    println!("cutting the power of board{node}, which has the directory");
    cluster.cut_power(node);
    assert_eq!(list_files(&cluster), (cluster.other(node), files.clone()));
    cluster.repair();
    cluster.settle();

    for volume in [VOLUME, DIRECTORY] {
        println!("{}", cluster.bramble(&format!("volume replicate {volume} --replicas 1")));
    }
    cluster.wait_for_write();
    cluster.audit();
    assert_eq!(list_files(&cluster).1, files);
    expect_no_copies(&cluster);
}

fn convert_without_plaintext(cluster: &Cluster) {
    let frames = capture::during(&cluster.segment, || {
        println!("{}", cluster.bramble(&format!("volume replicate {VOLUME} --size 32m")));
        cluster.settle();
        let rows = cluster.rows();
        cluster.wait("rows are replicated", || cluster.rows() >= rows + 50);
    });
    assert!(frames.len() > 50 * 8192, "the capture missed the replication: {}", frames.len());
    let text = String::from_utf8_lossy(&frames);
    assert!(text.contains(MARKER), "the capture missed the test's own statements");
    assert!(!text.contains(&MARKER.to_uppercase()), "rows crossed the LAN in plain text");
    cluster.audit_copies();
    expect_output(cluster, "volume ls", "healthy");
    expect_output(cluster, &format!("rehearse --lose {}", name(cluster.settle())), VOLUME);
    expect_copies_in_metrics(cluster, 2);
}

fn grow(cluster: &Cluster) {
    let size = || -> u64 {
        let size = || cluster.try_shell(cluster.settle(), "volume_size")?.parse().ok();
        cluster.until("the task sees its volume", size)
    };
    let before = size();
    println!("{}", cluster.bramble(&format!("volume replicate {VOLUME} --size 64m")));
    let after = size();
    assert!(after > before + (24 << 20), "the volume grew from {before} to {after} bytes");
    let shrunk = cluster.try_bramble(&format!("volume replicate {VOLUME} --size 32m"));
    println!("{}", shrunk.expect_err("a volume cannot shrink"));
    cluster.audit_copies();
}

fn drain(cluster: &Cluster) {
    let primary = cluster.settle();
    println!("draining board{primary}");
    set_availability(cluster, primary, "drain");
    cluster.wait("the database has moved", || cluster.wait_for_write() != primary);
    set_availability(cluster, primary, "active");
    cluster.settle();
    cluster.audit_copies();
}

/// Returns the directory's files.
fn deploy_directory(cluster: &Cluster, node: u8) -> String {
    let directory = cluster.segment.directory().join("files");
    fs::create_dir(&directory).expect("create the directory");
    fs::write(directory.join("deployed"), "from the stack").expect("write the file");
    cluster.bramble(&format!("volume create {DIRECTORY} --node {}", name(node)));
    let service = service("./files:/files", "exec busybox httpd -f -h /files");
    cluster.deploy("site", &format!("services:\n  web:\n{service}"));
    cluster.shell(list_files(cluster).0, "add_files");
    let (_, files) = list_files(cluster);
    assert!(files.contains("from the stack") && files.contains("from the task"), "{files}");
    files
}

#[tier::deep]
fn a_stack_directory_is_converted_moved_restored_and_removed() {
    let mut cluster = Cluster::start(fresh_seed());
    let files = deploy_directory(&cluster, 1);
    let edit = |script| cluster.shell(list_files(&cluster).0, &format!("enter_files && {script}"));
    let convert = format!("volume replicate {DIRECTORY} --size 32m");
    let checksum = edit("dd if=/dev/urandom of=large bs=1M count=33 status=none && md5sum large");
    println!("{}", cluster.try_bramble(&convert).expect_err("the files do not fit"));
    assert_eq!(edit("md5sum large && rm large"), checksum);
    println!("{}", cluster.bramble(&convert));
    assert_eq!(list_files(&cluster).1, files);

    let backup = cluster.segment.directory().join("files.tar").display().to_string();
    cluster.bramble(&format!("volume backup {DIRECTORY} --to {backup}"));
    edit("echo not flushed >deployed");
    let (node, changed) = list_files(&cluster);
    let target = cluster.other(node);
    println!("{}", cluster.bramble(&format!("volume move {DIRECTORY} {}", name(target))));
    assert_eq!(list_files(&cluster), (target, changed));
    println!("{}", cluster.bramble(&format!("volume restore --stop {DIRECTORY} {backup}")));
    assert_eq!(list_files(&cluster).1, files);
    cluster.until("the volume is still replicated", || cluster.healthy_epoch());
    reboot_primary(&mut cluster);
    restore_large_upload(&cluster);

    cluster.bramble("stack rm site");
    cluster.until("the volume is removed", || {
        cluster.try_bramble(&format!("volume rm {DIRECTORY}")).ok()
    });
    expect_no_copies(&cluster);
}

/// The old and the new files do not fit together, and the upload is a fraction of their size.
fn restore_large_upload(cluster: &Cluster) {
    let node = list_files(cluster).0;
    let edit = |script| cluster.shell(node, &format!("enter_files && {script}"));
    let checksum = edit("head -c 18000000 /dev/zero | tr '\\0' x >large && md5sum large");
    let backup = cluster.segment.directory().join("large.tar.zst").display().to_string();
    cluster.bramble(&format!("volume backup {DIRECTORY} --to {backup}"));
    assert!(fs::metadata(&backup).unwrap().len() < 1 << 20);
    edit("echo changed >>large");
    assert_eq!(cluster.status(node, DIRECTORY)["Size"], 32 << 20);
    cluster.bramble(&format!("volume restore --stop {DIRECTORY} {backup}"));
    assert_eq!(cluster.status(node, DIRECTORY)["Size"], 160 << 20);
    assert_eq!(edit("md5sum large"), checksum);
}

/// A graceful reboot keeps what a task writes while it stops, even without a flush.
fn reboot_primary(cluster: &mut Cluster) {
    let command = r#"trap "busybox sleep 8; echo stopped cleanly >/files/deployed; exit" TERM; echo ready to stop >>/files/deployed; busybox httpd -f -h /files & wait"#;
    let service = service("./files:/files", command).replace("period: 1s", "period: 25s");
    cluster.deploy("site", &format!("services:\n  web:\n{service}"));
    cluster.wait("the task is updated", || list_files(cluster).1.contains("ready to stop"));
    cluster.until("the volume is healthy before the reboot", || cluster.healthy_epoch());
    let (node, _) = list_files(cluster);
    println!("{}", cluster.bramble(&format!("node reboot {}", name(node))));
    let board = cluster.boards.get_mut(&node).expect("a node");
    assert_eq!(board.wait_for_exit(Duration::from_secs(180)), ExitReason::Reset);
    let (_, files) = list_files(cluster);
    assert!(files.contains("stopped cleanly"), "{files}");
    cluster.power_on(node);
    cluster.until("the volume is healthy after the reboot", || cluster.healthy_epoch());
}

fn expect_no_copies(cluster: &Cluster) {
    cluster.wait("no device or image is left", || {
        cluster.on_both(|node| cluster.shell(node, "count_leftovers")) == ["0", "0"]
    });
}

/// The node that serves the directory, and its files with their metadata.
fn list_files(cluster: &Cluster) -> (u8, String) {
    cluster.until("the directory is in use", || {
        let mut nodes = cluster.boards.iter().filter(|(_, board)| board.has_power());
        nodes.find_map(|(&node, _)| Some((node, cluster.try_shell(node, "list_files")?)))
    })
}

#[tier::deep]
fn a_stale_copy_needs_consent_and_a_lost_copy_is_rebuilt() {
    let mut cluster = Cluster::start(fresh_seed());
    cluster.deploy_database(REPLICATED);
    let primary = cluster.settle();
    let stale = cluster.other(primary);
    let replicated = *cluster.ledger.state().acknowledged.keys().next_back().expect("a row");
    cluster.cut_power(stale);
    assert!(cluster.continues_on(primary));
    expect_output(&cluster, "volume ls", "degraded");
    expect_copies_in_metrics(&cluster, 1);

    println!("a drain waits for the second copy");
    set_availability(&cluster, primary, "drain");
    thread::sleep(Duration::from_secs(10));
    assert_eq!(cluster.wait_for_write(), primary);
    set_availability(&cluster, primary, "active");

    println!("only the stale copy returns");
    cluster.cut_power(primary);
    let tasks = cluster.ledger.state().tasks;
    cluster.power_on(stale);
    expect_output(&cluster, "volume ls", "unavailable");
    expect_output(&cluster, "why app_db", "--accept-loss");
    let refusal = cluster.try_bramble(&format!("volume promote {VOLUME}")).unwrap_err();
    assert!(refusal.contains("--accept-loss"), "{refusal}");
    thread::sleep(PRIMARY_GRACE + Duration::from_secs(10));
    assert_eq!(cluster.ledger.state().tasks, tasks, "a task started on the stale copy");

    cluster.ledger.state().acknowledged.retain(|row, _| *row <= replicated);
    println!("{}", cluster.bramble(&format!("volume promote {VOLUME} --accept-loss")));
    assert_eq!(cluster.wait_for_write(), stale);
    println!("the former primary returns and discards its changes");
    cluster.repair();
    cluster.settle();
    cluster.audit_copies();
    rebuild(&mut cluster);
}

fn rebuild(cluster: &mut Cluster) {
    let kept = cluster.settle();
    let lost = cluster.other(kept);
    println!("replacing board{lost} with a blank board3");
    cluster.boards.remove(&lost);
    assert!(cluster.continues_on(kept));
    cluster.add(3, fresh_seed());
    cluster.bramble(&format!("node demote {}", name(lost)));
    cluster.bramble(&format!("node rm --force {}", name(lost)));
    cluster.settle();
    cluster.audit_copies();
    cluster.wait_for_voters();
    cluster.settle();
    cluster.cut_power(kept);
    assert!(cluster.continues_on(3), "the rebuilt copy takes over");
    cluster.audit();
}

fn set_availability(cluster: &Cluster, node: u8, availability: &str) {
    cluster.bramble(&format!("node update --availability {availability} {}", name(node)));
}

/// Ignores the exit status, which `why` and `rehearse` use for their verdict.
fn expect_output(cluster: &Cluster, command: &str, text: &str) {
    let mut last = String::new();
    cluster.wait(&format!("`{command}` prints `{text}`"), || {
        let output = cluster.try_bramble(command).unwrap_or_else(|output| output);
        if output != last {
            println!("$ bramble {command}\n{output}");
            last = output;
        }
        last.contains(text)
    });
}

fn expect_copies_in_metrics(cluster: &Cluster, copies: u8) {
    cluster.wait(&format!("the metrics count {copies} copies in sync"), || {
        let metrics = cluster.on_both(|node| cluster.fetch(node, "/metrics")).concat();
        let mut lines =
            metrics.lines().filter(|it| it.starts_with("bramble_volume_copies_in_sync"));
        lines.any(|line| line.contains(VOLUME) && line.ends_with(&format!(" {copies}")))
    });
}
