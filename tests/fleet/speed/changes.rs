//! What backups and checkpoints cost a card when 1% of the files have changed.

mod library;
mod probes;

use std::{
    fs::File,
    io::Write,
    thread,
    time::{Duration, Instant},
};

use bramble_tests::figures::{self, median};

use self::{
    library::Library,
    probes::{CLIENT, engine_memory, evict, longest_pause, timed},
};
use super::card::{Card, Speed};
use crate::project::Project;

const FILES: usize = 100_000;
const GIGABYTE: usize = 1_000_000_000;
const BACK_UP: &str = "bramble volume backup photos --now";
const RESTORE: &str = "bramble volume restore photos --latest --stop";
/// Its repository and its cache are on the card too.
const RESTIC: &str = "$BRAMBLE_RESTIC --quiet --insecure-no-password \
    --repo ../1/data/reference/repository --cache-dir ../1/data/reference/cache";
/// Lets change times become old enough to be trusted, and an update finish its cleanup.
const SETTLE_TIME: Duration = Duration::from_secs(3);
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

#[tier::release]
fn backups_of_1gb() {
    measure_backups(1);
}

#[tier::release]
fn backups_of_10gb() {
    measure_backups(10);
}

#[tier::release]
fn checkpoints_of_1gb() {
    measure_checkpoints(1);
}

#[tier::release]
fn checkpoints_of_10gb() {
    measure_checkpoints(10);
}

#[tier::release]
fn a_neighbour_commits_while_a_backup_arrives_on_a_slow_card() {
    let project = Project::new(2);
    let card = Card::insert(&project.lab, 2, Speed::Slow);
    create_service(&project, "board2/backups:");
    let volume = project.lab.directory().join("1/data/volumes/photos/data");
    let library = Library::create(&volume, 100, 300_000_000);
    // Otherwise the backup would begin with this flush, during which the card is idle.
    project.run("sync --file-system ../1/data");
    let mut log = File::create(card.directory.join("neighbour")).unwrap();
    let mut commits = Vec::new();
    let traffic = card.count(|| {
        thread::scope(|scope| {
            let backup = scope.spawn(|| timed(&project, BACK_UP));
            while !backup.is_finished() {
                let start = Instant::now();
                log.write_all(&[1; 4096]).unwrap();
                log.sync_data().unwrap();
                commits.push(start.elapsed());
                thread::sleep(COMMIT_INTERVAL);
            }
        });
    });
    commits.sort();
    println!("{traffic}, including {} commits: {commits:.0?}", commits.len());
    assert!(library.share(traffic.bytes_written) >= 1.0, "the backup is not on the card");
    figures::record("card-commit", commits[commits.len() * 9 / 10].as_secs_f64(), "s");
    figures::record("card-written", library.share(traffic.bytes_written), "times");

    let expected = library.digest();
    library.rewrite(0..1);
    timed(&project, RESTORE);
    assert_eq!(library.digest(), expected, "the restored files differ");
}

/// One node, whose card holds both the library and its backups.
struct Site {
    project: Project,
    card: Card,
    library: Library,
    gigabytes: usize,
}

impl Site {
    /// Calls `deploy`, which must create `volume`, and fills that volume.
    fn new(gigabytes: usize, volume: &str, deploy: impl FnOnce(&Project)) -> Self {
        let project = Project::new(1);
        let card = Card::insert(&project.lab, 1, Speed::Host);
        deploy(&project);
        let library = Library::create(&card.volume(volume), FILES, gigabytes * GIGABYTE);
        card.sync();
        Self { project, card, library, gigabytes }
    }

    fn record(&self, name: &str, value: f64, unit: &str) {
        figures::record(&format!("{name}-{}gb", self.gigabytes), value, unit);
    }

    fn record_percentage(&self, name: &str, bytes: f64) {
        self.record(name, 100.0 * self.library.share(bytes), "%");
    }

    fn record_memory(&self, name: &str, line: &str) {
        let traffic =
            self.card.count(|| self.record(name, engine_memory(&self.project, line), "MiB"));
        println!("{traffic}");
    }

    /// The space that the backups occupy, relative to the data.
    fn space(&self) -> f64 {
        let bytes = self.project.run("du -s -B1 ../1/data/volumes/backups/data | cut -f1");
        self.library.share(bytes.parse().unwrap())
    }

