//! The disaster drill of `docs/disaster-recovery.md`: PostgreSQL and MariaDB with connected
//! applications lose all their nodes, and every row and file returns.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use bramble_cluster::BackupFormat;

use crate::{
    images,
    offsite::site::{REPOSITORY, Site},
    target_directory::{TargetDirectory, verify_and_prune},
};

const PHOTOS: usize = 100;
const KEEP: usize = 2;

const COMPOSE: &str = r#"
services:
  db:
    image: $ENGINE
    environment: {POSTGRES_DB: app}
    volumes: ["data:$DATA"]
    deploy:
      labels: {LABELS}
  app:
    image: app
    depends_on: [db]
    environment: ["$HOST_VARIABLE=db", PGDATABASE=app]
    volumes: ["./uploads:/uploads"]
volumes: {data: {}}
"#;

/// Each database's name, its variables for [`COMPOSE`], and its dump and restore commands.
const ENGINES: [[&str; 4]; 2] = [
    [
        "postgres",
        "DATA=/var/lib/postgresql/data HOST_VARIABLE=PGHOST",
        "pg_dumpall --clean -U postgres",
        "psql -U postgres",
    ],
    [
        "mariadb",
        "DATA=/var/lib/mysql HOST_VARIABLE=MYSQL_HOST",
        "mariadb-dump --all-databases --single-transaction",
        "mariadb",
    ],
];

/// The sorted users, rows and files of each stack.
type Listings = BTreeMap<String, Vec<String>>;

#[tier::deep]
fn an_offsite_backup_returns_every_row_and_file() {
    let disk = tempfile::tempdir().unwrap();
    let (old, expected) = filled_cluster(disk.path());
    run(&old, &format!("bramble offsite enable {REPOSITORY} --key-file disk/key"));
    drop(old);

    let new = Site::new(3, disk.path());
    run(&new, &format!("bramble offsite restore {REPOSITORY} --key-file disk/key"));
    assert_recovered(&new, &expected);
    run(&new, &format!("bramble offsite enable {REPOSITORY} --key-file disk/key"));
}

#[tier::deep]
fn a_cluster_backup_and_volume_backups_return_every_row_and_file() {
    let disk = tempfile::tempdir().unwrap();
    let (old, expected) = filled_cluster(disk.path());
    let mut files = Vec::new();
    for stack in expected.keys() {
        let form = if stack.ends_with("dump") { "dump" } else { "tar" };
        for (volume, form) in [(format!("{stack}.uploads"), "tar"), (format!("{stack}_data"), form)]
        {
            let file = format!("disk/{volume}.{form}.zst");
            run(&old, &format!("bramble volume backup {volume} --to {file}"));
            files.push((volume, file));
        }
    }
    run(&old, "bramble cluster backup --key-file disk/key disk/home.backup");
    drop(old);

    let new = Site::new(3, disk.path());
    run(&new, "bramble cluster restore --key-file disk/key disk/home.backup");
    for (volume, file) in files {
        run(&new, &format!("bramble volume restore {volume} {file}"));
    }
    assert_recovered(&new, &expected);
}

#[tier::deep]
fn pruned_repositories_return_every_row_and_file() {
    let disk = tempfile::tempdir().unwrap();
    let (old, mut expected) = filled_cluster(disk.path());
    let target = TargetDirectory::on(&old.project.lab, 1);
    run(&old, "bramble protection encrypt --key-file disk/key");
    let policy = format!("--schedule @yearly --keep {KEEP} --to board1/backups:");
    for stack in expected.keys() {
        run(&old, &format!("bramble stack protect {stack} --yes --no-replication {policy}"));
    }
    add_photos_and_back_up(&old, &mut expected);
    let early = stored_backups(&old);
    let packs = BTreeSet::from_iter(early.iter().flat_map(|file| target.packs(file)));
    for _ in 0..KEEP {
        replace_leader(&old);
        add_photos_and_back_up(&old, &mut expected);
    }
    for stack in expected.keys() {
        verify_and_prune(&old.project, &format!("{stack}.uploads"));
        verify_and_prune(&old.project, &format!("{stack}_data"));
    }
    let kept = stored_backups(&old);
    assert!(kept.is_disjoint(&early), "some of {early:?} have not expired: {kept:?}");
    assert!(kept.len() >= 2 * KEEP * expected.len(), "too many have expired: {kept:?}");
    assert!(packs.iter().any(|pack| !pack.exists()), "none of {packs:?} was pruned");
    for file in &kept {
        target.assert_format(file, BackupFormat::Repository);
    }
    old.project.lab.kill(1);
    run(&old, &format!("cp -a {} disk/stored", target.path.display()));
    drop(old);

    let new = Site::new(3, disk.path());
    run(&new, "docker volume create found && cp -a disk/stored/* ../1/data/volumes/found/data");
    run(&new, "bramble protection unlock --key-file disk/key");
    for stack in expected.keys() {
        run(&new, &format!("bramble stack restore {stack} --from board1/found:"));
    }
    assert_recovered(&new, &expected);
}

