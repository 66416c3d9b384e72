use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use bramble_cluster::{
    ContainerId, Healthcheck, Labels, Mount, MountKind, Propagation, ResourceLimits, Ulimit,
};
use serde_json::{Value, json};

use super::*;
use crate::{
    ExecRequest, NetworkMode, Owner, Privileges, Share, Sharing, volumes::ANONYMOUS_LABEL,
};

fn request(change: impl FnOnce(&mut ContainerRequest)) -> ContainerRequest {
    let mut request = ContainerRequest {
        id: ContainerId::from_random(7),
        owner: Owner::Standalone,
        spec: ContainerSpec { arguments: texts(&["/program"]), ..ContainerSpec::default() },
        exposed_ports: BTreeSet::new(),
        resources: ResourceLimits::default(),
        log_driver: None,
        rootfs: PathBuf::from("/nowhere"),
        network: NetworkMode::Host,
        log: None,
        share: Share::default(),
        privileges: Privileges::default(),
        sharing: Sharing::default(),
        files: Vec::new(),
    };
    change(&mut request);
    request
}

/// A bundle, with its specification as the JSON that the helper reads.
struct BundleContents {
    config: Value,
    settings: SettingsV1,
    volumes: Vec<NewVolume>,
}

fn written(change: impl FnOnce(&mut ContainerRequest)) -> BundleContents {
    let written = write(&Layout::new("/run/b", "/data/b", "/bramble"), &request(change)).unwrap();
    BundleContents {
        config: json!(written.config),
        settings: written.settings,
        volumes: written.volumes,
    }
}

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

#[test]
fn libcontainer_can_parse_the_specification() {
    let written = written(|_| {});
    let spec: libcontainer::oci_spec::runtime::Spec =
        serde_json::from_value(written.config).unwrap();
    assert_eq!(spec.process().as_ref().unwrap().no_new_privileges(), Some(false));
    let linux = spec.linux().as_ref().unwrap();
    let cgroup = linux.cgroups_path().as_ref().unwrap();
    assert_eq!(cgroup, &PathBuf::from("/bramble").join(ContainerId::from_random(7).to_string()));
    assert_eq!(linux.masked_paths().as_ref().unwrap().len(), 11);
}

#[test]
fn the_defaults_match_dockers() {
    let BundleContents { config, settings, .. } = written(|_| {});
    assert_eq!(config["process"]["args"], json!(["/program"]));
    assert_eq!(config["process"]["cwd"], json!("/"));
    assert_eq!(settings.stop_signal, nix::libc::SIGTERM);
    assert_eq!(settings.grace_milliseconds, 10_000);
    assert_eq!(settings.owner, Owner::Standalone);
}

#[test]
fn variables_are_replaced_and_unset() {
    let written = written(|request| {
        request.spec.environment = texts(&["KEEP=1", "KEEP=2", "HOSTNAME"]);
    });
    let environment = written.config["process"]["env"].as_array().unwrap().clone();
    let has = |text: &str| environment.contains(&json!(text));
    assert!(has("KEEP=2") && !has("KEEP=1") && has("HOME=/"), "{environment:?}");
    assert!(!environment.iter().any(|entry| entry.as_str().unwrap().starts_with("HOSTNAME")));
}

#[test]
fn an_anonymous_volume_belongs_to_its_container() {
    let kind = MountKind::Volume {
        name: String::new(),
        labels: Labels::new(),
        no_copy: false,
        options: Labels::new(),
    };
    let mount = Mount { kind, target: "/data".to_owned(), is_read_only: false };
    let BundleContents { config, volumes, .. } =
        written(|request| request.spec.mounts = vec![mount]);
    let mounts = config["mounts"].as_array().unwrap();
    let mount = mounts.iter().find(|mount| mount["destination"] == json!("/data")).unwrap();
    assert!(mount["source"].as_str().unwrap().starts_with("/data/b/volumes/"));
    assert!(volumes[0].labels.contains_key(ANONYMOUS_LABEL));
    assert_eq!(volumes[0].populate_from, Some(PathBuf::from("/data")));
}

