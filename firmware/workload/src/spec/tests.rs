use std::collections::BTreeSet;

use bramble_cluster::{Healthcheck, TaskPrivileges, Ulimit};
use bramble_containers::{ContainerRequest, Namespace, NetworkMode, Owner, Share};

use super::*;
use crate::Workload;

fn request(spec: EffectiveSpec) -> ContainerRequest {
    let id = ContainerId::from_random(1);
    Workload::new(id, Owner::Standalone, spec, "/".into(), NetworkMode::Host).request().unwrap()
}

/// Sends a task's specification along the whole path to the supervisor's request.
fn merge(spec: &mut ContainerSpec, image: ImageConfig) -> BTreeSet<String> {
    let effective = EffectiveSpec::new(spec.clone(), &ResourceLimits::default(), None);
    let request = request(effective.with_image(image).unwrap());
    *spec = request.spec;
    request.exposed_ports
}

fn anonymous_volume(target: String) -> Mount {
    let (name, labels, options) = (String::new(), Labels::new(), Labels::new());
    let kind = MountKind::Volume { name, labels, no_copy: false, options };
    Mount { kind, target, is_read_only: false }
}

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn healthcheck(test: &[&str], seconds: Option<u64>, retries: u32) -> Healthcheck {
    let interval = seconds.map(Duration::from_secs);
    Healthcheck { test: texts(test), interval, retries, ..Healthcheck::default() }
}

/// An image that sets every default.
fn image() -> ImageConfig {
    ImageConfig {
        entrypoint: texts(&["/entry"]),
        command: texts(&["of", "image"]),
        env: texts(&["PATH=/image", "A=image", "{{=literal"]),
        user: "web".to_owned(),
        working_dir: "/srv".to_owned(),
        labels: labels(&[("from", "image"), ("version", "1")]),
        stop_signal: Some("SIGQUIT".to_owned()),
        volumes: BTreeSet::from(["/data".to_owned()]),
        exposed_ports: BTreeSet::from(["80/tcp".to_owned()]),
        healthcheck: Some(healthcheck(&["CMD", "/check"], Some(30), 3)),
        ..ImageConfig::default()
    }
}

/// Merges a spec with that image.
fn merged(change: impl FnOnce(&mut ContainerSpec)) -> ContainerSpec {
    let mut spec = ContainerSpec::default();
    change(&mut spec);
    merge(&mut spec, image());
    spec
}

#[test]
fn an_empty_spec_takes_the_images_defaults() {
    let mut spec = ContainerSpec::default();
    assert_eq!(merge(&mut spec, image()), BTreeSet::from(["80/tcp".to_owned()]));
    let expected = ContainerSpec {
        entrypoint: texts(&["/entry"]),
        arguments: texts(&["of", "image"]),
        environment: texts(&["PATH=/image", "A=image", "{{=literal"]),
        user: "web".to_owned(),
        directory: "/srv".to_owned(),
        labels: labels(&[("from", "image"), ("version", "1")]),
        stop_signal: "SIGQUIT".to_owned(),
        mounts: vec![anonymous_volume("/data".to_owned())],
        healthcheck: Some(healthcheck(&["CMD", "/check"], Some(30), 3)),
        ..ContainerSpec::default()
    };
    assert_eq!(spec, expected);
}

#[test]
fn an_image_without_defaults_leaves_the_spec_unchanged() {
    let full = merged(|_| {});
    let mut spec = full.clone();
    assert!(merge(&mut spec, ImageConfig::default()).is_empty());
    assert_eq!(spec, full);
}

#[test]
fn an_entrypoint_discards_the_images_command() {
    for (entrypoint, arguments, expected) in [
        (&[][..], &[][..], (&["/entry"][..], &["of", "image"][..])),
        (&[], &["mine"], (&["/entry"], &["mine"])),
        (&[""], &["mine"], (&[], &["mine"])),
        (&[""], &[], (&[], &[])),
        (&["/mine"], &[], (&["/mine"], &[])),
        (&["/mine"], &["a", "b"], (&["/mine"], &["a", "b"])),
    ] {
        let spec = merged(|spec| {
            (spec.entrypoint, spec.arguments) = (texts(entrypoint), texts(arguments));
        });
        assert_eq!((spec.entrypoint, spec.arguments), (texts(expected.0), texts(expected.1)));
    }
}

#[test]
fn environment_and_labels_are_merged_by_name() {
    let spec = merged(|spec| {
        spec.environment = texts(&["A=mine", "PATH", "B=2"]);
        spec.labels = labels(&[("from", "service"), ("mine", "1")]);
    });
    assert_eq!(spec.environment, texts(&["A=mine", "PATH", "B=2", "{{=literal"]));
    assert_eq!(spec.labels, labels(&[("from", "service"), ("mine", "1"), ("version", "1")]));
}