    /// Makes a first backup and three later ones with each program.
    fn compare_with_restic(&self) {
        let Self { project, card, library, .. } = self;
        let reference = format!("{RESTIC} backup {}", library.root.display());
        timed(project, &format!("{RESTIC} init && {reference}"));
        self.record_memory("snapshot-memory", BACK_UP);
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for round in 0..3 {
            library.rewrite(round..round + 1);
            card.sync();
            evict(&card.directory);
            println!("{}", card.count(|| theirs.push(timed(project, &reference))));
            evict(&card.directory);
            let traffic = card.count(|| {
                let back_up = || ours.push(timed(project, BACK_UP));
                let pause = longest_pause(&project.lab, &card.volume("photos"), back_up);
                self.record("snapshot-pause", pause, "s");
            });
            self.record_percentage("snapshot-read", traffic.bytes_read);
            self.record_percentage("snapshot-written", traffic.bytes_written);
            self.record("snapshot-flushes", traffic.flushes, "flushes");
        }
        self.record("snapshot-time", median(ours) / median(theirs), "times");
        card.discard(&card.directory.join("reference"));
    }
}

fn measure_backups(gigabytes: usize) {
    let site = Site::new(gigabytes, "photos", |project| create_service(project, "backups:"));
    let Site { project, card, library, .. } = &site;
    site.compare_with_restic();
    // Sampling memory takes CPU time, so it has backups of its own.
    for round in 3..6 {
        library.rewrite(round..round + 1);
        site.record_memory("snapshot-memory", BACK_UP);
    }
    let names = project.run("bramble volume backups photos --quiet");
    assert_eq!(names.lines().count(), 7, "{names}");
    site.record("snapshot-space", site.space(), "times");

    // A third of each original pack becomes unused, so the prune has to repack.
    project.run("docker service update --detach --label-add bramble.backup.keep=1 app");
    library.rewrite(6..33);
    site.record_memory("snapshot-memory", BACK_UP);
    let expected = library.digest();
    card.trim();
    let unpruned = site.space();
    site.record_memory("prune-memory", "bramble volume verify-backups photos");
    let pruned = site.space();
    println!("the backups went from {unpruned:.3} to {pruned:.3} times the data");

    card.discard(&library.root);
    site.record_memory("restore-memory", RESTORE);
    assert_eq!(library.digest(), expected, "the restored files differ");
    println!("the restored files are correct");
    assert!(pruned < unpruned, "the prune freed nothing");
}

fn measure_checkpoints(gigabytes: usize) {
    let site = Site::new(gigabytes, "shop_data", |project| {
        write_stack(project, "initial");
        project.run("bramble stack deploy -c compose.yaml shop");
    });
    let Site { project, card, library, .. } = &site;
    for (round, ordinal) in ["first", "second", "third"].into_iter().enumerate() {
        library.rewrite(round..round + 1);
        write_stack(project, ordinal);
        card.trim();
        thread::sleep(SETTLE_TIME);
        evict(&card.directory);
        let traffic = card.count(|| {
            timed(project, "bramble stack update shop -c compose.yaml --yes --monitor 1s");
            thread::sleep(SETTLE_TIME);
        });
        println!("{ordinal} update: {traffic}");
        if round > 0 {
            site.record_percentage(&format!("checkpoint-{ordinal}"), traffic.bytes_written);
        }
    }
    let expected = library.digest();
    library.rewrite(3..4);
    timed(project, "bramble stack rollback shop --with-data --yes");
    assert_eq!(library.digest(), expected, "the checkpoint's files differ");
}

/// Starts the client on node 1, with the volume `photos`.
fn create_service(project: &Project, target: &str) {
    project.run(&format!(
        "docker service create --detach --name app --constraint node.hostname==board1 \
         --label bramble.backup=@yearly --label bramble.backup.to={target} \
         --label bramble.backup.format=repository --label bramble.backup.keep=7 \
         --mount src=photos,dst=/data busybox sh -c '{CLIENT}'"
    ));
    project.lab.wait("the client runs", || project.lab.running(1, "app") == [1]);
    // After these, neither a backup nor the daily check, which reads 256 MiB, becomes due during a
    // measurement.
    project.run(BACK_UP);
    project.run("bramble volume verify-backups photos");
}

fn write_stack(project: &Project, version: &str) {
    let app =
        format!("{{image: busybox, environment: [VERSION={version}], volumes: ['data:/data']}}");
    project.write("compose.yaml", &format!("services: {{app: {app}}}\nvolumes: {{data: {{}}}}"));
}
