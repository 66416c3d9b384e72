//! The disk space of old versions and of spare copies.

use std::{fs, path::Path, thread};

use serde_json::json;

use crate::{
    disks::Disk, downloads::REGISTRY, metered_registry::MeteredRegistry, project::Project,
};

/// Writes to a volume every second, and records any failure outside the disk.
const WRITER: &str = "[sh, -c, 'while dd if=/dev/zero of=/data/block bs=1M count=1 conv=fsync 2>/dev/null && echo $$(cat /version) >>/data/log || echo failed >>/report/failures; do sleep 1; done']";

fn compose(project: &Project, name: &str, version: usize, more: &str) {
    let app = format!("{{image: '{REGISTRY}/{name}/app:1.{version}', {more}}}");
    project.write(
        &format!("{name}.yaml"),
        &format!("services: {{app: {app}}}\nvolumes: {{data: {{}}}}"),
    );
}

fn deploy(project: &Project, name: &str, version: usize, more: &str) {
    compose(project, name, version, more);
    project.run(&format!("bramble stack deploy {name} -c {name}.yaml"));
}

/// The versions of a repository whose files are unpacked on a node.
fn unpacked(project: &Project, node: u8, name: &str) -> Vec<String> {
    let layers = project.lab.directory().join(format!("{node}/data/images/layers"));
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let layers = fs::read_dir(layers).unwrap().flatten().map(|entry| entry.path());
    let own = layers.filter(|layer| read(&layer.join("repository")) == format!("{name}/app"));
    let mut versions = Vec::from_iter(own.map(|layer| read(&layer.join("version"))));
    versions.sort();
    versions
}

#[tier::wide]
fn old_versions_are_packed_and_pruned_unless_they_are_the_last_copy() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    let digests =
        Vec::from_iter((0..4).map(|version| registry.publish(&format!("shop/app:1.{version}"))));
    let held = || {
        let listed = project.run("docker image ls --all --quiet --no-trunc");
        Vec::from_iter(digests.iter().map(|digest| listed.contains(digest)))
    };
    (0..4).for_each(|version| deploy(&project, "shop", version, ""));
    // The service's previous spec no longer has the image of the stack's rollback.
    project.run("bramble service update --force shop_app");
    project
        .lab
        .wait("older versions are packed", || unpacked(&project, 1, "shop") == ["1.2", "1.3"]);

    let usage = project.lab.get(1, "/bramble/images/usage").unwrap();
    let is_offered = |digest: &String| {
        let mut images = usage.as_array().unwrap().iter();
        images.any(|image| image["Id"] == *digest && image["IsUnused"] == true)
    };
    assert_eq!(Vec::from_iter(digests.iter().map(is_offered)), [true, true, false, false]);

    registry.delete(&digests[0]);
    registry.fail(&json!({"refused": "/v2/"}));
    project.run("docker image prune -af");
    assert_eq!(held(), [true; 4], "no answer confirms nothing");
    registry.recover();
    project.run("docker image prune -af");
    assert_eq!(held(), [true, false, true, true]);

    for (revision, version) in [(1, "1.0"), (2, "1.1")] {
        project.run(&format!("bramble stack rollback shop {revision}"));
        assert_eq!(project.run("bramble exec shop_app cat /version"), version);
    }
}

#[tier::wide]
fn old_versions_expire_unless_they_are_the_last_copy() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    let digests =
        Vec::from_iter((0..4).map(|version| registry.publish(&format!("shop/app:1.{version}"))));
    let held = || {
        let listed = project.run("docker image ls --all --quiet --no-trunc");
        Vec::from_iter(digests.iter().map(|digest| listed.contains(digest)))
    };
    (0..4).for_each(|version| deploy(&project, "shop", version, ""));
    registry.delete(&digests[0]);
    // An image's last use is the modification time of its manifest.
    project.run("touch -d '30 days ago' ../1/data/images/blobs/sha256/*");
    // The first expiry is a minute after a start.
    project.lab.crash(1);
    project.await_output("docker image ls", "shop/app");
    project.lab.wait("a version has expired", || held().contains(&false));
    assert_eq!(held(), [true, false, true, true]);
}

#[tier::wide]
fn a_spare_copy_is_unpacked_once_its_service_can_fail_over() {
    let project = Project::new(2);
    let registry = MeteredRegistry::start(&project);
    registry.publish("shop/app:1.0");
    deploy(&project, "shop", 0, "volumes: ['data:/data']");
    let other = 3 - project.lab.running(1, "shop_app")[0];
    project.await_output(&format!("bramble image ls --node board{other}"), "shop/app");
    assert!(unpacked(&project, other, "shop").is_empty());

    drop(registry);
    project.run("docker service update --label-add bramble.volume=leave shop_app");
    project.lab.wait("the spare copy is unpacked", || unpacked(&project, other, "shop") == ["1.0"]);
}

/// Updates applications with data on a disk that holds about three versions of each.
fn update_on_a_small_disk(applications: usize, updates: usize) {
    const IMAGE_BYTES: u64 = 24 << 20;
    let disk;
    let project = Project::new(1);
    disk = Disk::attach(&project.lab, 1, 280 + 90 * applications as u64);
    let registry = MeteredRegistry::start(&project);
    let report = project.lab.directory().join("report");
    fs::create_dir(&report).unwrap();
    let more =
        format!("command: {WRITER}, volumes: ['data:/data', '{}:/report']", report.display());
    let names = Vec::from_iter((0..applications).map(|number| format!("app{number}")));
    let publish = |name: &str, version| {
        registry.publish(&format!("{name}/app:1.{version} --files 2 --bytes {IMAGE_BYTES}"))
    };
    let first = publish(&names[0], 0);
    for version in 0..=updates {
        let update = |name: &String| {
            publish(name, version);
            match version {
                0 => deploy(&project, name, 0, &more),
                _ => drop(project.run(&format!(
                    "bramble stack update {name} --tag app=1.{version} --monitor 1s"
                ))),
            }
        };
        thread::scope(|scope| {
            names.iter().for_each(|name| drop(scope.spawn(move || update(name))))
        });
        // No registry has this image any more, so it must stay while a revision refers to it.
        if version == 0 {
            registry.delete(&first);
            disk.fill((80 + 70 * applications as u64) << 20);
        } else if version < 9 {
            assert!(project.run("docker image ls --all --quiet --no-trunc").contains(&first));
        }
    }
    let held = project.run("docker image ls --all --quiet").lines().count();
    assert!(held < applications * (updates + 1), "the disk was too large to need an eviction");

    drop(registry);
    for name in &names {
        project.run(&format!("bramble stack rollback {name} --with-data --yes"));
        let expected = format!("1.{}", updates - 1);
        assert_eq!(project.run(&format!("bramble exec {name}_app cat /version")), expected);
        let log = project.run(&format!("bramble exec {name}_app cat /data/log"));
        assert!(
            (0..updates).all(|version| log.lines().any(|line| line == format!("1.{version}"))),
            "{log}"
        );
    }
    assert!(
        !report.join("failures").exists(),
        "a write has failed; {} bytes are free",
        disk.free()
    );
}

#[tier::wide]
fn old_versions_give_way_on_a_small_disk() {
    update_on_a_small_disk(1, 7);
}

mod extended {
    #[tier::deep]
    fn five_applications_take_24_updates_on_a_small_disk() {
        super::update_on_a_small_disk(5, 24);
    }
}