#[test]
fn labels_ports_and_healthcheck_stay_with_the_container() {
    let healthcheck = Healthcheck { test: texts(&["CMD", "/check"]), ..Healthcheck::default() };
    let written = written(|request| {
        request.spec.labels = Labels::from([("room".to_owned(), "kitchen".to_owned())]);
        request.spec.healthcheck = Some(healthcheck.clone());
        request.exposed_ports = BTreeSet::from(["53/udp".to_owned(), "80/tcp".to_owned()]);
    });
    let annotations = &written.config["annotations"];
    assert_eq!(annotations["room"], "kitchen");
    assert_eq!(annotations[EXPOSED_PORTS], "53/udp,80/tcp");
    let kept: Healthcheck =
        serde_json::from_str(annotations[HEALTHCHECK].as_str().unwrap()).unwrap();
    assert_eq!(kept, healthcheck);
}

#[test]
fn a_label_cannot_disable_seccomp() {
    let written = written(|request| {
        request.spec.labels = Labels::from([(UNCONFINED.to_owned(), "1".to_owned())]);
    });
    assert_eq!(written.config["annotations"].get(UNCONFINED), None);
}

#[test]
fn a_log_has_the_requested_size() {
    let ring = |options: &[(&str, &str)]| {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let written = written(|request| {
            request.log_driver =
                Some(LogDriver { name: "json-file".to_owned(), options: options.collect() });
        });
        written.settings.segment_bytes * u64::from(written.settings.segments)
    };
    assert_eq!(ring(&[]), 1024 * 1024);
    assert_eq!(ring(&[("max-size", "10m"), ("max-file", "2")]), 20 * 1024 * 1024);
    assert_eq!(ring(&[("max-size", "512kb")]), 512 * 1024);
    assert_eq!(ring(&[("max-size", "100g")]), RING_BYTES);
}

#[test]
fn invalid_values_are_rejected_by_field() {
    type Change = fn(&mut ContainerSpec);
    let mount = |target: &str, kind: MountKind| Mount {
        kind,
        target: target.to_owned(),
        is_read_only: false,
    };
    let memory = MountKind::Tmpfs { size_bytes: 0, mode: 0, options: Vec::new() };
    let changes: [(&str, Change); 12] = [
        ("arguments[0]", |spec| spec.arguments = texts(&["a\0b"])),
        ("hostname", |spec| spec.hostname = "two\nlines".to_owned()),
        ("directory", |spec| spec.directory = "relative".to_owned()),
        ("user", |spec| spec.user = "ghost".to_owned()),
        ("groups[0]", |spec| spec.groups = texts(&["ghosts"])),
        ("stop_signal", |spec| spec.stop_signal = "SIGNIFICANT".to_owned()),
        ("hosts", |spec| spec.hosts = texts(&["not-an-address name"])),
        ("dns_servers", |spec| spec.dns_servers = texts(&["name.server"])),
        ("capabilities_dropped", |spec| spec.capabilities_dropped = texts(&["FLY"])),
        ("oom_score_adjustment", |spec| spec.oom_score_adjustment = 2_000),
        ("sysctls.kernel.panic", |spec| {
            spec.sysctls = Labels::from([("kernel.panic".to_owned(), "1".to_owned())]);
        }),
        ("ulimits[0]", |spec| {
            spec.ulimits = vec![Ulimit { name: "nofile".to_owned(), soft: 9, hard: 3 }];
        }),
    ];
    let layout = Layout::new("/run/b", "/data/b", "/bramble");
    for (field, change) in changes {
        let request = request(|request| change(&mut request.spec));
        assert_eq!(write(&layout, &request).unwrap_err().field, field);
    }
    let bind = MountKind::Bind {
        source: "/proc/self/missing".to_owned(),
        propagation: Propagation::Private,
    };
    let volume = MountKind::Volume {
        name: "../up".to_owned(),
        labels: Labels::new(),
        no_copy: false,
        options: Labels::new(),
    };
    for (field, mounts) in [
        ("mounts[0].target", vec![mount("relative", memory.clone())]),
        ("mounts[0].target", vec![mount("/a/../../b", memory.clone())]),
        ("mounts[0].target", vec![mount("/", memory.clone())]),
        ("mounts[1].target", vec![mount("/a", memory.clone()), mount("/a", memory)]),
        ("mounts[0].source", vec![mount("/a", bind)]),
        ("mounts[0].name", vec![mount("/a", volume)]),
    ] {
        let request = request(|request| request.spec.mounts = mounts);
        assert_eq!(write(&layout, &request).unwrap_err().field, field);
    }
    let nothing = request(|request| request.spec.arguments.clear());
    assert_eq!(write(&layout, &nothing).unwrap_err().field, "arguments");
}

