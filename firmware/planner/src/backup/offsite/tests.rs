use std::time::Duration;

use bramble_cluster::{
    Command, OffsiteCommand, OffsiteRepository, OffsiteSettings, Timestamp, snapshot,
};
use proptest::prelude::{any, proptest};

use super::{
    Backup, Finished, Snapshot, backups, expired, is_due, is_retry, report, select, warnings,
};
use crate::world::World;

const DAY: Duration = Duration::from_secs(86_400);

fn settings() -> OffsiteSettings {
    let repository = OffsiteRepository {
        address: "rest:https://user:p@ss@nas.invalid/home".to_owned(),
        recovery_key: "recovery-key".to_owned(),
        environment: [("TOKEN".to_owned(), "secret-token".to_owned())].into(),
        memory_bytes: 256 << 20,
        ..OffsiteRepository::default()
    };
    let schedule = "@daily".to_owned();
    OffsiteSettings { repository, schedule, keep: 2, max_pause_seconds: 1, ..Default::default() }
}

fn data(id: &str, host: &str) -> Snapshot {
    Snapshot { id: format!("{id}-in-full"), host: host.to_owned(), tags: Vec::new() }
}

/// Adds a backup with its own data and a shared image, and applies retention.
fn back_up(all: &mut Vec<Snapshot>, cluster: &str, day: u32, settings: &OffsiteSettings) {
    back_up_volumes(all, cluster, day, settings, &["data"]);
}

fn back_up_volumes(
    all: &mut Vec<Snapshot>,
    cluster: &str,
    day: u32,
    settings: &OffsiteSettings,
    volumes: &[&str],
) {
    let sequence = backups(all).first().map_or(1, |it| it.sequence + 1);
    let (own, image) = (format!("data{sequence:03}"), format!("image-{cluster}"));
    let backup = Backup {
        cluster: cluster.to_owned(),
        sequence,
        created_at: Timestamp::default() + DAY * day,
        volumes: volumes.len() as u64,
        holds: volumes.iter().map(ToString::to_string).collect(),
        uses: [own.clone(), image.clone()].into(),
        ..Backup::default()
    };
    let steps = expired(all, &backup, settings);
    if !all.iter().any(|it| it.id.starts_with(&image)) {
        all.push(data(&image, cluster));
    }
    all.push(data(&own, cluster));
    all.push(Snapshot { tags: backup.tags(), ..data(&format!("m{sequence:03}"), cluster) });
    let damaged = |all: &[Snapshot]| backups(all).iter().filter(|it| it.is_damaged).count();
    for id in steps.concat() {
        let before = damaged(all);
        all.retain(|it| it.id != id);
        assert!(damaged(all) <= before, "an interruption after {id} would damage a backup");
    }
}

fn sequences(all: &[Snapshot]) -> Vec<u64> {
    backups(all).iter().map(|it| it.sequence).collect()
}

proptest! {
    #[test]
    fn retention_keeps_the_newest_and_foreign_snapshots_whatever_the_clock_says(
        runs in proptest::collection::vec((0_u32..60, any::<bool>()), 1..12),
        keep in 1_u32..4,
        keep_weekly in 0_u32..3,
    ) {
        let settings = OffsiteSettings { keep, keep_weekly, ..settings() };
        let mut all = vec![data("photos", "laptop")];
        back_up(&mut all, "old", 0, &settings);
        for (newest, (day, was_interrupted)) in (2_u64..).zip(runs) {
            all.extend(was_interrupted.then(|| data("partial", "new")));
            back_up(&mut all, "new", day, &settings);
            let kept = sequences(&all);
            assert!((2..=newest).rev().take(keep as usize).all(|it| kept.contains(&it)));
            assert!(kept.contains(&1) && kept.len() <= (1 + keep + keep_weekly) as usize);
            assert_eq!(all.len(), 3 + 2 * kept.len());
        }
    }
}

#[test]
fn retention_keeps_weekly_backups_and_does_not_count_damaged_ones() {
    let mut all = Vec::new();
    let weekly = OffsiteSettings { keep_weekly: 3, ..settings() };
    (1..=30).for_each(|day| back_up(&mut all, "a", day, &weekly));
    assert_eq!(sequences(&all), [30, 29, 24, 17]);
    all.retain(|it| !it.id.starts_with("data030"));
    back_up(&mut all, "a", 31, &settings());
    assert_eq!(sequences(&all), [31, 30, 29]);
    back_up(&mut all, "a", 32, &OffsiteSettings { append_only: true, ..settings() });
    assert_eq!(sequences(&all), [32, 31, 30, 29]);
}

