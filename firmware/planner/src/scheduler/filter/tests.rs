use bramble_cluster::{
    Constraint, ConstraintOperator, Node, NodeSpec, NodeStatus, Placement, Platform, Role,
    TaskSpec, Timestamp, Version,
};

use super::{bytes, cores, meets, unmet};
use crate::world::admission;

fn node() -> Node {
    let admission = admission(7);
    let mut node = Node {
        id: admission.id,
        version: Version(1),
        created_at: Timestamp::default(),
        updated_at: Timestamp::default(),
        spec: NodeSpec::default(),
        description: admission.description,
        role: Role::Manager,
        status: NodeStatus::default(),
        key: admission.key,
        number: 1,
        has_left: false,
        configured_name: String::new(),
        spec_changed: Version::default(),
    };
    node.spec.labels.insert("room".to_owned(), "Kitchen".to_owned());
    node.description.engine_labels.insert("disk".to_owned(), "ssd".to_owned());
    node
}

fn constraint(attribute: &str, operator: ConstraintOperator, value: &str) -> Constraint {
    Constraint { attribute: attribute.to_owned(), operator, value: value.to_owned() }
}

fn meets_placement(placement: Placement) -> bool {
    meets(&node(), &TaskSpec { placement, ..TaskSpec::default() })
}

fn satisfies(attribute: &str, operator: ConstraintOperator, value: &str) -> bool {
    let constraints = vec![constraint(attribute, operator, value)];
    meets_placement(Placement { constraints, ..Placement::default() })
}

#[test]
fn every_attribute_can_be_constrained_both_ways() {
    let id = node().id.to_string();
    for (attribute, value) in [
        ("node.id", id.as_str()),
        ("node.hostname", "pi-7"),
        ("node.hostname", "PI-7"),
        ("node.role", "manager"),
        ("node.platform.os", "linux"),
        ("node.platform.arch", "arm64"),
        ("node.platform.arch", "aarch64"),
        ("node.labels.room", "kitchen"),
        ("engine.labels.disk", "ssd"),
    ] {
        assert!(satisfies(attribute, ConstraintOperator::Equal, value), "{attribute}=={value}");
        assert!(!satisfies(attribute, ConstraintOperator::NotEqual, value), "{attribute}!={value}");
        assert!(!satisfies(attribute, ConstraintOperator::Equal, "else"), "{attribute}==else");
        assert!(satisfies(attribute, ConstraintOperator::NotEqual, "else"), "{attribute}!=else");
    }
}

#[test]
fn a_missing_label_is_unequal_to_every_value() {
    assert!(!satisfies("node.labels.none", ConstraintOperator::Equal, ""));
    assert!(satisfies("node.labels.none", ConstraintOperator::NotEqual, "x"));
}

#[test]
fn one_platform_must_match_the_node() {
    let platform =
        |os: &str, name: &str| Platform { os: os.to_owned(), architecture: name.to_owned() };
    let matches_platform =
        |platforms: Vec<Platform>| meets_placement(Placement { platforms, ..Placement::default() });
    assert!(matches_platform(vec![]));
    assert!(matches_platform(vec![platform("linux", "amd64"), platform("linux", "arm64")]));
    assert!(matches_platform(vec![platform("", "aarch64")]));
    assert!(!matches_platform(vec![platform("linux", "amd64")]));
    assert!(!matches_platform(vec![platform("windows", "")]));
}

#[test]
fn unmet_constraints_read_as_sentences() {
    use ConstraintOperator::{Equal, NotEqual};
    for (attribute, operator, is_singular, expected) in [
        ("node.labels.room", Equal, true, "does not have label room=x"),
        ("node.labels.room", Equal, false, "do not have label room=x"),
        ("node.labels.room", NotEqual, true, "has label room=x"),
        ("engine.labels.disk", NotEqual, false, "have label disk=x"),
        ("node.hostname", Equal, true, "is not named x"),
        ("node.hostname", NotEqual, false, "are named x"),
        ("node.role", Equal, false, "are not of role x"),
        ("node.id", NotEqual, true, "is node x"),
        ("node.platform.arch", Equal, true, "is not x"),
    ] {
        assert_eq!(unmet(&constraint(attribute, operator, "x"), is_singular), expected);
    }
}

#[test]
fn amounts_are_human_readable() {
    for (count, text) in [
        (0, "0 B"),
        (512, "512 B"),
        (1_024, "1 KiB"),
        (100 << 20, "100 MiB"),
        (1_536 << 20, "1.5 GiB"),
        (u64::MAX, "16777215.9 TiB"),
    ] {
        assert_eq!(bytes(count), text);
    }
    for (count, text) in [
        (0, "0 cores"),
        (250_000_000, "0.25 cores"),
        (1_000_000_000, "1 core"),
        (1_500_000_000, "1.5 cores"),
        (50_000_000, "0.05 cores"),
    ] {
        assert_eq!(cores(count), text);
    }
}
