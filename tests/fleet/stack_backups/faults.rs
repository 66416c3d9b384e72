//! Schedules and lost leaders.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use super::{Shop, TARGET, assert_consistent};
use crate::project::Project;

/// Nodes check their schedules once a minute.
fn await_schedule(what: &str, is_done: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < Duration::from_secs(240), "timed out: {what}");
        sleep(Duration::from_secs(1));
    }
}

#[tier::deep]
fn a_schedule_survives_a_hanging_dump_yields_stack_backups_and_needs_no_leader() {
    let project = Project::new(3);
    let shop = Shop::deploy(&project, 2, 1);
    let count = |pattern: &str| project.run(&format!("ls {TARGET}/{pattern} | wc -l"));
    shop.set_hanging(true);
    await_schedule("the healthy volume is saved", || count("shop_photos-*") != "0");
    project.await_output("bramble why", "Stack shop is not backed up");
    assert_eq!(project.run("bramble why | grep -c 'Stack shop is not backed up'"), "1");
    assert_eq!(count("*.stack.json"), "0");
    shop.set_hanging(false);
    await_schedule("a stack backup", || count("*.stack.json") != "0");
    assert_consistent(&project, &project.run("bramble stack backups shop -q | head -1"));
    project
        .lab
        .wait("the warnings clear", || !project.run("bramble why; true").contains("not backed up"));

    project.run("sed -i 's/@yearly/* * * * */' shop/compose.yml && bramble stack deploy -c shop/compose.yml shop");
    project.run("bramble volume backup shop_photos --now");
    (2..=3).for_each(|node| project.lab.kill(node));
    project.run(&format!("rm {TARGET}/shop_photos-*"));
    await_schedule("a backup without a leader", || count("shop_photos-*") != "0");
}

#[tier::wide]
fn a_dead_coordinator_leaves_nothing_paused_and_no_backup() {
    let mut project = Project::new(3);
    let leader = project.lab.leader(1).unwrap();
    let (database, application) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    project.node = application;
    let shop = Shop::deploy(&project, database, application);
    project.run("docker service update -d --label-add bramble.backup.timeout=1h --label-rm bramble.backup shop_db");
    shop.set_hanging(true);
    project.run("bramble stack backup shop --to local: > /dev/null 2>&1 &");
    project.lab.wait("the application is paused", || shop.is_paused());
    project.lab.kill(leader);
    shop.await_progress();
    assert!(!shop.is_paused());
    shop.set_hanging(false);
    project.await_output("docker node ls", "Down");
    assert_eq!(project.run("bramble stack backups -q"), "");
    let backup = project.run("bramble stack backup shop --to local:");
    assert_eq!(project.run("bramble stack backups -q --from local:"), backup);
}
