//! The pause of an off-site backup and the time of its restore, at 40 ms of latency.

use std::{
    thread,
    time::{Duration, Instant},
};

use bramble_tests::figures;

use crate::{
    fidelity::directory,
    offsite::server::{ADDRESS, OPTIONS, RESTIC, RestSite},
};

const FILES: usize = 100_000;

#[tier::release]
fn many_files_are_saved_with_a_short_pause_and_restored_at_restic_s_speed() {
    let rest = RestSite::new();
    let project = &rest.site.project;
    project.run("bramble service create --name app --mount src=files,dst=/files busybox");
    rest.fill("files", 0..FILES);
    thread::sleep(Duration::from_secs(3));
    let pause = thread::scope(|scope| {
        let backup = scope.spawn(|| {
            rest.back_up(&format!("bramble offsite enable {ADDRESS} {OPTIONS}"), |step| {
                if step == "after" {
                    rest.fill("files", (0..FILES).step_by(FILES / 100));
                }
            });
        });
        let mut pause = Duration::ZERO;
        while !backup.is_finished() {
            let (start, is_paused) = (Instant::now(), rest.is_paused());
            thread::sleep(Duration::from_millis(5));
            pause += start.elapsed() * u32::from(is_paused);
        }
        pause
    });
    assert!(!pause.is_zero());
    figures::record("offsite-pause", pause.as_secs_f64(), "s");

    let files = directory(1, "files");
    let digest = format!("cd {files}; find . -type f | sort | xargs cat | sha1sum");
    let expected = project.run(&digest);
    // Both start without files or a cache, and both flush their result.
    project.run(&format!("mkdir old && mv {files}/* ../1/data/restic-cache old && sync -f ."));
    let plain = format!("{RESTIC} restore --no-lock --tag live latest --target plain && sync -f .");
    let [theirs, ours] =
        [&plain, "bramble offsite restore --volume files --overwrite"].map(|command| {
            let start = Instant::now();
            project.run(command);
            start.elapsed().as_secs_f64()
        });
    println!("bramble: {ours:.1} s; restic: {theirs:.1} s");
    assert_eq!(project.run(&digest), expected);
    figures::record("offsite-restore", ours / theirs, "times");
}