#[test]
fn the_last_intact_backup_of_a_removed_volume_never_expires() {
    let mut all = Vec::new();
    let both = ["data", "wedding"];
    (1..=3).for_each(|day| back_up_volumes(&mut all, "a", day, &settings(), &both));
    let mut damaged = all.clone();
    (4..=9).for_each(|day| back_up(&mut all, "a", day, &settings()));
    assert_eq!(sequences(&all), [9, 8, 3]);
    back_up_volumes(&mut all, "a", 10, &settings(), &both);
    assert_eq!(sequences(&all), [10, 9]);

    damaged.retain(|snapshot| !snapshot.id.starts_with("data003"));
    (4..=9).for_each(|day| back_up(&mut damaged, "a", day, &settings()));
    assert_eq!(sequences(&damaged), [9, 8, 3, 2]);
}

#[test]
fn a_backup_with_unknown_volumes_does_not_expire() {
    let mut all = Vec::new();
    back_up(&mut all, "a", 1, &settings());
    all.last_mut().unwrap().tags.retain(|tag| !tag.starts_with("holds="));
    (2..=5).for_each(|day| back_up(&mut all, "a", day, &settings()));
    assert_eq!(sequences(&all), [5, 4, 1]);
}

#[test]
fn an_empty_replacement_cluster_does_not_hide_the_real_backup() {
    let mut all = vec![data("partial", "old")];
    assert!(select(&backups(&all), "", "new").unwrap_err().contains("no finished backup"));
    (0..2).for_each(|day| back_up(&mut all, "old", day, &settings()));
    assert_eq!(select(&backups(&all), "", "new").unwrap().sequence, 2);
    back_up_volumes(&mut all, "new", 3, &settings(), &[]);
    assert!(select(&backups(&all), "", "new").unwrap_err().contains("several clusters"));
    assert_eq!(select(&backups(&all), "m001", "new").unwrap().sequence, 1);
    assert!(select(&backups(&all), "m", "new").is_err());
}

#[test]
fn backups_follow_requests_and_the_schedule_and_warn_until_one_succeeds() {
    let mut world = World::new(1);
    let mut apply = |command| {
        world.apply(vec![Command::Offsite(command)]);
        assert_eq!(snapshot::decode(&snapshot::encode(&world.state)).unwrap(), world.state);
        world.state.offsite().cloned().unwrap()
    };
    let enabled = apply(OffsiteCommand::Enable(Box::new(settings())));
    let (version, now) = (enabled.version, enabled.report.history.scheduled_since);
    let finish = |from, outcome| OffsiteCommand::Report {
        version,
        report: Box::new(report(from, outcome, now)),
    };
    assert!(is_due(&enabled, "", now));
    apply(OffsiteCommand::Request);
    let requested = apply(finish(&enabled, Ok(Finished::default())));
    assert!(is_due(&requested, "", now), "a request during a backup gets its own");
    let failed = apply(finish(&requested, Err("no route".to_owned())));
    assert_eq!(warnings(&failed, "", now), ["the off-site backup failed: no route"]);
    assert!(!is_due(&failed, "", now) && is_due(&failed, "", now + Duration::from_secs(30)));
    let partial = Finished { id: "new".to_owned(), is_incomplete: true, ..Finished::default() };
    let (partial, later) = (apply(finish(&failed, Ok(partial))), now + Duration::from_secs(60));
    assert!(is_due(&partial, "", later) && is_retry(&partial, "", later));
    assert!(!is_retry(&partial, "", now + DAY) && !is_retry(&failed, "", later));
    let done = apply(finish(&partial, Ok(Finished::default())));
    assert!(
        !is_due(&done, "", now)
            && warnings(&done, "", now).is_empty()
            && is_due(&done, "", now + DAY)
    );
    assert_eq!(warnings(&done, "", now + DAY * 2), ["the off-site backup is overdue"]);
}

#[test]
fn invalid_settings_are_rejected_and_credentials_are_never_shown() {
    let valid = settings();
    valid.validate().unwrap();
    let text = format!("{} recovery-key secret-token", valid.repository.address);
    assert_eq!(valid.repository.redact(&text), "rest:https://user:***@nas.invalid/home *** ***");
    assert!(!["p@ss", "-key", "-token"].iter().any(|it| format!("{valid:?}").contains(it)));
    let changes: [fn(&mut OffsiteSettings); 8] = [
        |it| it.keep = 0,
        |it| it.schedule = "daily".to_owned(),
        |it| it.time_zone = "Mars/Olympus".to_owned(),
        |it| it.repository.memory_bytes = 0,
        |it| it.repository.address = "/mnt/backups".to_owned(),
        |it| it.repository.address = "sftp:nas.invalid:home".to_owned(),
        |it| it.repository.address = "s3:nas.invalid/home".to_owned(),
        |it| it.repository.environment = [("RESTIC_PASSWORD".into(), "other".into())].into(),
    ];
    for change in changes {
        let mut invalid = settings();
        change(&mut invalid);
        assert!(invalid.validate().is_err(), "{invalid:?}");
    }
}
