use std::{sync::Arc, time::Duration};

use super::{name, node_description, service_spec};
use crate::{
    Constraint, ConstraintOperator, Mount, MountKind, NodeDescription, PortConfig, PortProtocol,
    Propagation, PublishMode, Rejection, ServiceMode, ServiceSpec, SpreadPreference, TaskSpec,
    Ulimit, VOLUME_LABEL, limits,
    sample::{full_spec, spec},
};

fn error(change: impl FnOnce(&mut ServiceSpec)) -> String {
    let mut spec = full_spec();
    change(&mut spec);
    service_spec(&spec).expect_err("the spec is invalid").to_string()
}

fn task_error(change: impl FnOnce(&mut TaskSpec)) -> String {
    error(|spec| change(Arc::make_mut(&mut spec.task)))
}

fn port(target: u16, published: u16) -> PortConfig {
    let (name, protocol, mode) = (String::new(), PortProtocol::Tcp, PublishMode::Ingress);
    PortConfig { name, protocol, target, published, mode, host_ips: Vec::new() }
}

#[test]
fn valid_specs_are_accepted() {
    assert_eq!(service_spec(&spec("web")), Ok(()));
    assert_eq!(service_spec(&full_spec()), Ok(()));
}

#[test]
fn names_must_be_valid_in_a_host_name() {
    for good in ["a", "web", "Web-1_x", &"a".repeat(limits::NAME_BYTES)] {
        assert_eq!(name("name", good), Ok(()), "{good}");
    }
    for bad in ["", "-web", "web-", "_", "we b", "wéb", "a.b", "a/b", &"a".repeat(64)] {
        assert!(name("name", bad).is_err(), "{bad}");
    }
    assert_eq!(error(|spec| spec.name.clear()), "invalid name: must not be empty");
}

#[test]
fn numbers_out_of_range_are_refused() {
    assert_eq!(
        error(|spec| spec.mode = ServiceMode::Replicated { replicas: limits::REPLICAS + 1 }),
        "limit exceeded for replicas: the limit is 1000"
    );
    assert_eq!(
        error(|spec| spec.update.max_failure_millionths = 1_000_001),
        "invalid update max failure ratio: must be between 0 and 1"
    );
    assert_eq!(
        error(|spec| spec.rollback.delay = Duration::MAX),
        "invalid rollback delay: must not exceed one year"
    );
    assert_eq!(
        task_error(|task| task.restart.window = Some(Duration::MAX)),
        "invalid restart window: must not exceed one year"
    );
    assert_eq!(
        task_error(|task| task.resources.limit_memory_bytes = 1),
        "invalid memory limit: must be at least 4 MiB"
    );
    assert_eq!(
        task_error(|task| task.resources.reserved_nano_cpus = 3_000_000_000),
        "invalid cpu reservation: must not exceed the cpu limit"
    );
    assert_eq!(
        task_error(|task| task.container.oom_score_adjustment = 1_001),
        "invalid OOM score: must be between -1000 and 1000"
    );
}

#[test]
fn ports_have_a_number_and_are_published_once() {
    assert_eq!(
        error(|spec| spec.endpoint.ports = vec![port(0, 80)]),
        "invalid target port: must be between 1 and 65535"
    );
    assert_eq!(
        error(|spec| spec.endpoint.ports = vec![port(80, 80), port(81, 80)]),
        "invalid published port: 80/tcp is published twice"
    );
}

#[test]
fn reserved_ports_cannot_be_published() {
    assert_eq!(
        error(|spec| spec.endpoint.ports = vec![port(443, 7_443)]),
        "invalid published port: port 7443 is reserved for the HTTPS dashboard: choose another \
         port"
    );
    for reserved in [2_376, 7_420, 7_500] {
        let error = error(|spec| spec.endpoint.ports = vec![port(80, reserved)]);
        assert!(error.contains(&format!("port {reserved} is reserved for ")), "{error}");
    }
    assert_eq!(
        error(|spec| spec.endpoint.ports = vec![port(7_443, 443), port(0, 1)]),
        "invalid target port: must be between 1 and 65535",
        "any container port is allowed"
    );
}

#[test]
fn unknown_placement_attributes_are_rejected() {
    let constraint = Constraint {
        attribute: "node.colour".to_owned(),
        operator: ConstraintOperator::Equal,
        value: "red".to_owned(),
    };
    assert_eq!(
        task_error(|task| task.placement.constraints = vec![constraint]),
        "invalid constraint: unknown attribute node.colour"
    );
    let preference = SpreadPreference { attribute: "node.hostname".to_owned() };
    let mut spread = spec("web");
    std::sync::Arc::make_mut(&mut spread.task).placement.preferences = vec![preference];
    assert_eq!(service_spec(&spread), Ok(()));
}

