use crate::{
    BackupKey, BackupKeys, ClusterBackup, ClusterId, ClusterState, Command, Labels, NetworkSpec,
    Outcome, ProtectionCommand, RestoreStep, SecretOrConfigKind, SecretOrConfigSpec, Stack,
    StackRevision, Version, format, limits,
    sample::{
        admission, apply_one, at, cluster, full_state, network_id, node_id, secret_or_config_id,
        service_id, spec, subnet,
    },
    snapshot,
};

fn blank() -> ClusterState {
    let (mut state, mut cluster, mut node) = (ClusterState::default(), cluster(), admission(11));
    cluster.id = ClusterId::from_random(43);
    node.description.networks = vec![subnet("10.0.1.0/24")];
    apply_one(
        &mut state,
        4_000,
        Command::Bootstrap { cluster: Box::new(cluster), node: Box::new(node) },
    )
    .unwrap();
    state
}

fn step(state: &mut ClusterState, id: u64, step: RestoreStep) -> Outcome {
    apply_one(state, 5_000, Command::Restore { id, step })
}

/// Stages a backup, and returns the step that commits it.
fn stage(state: &mut ClusterState, id: u64, backup: &ClusterBackup) -> RestoreStep {
    let mut steps = backup.steps();
    let commit = steps.pop().unwrap();
    for next in steps {
        step(state, id, next).unwrap();
    }
    commit
}

fn restored(backup: &ClusterBackup) -> ClusterState {
    let mut state = blank();
    let commit = stage(&mut state, 1, backup);
    assert!(state.services().is_empty() && state.credentials().is_empty());
    // A manager may restart from a snapshot at any point.
    let mut state = snapshot::decode(&snapshot::encode(&state)).unwrap();
    step(&mut state, 1, commit).unwrap();
    state
}

#[test]
fn a_restore_keeps_the_objects_and_takes_neither_identity_nor_members() {
    let mut old = full_state();
    old.version = Version(9_000);
    let secret = SecretOrConfigSpec {
        kind: SecretOrConfigKind::Secret,
        name: "key".to_owned(),
        labels: Labels::new(),
        content: b"hunter2".to_vec().into(),
        has_templates: false,
    };
    apply_one(
        &mut old,
        3_500,
        Command::CreateSecretOrConfig { id: secret_or_config_id(1), spec: Box::new(secret) },
    )
    .unwrap();
    let bytes = format::encode(&old.backup(at(3_600)).unwrap());
    let mut new = restored(&format::decode_strict(&bytes).unwrap());

    assert_eq!(
        (new.services(), new.secrets_and_configs()),
        (old.services(), old.secrets_and_configs())
    );
    assert_eq!((new.credentials(), &new.admin_password), (old.credentials(), &old.admin_password));
    assert_eq!(new.cluster().unwrap().id, ClusterId::from_random(43));
    assert_eq!(Vec::from_iter(new.nodes().keys()), [&node_id(11)]);
    assert!(new.tasks().is_empty() && new.version() > old.version());

    let mut late = admission(13);
    late.description.hostname = "pi-3".to_owned();
    apply_one(&mut new, 6_000, Command::AdmitNode(Box::new(late))).unwrap();
    assert_eq!(new.node(node_id(13)).unwrap().spec.labels["room"], "kitchen");
}

#[test]
fn a_restore_is_refused_if_it_is_incomplete_replaced_or_the_cluster_has_content() {
    let (backup, mut state) = (full_state().backup(at(0)).unwrap(), blank());
    let commit = stage(&mut state, 1, &backup);
    step(&mut state, 2, RestoreStep::Begin(backup.version)).unwrap();
    for id in [1, 2] {
        assert!(step(&mut state, id, commit.clone()).is_err());
    }
    stage(&mut state, 3, &backup);
    apply_one(
        &mut state,
        5_000,
        Command::CreateService { id: service_id(1), spec: Box::new(spec("mine")) },
    )
    .unwrap();
    for rejection in [commit, RestoreStep::Begin(backup.version)] {
        let error = step(&mut state, 3, rejection).unwrap_err().to_string();
        assert!(error.contains("not empty (service mine)"), "{error}");
    }
    assert_eq!((state.services().len(), state.credentials().len()), (1, 0));
    step(&mut state, 3, RestoreStep::Cancel).unwrap();
    assert!(state.restore.unwrap().parts.is_empty());
}

#[test]
fn a_history_larger_than_a_log_entry_is_restored_in_parts() {
    let mut backup = full_state().backup(at(0)).unwrap();
    let revision = |number| StackRevision {
        number,
        content: vec![7; limits::STACK_REVISION_BYTES].into(),
        ..StackRevision::default()
    };
    let stack = Stack {
        name: "big".to_owned(),
        revisions: (1..=3).map(revision).collect(),
        ..Stack::default()
    };
    backup.content.stacks.push(stack.clone());
    assert!(
        backup
            .steps()
            .iter()
            .all(|it| format::encode(it).len() < limits::STACK_REVISION_BYTES + 1_024)
    );
    assert_eq!(*restored(&backup).stacks()["big"], stack);
}

#[test]
fn a_subnet_that_overlaps_the_new_lan_is_allocated_again() {
    let mut old = full_state();
    for number in [1, 2] {
        let id = network_id(number);
        let spec = Box::new(NetworkSpec { name: format!("n{number}"), ..NetworkSpec::default() });
        apply_one(&mut old, 3_500, Command::CreateNetwork { id, spec }).unwrap();
        let subnets = vec![subnet(&format!("10.0.{number}.0/24"))];
        apply_one(&mut old, 3_500, Command::SetSubnets { id, version: Version(0), subnets })
            .unwrap();
    }
    let new = restored(&old.backup(at(0)).unwrap());
    assert!(new.network("n1").unwrap().subnets.is_empty());
    assert_eq!(new.network("n2"), old.network("n2"));
}

#[test]
fn a_restored_cluster_continues_to_encrypt_and_keeps_the_keys_that_it_had() {
    let key = |text: &str| BackupKey(text.to_owned());
    let mut old = full_state();
    let encrypt = ProtectionCommand::Encrypt(Some(key("sesame")));
    apply_one(&mut old, 3_500, Command::Protection(encrypt)).unwrap();
    let mut backup = old.backup(at(3_600)).unwrap();
    assert!(!String::from_utf8_lossy(&format::encode(&backup)).contains("sesame"));
    backup.set_backup_keys(old.backup_keys().clone());

    let mut new = blank();
    for text in ["sesame", "other"] {
        let unlock = ProtectionCommand::Unlock(key(text));
        apply_one(&mut new, 4_500, Command::Protection(unlock)).unwrap();
    }
    let commit = stage(&mut new, 1, &backup);
    step(&mut new, 1, commit).unwrap();
    let expected = BackupKeys { current: Some(key("sesame")), others: vec![key("other")] };
    assert_eq!(*new.backup_keys(), expected);
}