#[test]
fn limits_become_cgroup_settings() {
    let written = written(|request| {
        request.resources = ResourceLimits {
            limit_nano_cpus: 1_500_000_000,
            limit_memory_bytes: 64 << 20,
            limit_pids: 100,
            ..ResourceLimits::default()
        };
        request.spec.stop_grace_period = Some(Duration::from_millis(2_500));
    });
    let resources = &written.config["linux"]["resources"];
    assert_eq!(resources["cpu"], json!({ "quota": 150_000, "period": 100_000 }));
    assert_eq!(resources["memory"]["limit"], json!(64 << 20));
    assert_eq!(resources["pids"]["limit"], json!(100));
    assert_eq!(written.settings.grace_milliseconds, 2_500);
}

#[test]
fn mounts_follow_the_system_mounts_in_order_of_depth() {
    let tmpfs = |target: &str| Mount {
        target: target.to_owned(),
        is_read_only: false,
        kind: MountKind::Tmpfs { size_bytes: 0, mode: 0, options: Vec::new() },
    };
    let mounts = ["/a/b/c", "/a/b", "/dev", "//a/./", "/etc"].map(tmpfs);
    let config = written(|request| request.spec.mounts = mounts.into()).config;
    let mounts = config["mounts"].as_array().unwrap();
    let position = |target| mounts.iter().position(|it| it["destination"] == target).unwrap();
    let order = ["/dev/shm", "/dev", "/a", "/etc", "/a/b", "/etc/hosts", "/a/b/c"].map(position);
    assert!(order.is_sorted(), "{order:?}");
}

/// The builders of `oci-spec` start from a sample container, with a host name, limits and
/// capabilities.
#[test]
fn no_default_of_the_library_reaches_the_specification() {
    let keys = |value: &Value| {
        value.as_object().unwrap().keys().map(String::as_str).collect::<Vec<_>>().join(" ")
    };
    let config = written(|request| {
        request.sharing.hostname = Namespace::Of(9);
        request.spec.oom_score_adjustment = 5;
    })
    .config;
    assert_eq!(keys(&config), "annotations linux mounts ociVersion process root");
    assert_eq!(
        keys(&config["process"]),
        "args capabilities cwd env noNewPrivileges oomScoreAdj rlimits terminal user"
    );
    assert_eq!(keys(&config["process"]["capabilities"]), "bounding");
    let linux = &config["linux"];
    assert_eq!(
        keys(linux),
        "cgroupsPath devices maskedPaths namespaces readonlyPaths resources sysctl"
    );
    assert_eq!(linux["resources"], json!({ "devices": [{ "allow": false, "access": "rwm" }] }));
    assert_eq!(linux["namespaces"][3], json!({ "type": "uts", "path": "/proc/9/ns/uts" }));
    assert_eq!(config["root"], json!({ "path": "/nowhere", "readonly": false }));
}

#[test]
fn an_exec_works_with_the_bundle_and_the_helper_of_an_older_release() {
    let unlimited = json!([{ "type": "RLIMIT_MEMLOCK", "soft": u64::MAX, "hard": u64::MAX }]);
    let older = json!({
        "ociVersion": "1.2.0", "hostname": null, "root": { "path": "/nowhere", "readonly": false },
        "process": {
            "user": { "uid": 0, "gid": 0, "additionalGids": [0] }, "args": ["/program"], "cwd": "/",
            "env": ["A=1"], "capabilities": { "bounding": ["CAP_CHOWN"] }, "rlimits": unlimited,
        },
    });
    let older = serde_json::from_value(older).unwrap();
    for is_privileged in [false, true] {
        let request = ExecRequest { command: texts(&["id"]), is_privileged, ..Default::default() };
        let exec = json!(write_exec(&older, &request).unwrap());
        assert_eq!((&exec["args"], &exec["env"]), (&json!(["id"]), &json!(["A=1"])));
        assert_eq!(exec[UNCONFINED], is_privileged);
        let read: crate::runtime_spec::ExecSpec = serde_json::from_value(exec).unwrap();
        assert_eq!(json!(read.process.rlimits()), unlimited);
    }
}