#[test]
fn the_volume_label_is_keep_or_leave() {
    for good in ["keep", "leave"] {
        let mut spec = spec("db");
        spec.labels.insert(VOLUME_LABEL.to_owned(), good.to_owned());
        assert_eq!(service_spec(&spec), Ok(()));
        assert_eq!(spec.may_leave_volumes(), good == "leave");
    }
    assert_eq!(
        error(|spec| drop(spec.labels.insert(VOLUME_LABEL.to_owned(), "Leave".to_owned()))),
        "invalid bramble.volume: must be keep or leave"
    );
}

#[test]
fn images_have_a_name() {
    assert_eq!(
        task_error(|task| task.container.image.name.clear()),
        "invalid image: must not be empty"
    );
    let message = task_error(|task| "Not an image".clone_into(&mut task.container.image.name));
    assert!(
        message.starts_with("invalid image: invalid image reference `Not an image`"),
        "{message}"
    );
}

#[test]
fn relative_escaping_and_overlapping_mounts_are_rejected() {
    let bind = |source: &str, target: &str| Mount {
        kind: MountKind::Bind { source: source.to_owned(), propagation: Propagation::Private },
        target: target.to_owned(),
        is_read_only: false,
    };
    let volume = |name: &str| Mount {
        kind: MountKind::Volume {
            name: name.to_owned(),
            labels: std::collections::BTreeMap::new(),
            no_copy: false,
            options: std::collections::BTreeMap::new(),
        },
        target: "/data".to_owned(),
        is_read_only: false,
    };
    for (mounts, expected) in [
        (vec![bind("/a", "b")], "invalid mount target: `b` is not an absolute path"),
        (vec![bind("a", "/b")], "invalid bind source: `a` is not an absolute path"),
        (vec![bind("/a", "/b/../c")], "invalid mount target: `/b/../c` must not contain `..`"),
        (vec![bind("/a", "/")], "invalid mount target: must not be /"),
        (vec![bind("/a", "/b"), bind("/c", "/b/")], "invalid mount target: /b/ is mounted twice"),
        (
            vec![volume("../../etc")],
            "invalid volume name: must contain only letters, digits, _, . and -, and begin with a \
             letter or digit",
        ),
    ] {
        assert_eq!(task_error(|task| task.container.mounts = mounts), expected);
    }
}

#[test]
fn nul_bytes_are_rejected() {
    for change in [
        (|task| task.container.arguments.push("a\0b".to_owned())) as fn(&mut TaskSpec),
        |task| task.container.environment.push("A=\0".to_owned()),
        |task| "\0".clone_into(&mut task.container.user),
        |task| "a\0".clone_into(&mut task.networks[0].target),
    ] {
        assert!(task_error(change).ends_with("must not contain a NUL byte"));
    }
}

#[test]
fn invalid_container_fields_are_rejected() {
    let invalid_changes: [fn(&mut TaskSpec); 5] = [
        |task| task.container.environment.push("=1".to_owned()),
        |task| task.container.capabilities_added.push("CAP NET".to_owned()),
        |task| "SIG TERM; rm".clone_into(&mut task.container.stop_signal),
        |task| {
            task.container.ulimits = vec![Ulimit { name: "nofile".to_owned(), soft: 10, hard: 5 }];
        },
        |task| {
            task.container.labels.insert(String::new(), "x".to_owned());
        },
    ];
    for change in invalid_changes {
        assert!(task_error(change).starts_with("invalid "));
    }
}

#[test]
fn list_string_and_spec_sizes_are_limited() {
    let invalid_changes: [fn(&mut TaskSpec); 3] = [
        |task| task.container.arguments = vec![String::new(); limits::LIST + 1],
        |task| task.container.directory = "x".repeat(limits::TEXT_BYTES + 1),
        |task| task.container.environment = vec![format!("A={}", "x".repeat(600)); limits::LIST],
    ];
    for change in invalid_changes {
        assert!(task_error(change).starts_with("limit exceeded for "));
    }
}

#[test]
fn node_descriptions_are_bounded() {
    let description = NodeDescription {
        addresses: vec!["10.0.0.1:1".parse().unwrap(); limits::NODE_ADDRESSES + 1],
        ..NodeDescription::default()
    };
    assert!(matches!(node_description(&description), Err(Rejection::OverLimit { .. })));
    let description = NodeDescription { hostname: "x".repeat(300), ..NodeDescription::default() };
    assert!(node_description(&description).is_err());
}
