use std::sync::Arc;

use crate::{
    Applied, ClusterState, Command, Kind, Labels, Outcome, Rejection, SecretOrConfigFile,
    SecretOrConfigKind, SecretOrConfigSpec, ServiceSpec, UpdateState, Version, limits,
    sample::{apply_one, bootstrapped, secret_or_config_id, service_id, spec},
    snapshot,
};

fn secret_or_config(kind: SecretOrConfigKind, name: &str, content: &[u8]) -> SecretOrConfigSpec {
    let (name, content) = (name.to_owned(), content.to_vec().into());
    SecretOrConfigSpec { kind, name, labels: Labels::new(), content, has_templates: false }
}

fn create(state: &mut ClusterState, id: u128, spec: SecretOrConfigSpec) -> Outcome {
    apply_one(
        state,
        2_000,
        Command::CreateSecretOrConfig { id: secret_or_config_id(id), spec: Box::new(spec) },
    )
}

fn update(state: &mut ClusterState, id: u128, spec: SecretOrConfigSpec) -> Outcome {
    let (id, version) = (secret_or_config_id(id), Version(0));
    apply_one(state, 3_000, Command::UpdateSecretOrConfig { id, version, spec: Box::new(spec) })
}

/// Service 8, `db`, which uses secret 1.
fn user(state: &ClusterState) -> ServiceSpec {
    let object = &state.secrets_and_configs()[&secret_or_config_id(1)];
    let mut spec = spec("db");
    Arc::make_mut(&mut spec.task).container.secrets_and_configs = vec![SecretOrConfigFile {
        kind: SecretOrConfigKind::Secret,
        id: object.id,
        name: object.spec.name.clone(),
        revision: object.revision,
        target: "password".to_owned(),
        user: 0,
        group: 0,
        mode: 0o400,
    }];
    spec
}

fn with_user() -> ClusterState {
    let mut state = bootstrapped();
    create(&mut state, 1, secret_or_config(SecretOrConfigKind::Secret, "password", b"old"))
        .unwrap();
    let spec = Box::new(user(&state));
    apply_one(&mut state, 2_500, Command::CreateService { id: service_id(8), spec }).unwrap();
    state
}

#[test]
fn secrets_and_configs_have_separate_namespaces() {
    let mut state = bootstrapped();
    assert!(
        create(&mut state, 1, secret_or_config(SecretOrConfigKind::Secret, "site.conf", b"a"))
            .is_ok()
    );
    assert!(
        create(&mut state, 2, secret_or_config(SecretOrConfigKind::Config, "site.conf", b"b"))
            .is_ok()
    );
    let taken =
        create(&mut state, 3, secret_or_config(SecretOrConfigKind::Config, "site.conf", b"c"));
    assert!(matches!(taken, Err(Rejection::NameTaken { kind: Kind::Config, .. })), "{taken:?}");
    let found = state.secret_or_config_by_name(SecretOrConfigKind::Config, "site.conf").unwrap();
    assert_eq!((found.id, &*found.spec.content), (secret_or_config_id(2), &b"b"[..]));
}

#[test]
fn secret_and_config_sizes_are_limited() {
    let mut state = bootstrapped();
    let mut sized = |id, kind, size| {
        create(&mut state, id, secret_or_config(kind, &format!("d{id}"), &vec![1; size])).is_ok()
    };
    assert!(!sized(1, SecretOrConfigKind::Config, 0));
    assert!(!sized(1, SecretOrConfigKind::Secret, limits::SECRET_BYTES + 1));
    assert!(sized(1, SecretOrConfigKind::Secret, limits::SECRET_BYTES));
    assert!(!sized(2, SecretOrConfigKind::Config, limits::CONFIG_BYTES + 1));
    let fitting = (limits::SECRETS_AND_CONFIGS_BYTES - limits::SECRET_BYTES) / limits::CONFIG_BYTES;
    for id in 0..fitting as u128 {
        assert!(sized(10 + id, SecretOrConfigKind::Config, limits::CONFIG_BYTES));
    }
    assert!(!sized(100, SecretOrConfigKind::Config, limits::CONFIG_BYTES));
}