fn add_photos_and_back_up(site: &Site, expected: &mut Listings) {
    for (stack, listing) in expected {
        assert_eq!(list(site, stack), *listing, "{stack}");
        let count = listing.len();
        run(site, &format!("bramble exec {stack}_app app add extra-{count}"));
        *listing = list(site, stack);
        assert_eq!(listing.len(), count + 2, "{stack}");
        run(site, &format!("bramble stack backup {stack}"));
    }
}

/// Cuts the leader's power until another node leads.
fn replace_leader(site: &Site) {
    let lab = &site.project.lab;
    let lost = lab.leader(1).expect("a leader");
    lab.kill(lost);
    lab.wait("another node leads", || lab.leader(lost % 3 + 1).is_some_and(|new| new != lost));
    lab.start(lost);
    lab.wait_until_ready();
    lab.wait("every node responds", || {
        let list = lab.get(1, "/bramble/backups/files").unwrap_or_default();
        list["Warnings"].as_array().is_some_and(Vec::is_empty)
    });
}

/// The names of all volume backups.
fn stored_backups(site: &Site) -> BTreeSet<String> {
    let list = site.project.lab.get(1, "/bramble/backups/files").unwrap();
    let files = list["Backups"].as_array().unwrap().iter();
    files.map(|file| file["File"].as_str().unwrap().to_owned()).collect()
}

/// Runs each database twice: with dump labels, and without them for a backup of its files.
fn filled_cluster(disk: &Path) -> (Site, Listings) {
    let app = images::add_mariadb_client(images::app());
    let all = [("postgres", images::postgres()), ("mariadb", images::mariadb()), ("app", app)];
    let site = Site::new(3, disk);
    for (name, image) in all {
        run(&site, &format!("docker load -i {}", images::write(&image, name, disk).display()));
    }
    let mut listings = Listings::new();
    for [engine, variables, dump, restore] in ENGINES {
        let dump = format!("bramble.backup.command: {dump}, bramble.backup.restore: {restore}");
        for (form, labels) in [("dump", dump.as_str()), ("files", "")] {
            let stack = format!("{engine}-{form}");
            site.project.write("own/compose.yaml", &COMPOSE.replace("LABELS", labels));
            let deploy = format!("bramble stack deploy -c own/compose.yaml {stack}");
            run(&site, &format!("ENGINE={engine} {variables} {deploy}"));
            site.project.await_output(&format!("bramble exec {stack}_app app list"), "user admin");
            let fill = format!("for number in $(seq {PHOTOS}); do app add {stack}-$number; done");
            site.exec(&format!("{stack}_app"), &fill);
            let listing = list(&site, &stack);
            assert_eq!(listing.len(), 1 + 2 * PHOTOS, "{listing:?}");
            listings.insert(stack, listing);
        }
    }
    (site, listings)
}

fn assert_recovered(site: &Site, expected: &Listings) {
    for (stack, listing) in expected {
        assert_eq!(list(site, stack), *listing, "{stack}");
        site.exec(&format!("{stack}_app"), "app add later");
        assert_eq!(list(site, stack).len(), listing.len() + 2, "{stack}");
    }
}

/// The first listing that the application completes.
fn list(site: &Site, stack: &str) -> Vec<String> {
    let mut listing = String::new();
    site.project.lab.wait(&format!("{stack} lists its photos"), || {
        let output = site.project.shell(&format!("bramble exec {stack}_app app list"));
        listing = String::from_utf8(output.stdout).unwrap();
        output.status.success()
    });
    let mut lines = Vec::from_iter(listing.lines().filter(|line| *line != "ok").map(str::to_owned));
    lines.sort();
    lines
}

/// Shows a command and its output. Restoring four databases can take minutes on a busy machine.
fn run(site: &Site, line: &str) {
    println!("$ {line}");
    let status = site.project.command("timeout").args(["900", "sh", "-c", line]).status();
    assert!(status.unwrap().success(), "`{line}` failed");
}
