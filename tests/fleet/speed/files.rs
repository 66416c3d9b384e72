//! Large directories and large files in a volume on another node.

use std::{
    fs::File,
    thread,
    time::{Duration, Instant},
};

use bramble_tests::figures::{self, median};

use crate::{footprint::resident, project::Project};

const CURL: &str = "curl -sf --noproxy '*' --unix-socket ${DOCKER_HOST#unix://}";
const FILES: &str = "http://localhost/bramble/volumes/large/files";

#[tier::release]
fn a_large_directory_shows_its_first_page_at_once() {
    let project = Project::new(2);
    project.run("bramble volume create large --node board2");
    let data = project.lab.directory().join("2/data/volumes/large/data");
    for number in 0..100_000 {
        File::create(data.join(format!("IMG_{number:06}.jpg"))).expect("create the file");
    }
    let time = |command: &str, expected: &str| {
        let rounds = (0..figures::rounds(5)).map(|_| {
            let start = Instant::now();
            assert!(project.run(command).contains(expected));
            start.elapsed()
        });
        median(rounds.collect())
    };
    let ours = time(&format!("{CURL} '{FILES}?node=board2'"), "IMG_000199.jpg");
    let reference = time(&format!("ls -l {} | head -201", data.display()), "IMG_000199.jpg");
    figures::record("files-page", ours, "s");
    figures::record("files-page-ratio", ours / reference, "times");
}

#[tier::release]
fn two_gigabytes_are_transferred_in_little_memory() {
    let project = Project::new(2);
    project.run("bramble volume create large --node board2; date > film; truncate -s 2GB film; date >> film");
    let url = format!("'{FILES}/content?node=board2&path=film'");
    let memory = || resident(&project.lab, 1) + resident(&project.lab, 2);
    let idle = memory();
    let mut peak = idle;
    thread::scope(|scope| {
        let transfer = scope.spawn(|| {
            let script = format!("{CURL} -T film {url} && {CURL} {url} | cmp - film");
            assert!(
                project
                    .command("sh")
                    .args(["-c", &script])
                    .output()
                    .expect("sh starts")
                    .status
                    .success()
            );
        });
        while !transfer.is_finished() {
            peak = peak.max(memory());
            thread::sleep(Duration::from_millis(100));
        }
    });
    figures::record("files-memory", (peak - idle) / 1_048_576.0, "MiB");
}