#[test]
fn a_secret_in_use_cannot_be_removed() {
    let mut state = with_user();
    let remove = Command::RemoveSecretOrConfig { id: secret_or_config_id(1) };
    let rejection = apply_one(&mut state, 3_000, remove.clone()).unwrap_err().to_string();
    assert_eq!(rejection, "secret password is in use by the following service: db");
    apply_one(&mut state, 3_000, Command::RemoveService { id: service_id(8) }).unwrap();
    assert_eq!(apply_one(&mut state, 3_000, remove), Ok(Applied::Done));
    let spec = Box::new(user(&with_user()));
    let missing = apply_one(&mut state, 3_000, Command::CreateService { id: service_id(9), spec });
    assert_eq!(missing.unwrap_err().to_string(), "secret password not found");
}

#[test]
fn new_content_is_rolled_out_and_can_be_rolled_back() {
    let mut state = with_user();
    let content = |state: &ClusterState| {
        let service = state.service(service_id(8)).unwrap();
        let revision = service.spec.task.container.secrets_and_configs[0].revision;
        state.secrets_and_configs()[&secret_or_config_id(1)].content(revision).to_vec()
    };
    let before = state.service(service_id(8)).unwrap().spec_version;
    update(&mut state, 1, secret_or_config(SecretOrConfigKind::Secret, "password", b"new"))
        .unwrap();
    let service = state.service(service_id(8)).unwrap();
    assert!(service.spec_version > before);
    assert_eq!(service.update_status.as_ref().unwrap().state, UpdateState::Updating);
    assert_eq!(content(&state), b"new");
    assert_eq!(state.service(service_id(7)).unwrap().update_status, None, "it has no secret");

    let (id, version, message) = (service_id(8), Version(0), String::new());
    let back = Command::RollbackService { id, version, message, reason: None };
    apply_one(&mut state, 4_000, back).unwrap();
    assert_eq!(content(&state), b"old");
}

#[test]
fn secrets_and_their_references_survive_a_snapshot() {
    let mut state = with_user();
    update(&mut state, 1, secret_or_config(SecretOrConfigKind::Secret, "password", b"new"))
        .unwrap();
    assert_eq!(snapshot::decode(&snapshot::encode(&state)).unwrap(), state);
}

#[test]
fn label_changes_start_no_rollout_and_names_are_immutable() {
    let mut state = with_user();
    let before = state.service(service_id(8)).cloned();
    let mut labelled = secret_or_config(SecretOrConfigKind::Secret, "password", b"old");
    labelled.labels.insert("a".to_owned(), "b".to_owned());
    assert_eq!(update(&mut state, 1, labelled.clone()), Ok(Applied::Done));
    assert_eq!(update(&mut state, 1, labelled), Ok(Applied::Unchanged));
    assert_eq!(state.service(service_id(8)).cloned(), before);
    let renamed =
        update(&mut state, 1, secret_or_config(SecretOrConfigKind::Secret, "pass", b"old"));
    assert!(matches!(renamed, Err(Rejection::Invalid { .. })));
}

#[test]
fn debug_output_redacts_secret_content() {
    let command = Command::CreateSecretOrConfig {
        id: secret_or_config_id(1),
        spec: Box::new(secret_or_config(SecretOrConfigKind::Secret, "password", b"hunter2")),
    };
    let text = format!("{command:?}");
    assert!(text.contains("Content(7 bytes)") && !text.contains("hunter2"), "{text}");
}

#[test]
fn a_service_with_a_reload_signal_is_not_updated() {
    let mut state = bootstrapped();
    create(&mut state, 1, secret_or_config(SecretOrConfigKind::Secret, "password", b"old"))
        .unwrap();
    let mut spec = Box::new(user(&state));
    Arc::make_mut(&mut spec.task).reload_signal = Some(1);
    apply_one(&mut state, 2_500, Command::CreateService { id: service_id(8), spec }).unwrap();
    let before = state.service(service_id(8)).cloned();
    update(&mut state, 1, secret_or_config(SecretOrConfigKind::Secret, "password", b"new"))
        .unwrap();
    assert_eq!(state.service(service_id(8)).cloned(), before);
}
