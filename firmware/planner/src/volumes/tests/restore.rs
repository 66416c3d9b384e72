//! Services and jobs after a cluster restore.

use bramble_cluster::{Command, ServiceMode, TaskState, VolumeCommand};

use super::{Site, with};
use crate::world::spec;

/// A cluster whose only active node, 7, has an id and hostname that no [`Site::new`] has.
fn original() -> Site {
    let mut site = Site::new();
    site.boot(7, 7);
    (1..=3).for_each(|node| site.world.drain(node));
    site.run();
    site
}

fn restored(old: &Site) -> Site {
    let mut site = Site::new();
    for step in old.world.state.backup(old.world.now).unwrap().steps() {
        site.world.apply(vec![Command::Restore { id: 1, step }]);
    }
    site.run();
    site
}

#[test]
fn every_kind_of_service_waits_until_its_data_is_restored_or_discarded() {
    let replicated = |replicas| ServiceMode::Replicated { replicas };
    for mode in [replicated(1), replicated(2), ServiceMode::Global] {
        for (name, is_discarded) in [("data", false), ("data", true), ("/srv/data", false)] {
            let (mut old, mut database) = (original(), with("db", 1, &[name]));
            database.mode = mode;
            let (database, web) = (old.deploy(database), old.deploy(spec("web", 1)));
            let (mut new, lost) = (restored(&old), old.volume(name, 7).copy.id);
            assert_ne!(new.nodes(web), [0]);
            assert!(new.disks.is_empty(), "{mode:?} started empty");
            new.assert_says(database, "restored from a backup");
            if is_discarded {
                new.command(VolumeCommand::Discard { id: lost });
            } else {
                let id = new.put(2, name).id;
                new.run();
                new.command(VolumeCommand::Use { id, replaces: Some(lost) });
                assert!(new.nodes(database).contains(&2));
            }
            assert!(
                new.world.claims(database).iter().all(|it| it.status.state == TaskState::Running)
            );
        }
    }
}

#[test]
fn a_surviving_disk_releases_its_service() {
    let mut old = original();
    let database = old.deploy(with("db", 1, &["data"]));
    let mut new = restored(&old);
    *new.put(3, "data") = old.volume("data", 7).copy.clone();
    new.run();
    assert_eq!(new.nodes(database), [3]);
}

#[test]
fn a_completed_job_does_not_run_again() {
    let (mut old, mut job) = (original(), spec("migrate", 1));
    job.mode = ServiceMode::ReplicatedJob { completions: 1, concurrent: 1 };
    std::sync::Arc::make_mut(&mut job.task).restart.condition =
        bramble_cluster::RestartCondition::OnFailure;
    let job = old.deploy(job);
    let task = old.world.claims(job).remove(0);
    old.world.report(&task, TaskState::Complete);
    old.run();
    let new = restored(&old);
    assert_eq!(Vec::from_iter(new.world.state.tasks_of(job).map(|it| it.id)), [task.id]);
}
