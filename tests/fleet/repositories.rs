//! Backups in repositories hold one moment, cost what changed, and restore as archives do.

mod extended;
mod shop;

use self::shop::{PHOTO_BYTES, Shop, TWO_NODES, assert_one_moment};
use crate::project::Project;

#[tier::core]
fn a_busy_stack_on_two_nodes_is_saved_at_one_moment_and_a_second_backup_adds_little() {
    let project = Project::new(2);
    let shop = Shop::deploy(&project, TWO_NODES);
    shop.back_up();
    let first = shop.stored_bytes();
    assert!(first > PHOTO_BYTES, "{first} bytes");

    shop.start_writing();
    shop.back_up();
    let second = shop.stored_bytes();
    assert!(second < first + PHOTO_BYTES / 20, "from {first} to {second} bytes");
    let log = |volume: &str| shop.read(&format!("volume files cat {volume}:log --latest"));
    assert_one_moment(&log("shop_rows"), &log("shop_photos"));
    shop.await_progress();
}

#[tier::wide]
fn an_unchanged_stack_is_not_paused_and_a_change_on_one_node_pauses_both() {
    let project = Project::new(2);
    let shop = Shop::deploy(&project, TWO_NODES);
    shop.back_up();
    let first = shop.stored_bytes();
    // A pause creates the directory for its markers, and leaves it empty.
    let require_pauses = || project.run("rmdir ../1/paused ../2/paused");
    require_pauses();

    let unchanged = shop.back_up();
    assert_eq!(project.run("find ../1 ../2 -maxdepth 1 -name paused"), "");
    let second = shop.stored_bytes();
    assert!(second < first + 4_096, "from {first} to {second} bytes");

    for volume in ["rows", "photos"] {
        project.run(&format!("echo later > {volume}/log"));
        shop.back_up();
        require_pauses();
        assert_eq!(shop.read(&format!("volume files cat shop_{volume}:log --latest")), "later");
    }
    shop.restore(&unchanged);
    assert_eq!(
        project.run("cmp photo photos/album/photo && cat rows/log photos/log"),
        "first\nfirst"
    );
}

#[tier::wide]
fn a_stack_is_restored_in_place_or_as_a_copy_and_the_trash_undoes_it() {
    let project = Project::new(2);
    let shop = Shop::deploy(&project, TWO_NODES);
    let backup = shop.back_up();
    let logs = || project.run("cat rows/log photos/log");
    project.run("rm -r photos/album && echo later | tee rows/log photos/log photos/extra");
    shop.restore(&backup);
    assert_eq!(logs(), "first\nfirst");
    assert_eq!(project.run("cmp photo photos/album/photo && ls photos/"), "album\nlog");

    project.run("bramble trash restore $(bramble trash ls -q)");
    assert_eq!(logs(), "later\nlater");
    assert_eq!(project.run("ls photos/"), "extra\nlog");

    shop.read("stack restore shop --as trial");
    assert_eq!(project.run("bramble exec trial_db cat /data/log"), "first");
    project.run("cmp photo ../2/data/volumes/trial_photos/data/album/photo");
    assert_eq!(logs(), "later\nlater");
}