#[test]
fn user_directory_and_signal_replace_the_images() {
    let spec = merged(|spec| {
        spec.user = "0".to_owned();
        spec.directory = "/".to_owned();
        spec.stop_signal = "9".to_owned();
    });
    assert_eq!([spec.user, spec.directory, spec.stop_signal], ["0", "/", "9"]);
}

#[test]
fn a_mount_overrides_the_images_volume() {
    let memory = Mount {
        kind: MountKind::Tmpfs { size_bytes: 0, mode: 0, options: Vec::new() },
        target: "/data/".to_owned(),
        is_read_only: false,
    };
    let spec = merged(|spec| spec.mounts = vec![memory.clone()]);
    assert_eq!(spec.mounts, [memory]);
}

#[test]
fn a_healthcheck_is_merged_field_by_field() {
    for (own, expected) in [
        (healthcheck(&[], Some(5), 0), healthcheck(&["CMD", "/check"], Some(5), 3)),
        (healthcheck(&["CMD", "/mine"], None, 9), healthcheck(&["CMD", "/mine"], Some(30), 9)),
        (healthcheck(&["NONE"], None, 0), healthcheck(&["NONE"], Some(30), 3)),
    ] {
        assert_eq!(merged(|spec| spec.healthcheck = Some(own)).healthcheck, Some(expected));
    }
}

#[test]
fn image_volumes_are_normalized() {
    let volumes = texts(&["/data", "/data/", "/x/../data"]).into_iter().collect();
    let mut spec = ContainerSpec::default();
    merge(&mut spec, ImageConfig { volumes, ..ImageConfig::default() });
    assert_eq!(spec.mounts, [anonymous_volume("/data".to_owned())]);
}

#[test]
fn every_setting_of_a_task_reaches_the_supervisor() {
    let mut expected = merged(|_| {});
    expected.image.name = "web:1".to_owned();
    (expected.hostname, expected.groups) = ("web".to_owned(), texts(&["video"]));
    (expected.has_terminal, expected.has_open_stdin, expected.is_read_only) = (true, true, true);
    expected.stop_grace_period = Some(Duration::from_millis(1_500));
    expected.hosts = texts(&["10.0.0.1 db database", "fd00::1 six"]);
    (expected.dns_servers, expected.dns_search) = (texts(&["10.0.0.2"]), texts(&["lan"]));
    (expected.dns_options, expected.has_init) = (texts(&["ndots:2"]), Some(true));
    expected.sysctls = labels(&[("kernel.shmmax", "1")]);
    expected.capabilities_added = texts(&["CAP_NET_ADMIN"]);
    expected.capabilities_dropped = texts(&["CAP_KILL"]);
    expected.ulimits = vec![Ulimit { name: "nofile".to_owned(), soft: 1, hard: -1 }];
    (expected.oom_score_adjustment, expected.shared_memory_bytes) = (5, 1 << 20);
    let privileges = TaskPrivileges {
        devices: Vec::new(),
        is_privileged: true,
        is_unconfined: true,
        has_no_new_privileges: true,
        shares_processes: true,
        shares_memory: false,
    };
    let limits = ResourceLimits {
        limit_nano_cpus: 1,
        limit_memory_bytes: 2,
        limit_pids: 3,
        ..ResourceLimits::default()
    };
    let log = Some(LogDriver { name: "local".to_owned(), options: labels(&[("max-size", "1m")]) });
    let task = ContainerSpec { privileges, storage_bytes: 123_456, ..expected.clone() };
    let reserving = ResourceLimits { reserved_memory_bytes: 9, ..limits };
    let spec = EffectiveSpec::new(task, &reserving, log.clone());
    assert_eq!(spec.host.storage_bytes(), Ok(123_456));
    let ContainerRequest { spec, resources, share, log_driver, privileges, sharing, .. } =
        request(spec);
    assert_eq!((spec, resources, share, log_driver), (expected, limits, Share::default(), log));
    assert!(
        privileges.is_privileged && privileges.is_unconfined && privileges.has_no_new_privileges
    );
    assert_eq!(privileges.masked_paths, Some(Vec::new()));
    assert_eq!((sharing.processes, sharing.ipc), (Namespace::Host, Namespace::Own));
}

#[test]
fn the_next_daemon_reads_a_saved_spec() {
    let directory = tempfile::tempdir().unwrap();
    let (layout, id) = (Layout::new(directory.path(), "/", "/"), ContainerId::from_random(1));
    assert_eq!(EffectiveSpec::load(&layout, id), None);
    fs::create_dir_all(layout.bundle(id)).unwrap();
    let spec = EffectiveSpec::default().with_image(image()).unwrap();
    spec.save(&layout, id).unwrap();
    assert_eq!(EffectiveSpec::load(&layout, id), Some(spec));
}
