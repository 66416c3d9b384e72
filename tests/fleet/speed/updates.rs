//! What a checkpoint and a failed update cost an application with 1 GB of data.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use bramble_tests::figures;

use crate::project::Project;

/// Half of the data is one file, and half is 5,000 files.
const FILL: &str = "cd ../1/data/volumes/shop_data/data && head -c 500000000 /dev/urandom >database && split -b 100000 -d -a 4 database && echo old >index.html && sync";
/// Changes 1% of each half as it stops, and so after the pre-copy.
const WORKING: &str = "cd /data; trap \"dd if=/dev/urandom of=database bs=100000 count=50 conv=notrunc; head -c 100000 database | tee x00[0-4]? >/dev/null; exit\" TERM; httpd; sleep 1d & wait";

fn write(project: &Project, command: &str) {
    let app = format!(
        "{{image: busybox, command: [sh, -c, '{command}'], stop_signal: TERM, ports: ['8080:80'], volumes: ['data:/data']}}"
    );
    project.write("compose.yaml", &format!("services: {{app: {app}}}\nvolumes: {{data: {{}}}}"));
}

/// Anonymous memory, in MiB.
fn memory(process: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<f64>().unwrap() / 1024.0
}

#[tier::release]
fn a_checkpoint_is_brief_and_a_crashing_update_is_soon_undone() {
    let project = Project::new(1);
    write(&project, WORKING);
    project.run(&format!("bramble stack deploy shop && {FILL}"));
    write(&project, "echo new >/data/index.html; exit 1");
    let daemon = project.lab.daemon(1).unwrap();
    let (idle, mut peak) = (memory(daemon), 0.0_f64);
    project.run("bramble stack update shop -c compose.yaml --detach");
    let mut end_of = |phases: &[&str]| loop {
        peak = peak.max(memory(daemon));
        let operations = project.lab.get(1, "/bramble/operations").unwrap();
        if !phases.contains(&operations[0]["Phase"].as_str().unwrap()) {
            return Instant::now();
        }
        thread::sleep(Duration::from_millis(20));
    };
    let (copied, stopped, sealed) =
        (end_of(&["staging"]), end_of(&["stopping"]), end_of(&["loading"]));
    project.lab.wait("the old version serves", || project.reaches(1, "10.67.0.1:8080"));
    figures::record("update-undone", copied.elapsed().as_secs_f64(), "s");
    figures::record("checkpoint-outage", (sealed - stopped).as_secs_f64(), "s");
    figures::record("checkpoint-memory", peak - idle, "MiB");
    assert_eq!(
        project.run(
            "bramble exec shop_app sh -c 'cmp /data/x0000 /data/x0049 && cat /data/index.html'"
        ),
        "old"
    );
}
