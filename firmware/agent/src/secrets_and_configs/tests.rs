use std::sync::Arc;

use bramble_cluster::{
    DesiredState, SecretOrConfigId, ServiceId, Slot, TaskId, TaskSpec, TaskStatus, Version,
};

use super::*;

fn file(kind: SecretOrConfigKind, number: u128, target: &str) -> SecretOrConfigFile {
    SecretOrConfigFile {
        kind,
        id: SecretOrConfigId::from_random(number),
        name: format!("document-{number}"),
        revision: Version(3),
        target: target.to_owned(),
        user: 1_000,
        group: 100,
        mode: 0o440,
    }
}

fn task(secrets_and_configs: Vec<SecretOrConfigFile>) -> AssignedTask {
    let environment = vec!["COLOUR=green".to_owned()];
    let container = ContainerSpec { secrets_and_configs, environment, ..ContainerSpec::default() };
    AssignedTask {
        id: TaskId::from_random(7),
        service: ServiceId::from_random(8),
        service_name: "web".to_owned(),
        slot: Slot::Replica(2),
        spec: Arc::new(TaskSpec { container, ..TaskSpec::default() }),
        desired: DesiredState::Running,
        status: TaskStatus::default(),
        image_holders: Vec::new(),
        image: None,
        is_withheld: false,
        volumes: Vec::new(),
        attachments: Vec::new(),
        lan_interfaces: Vec::new(),
        registry_login: Default::default(),
        network_of: None,
        allows_slow_start: false,
        container_name: String::new(),
        gate: None,
        compose_name: String::new(),
        has_container_actions: false,
        awaits_start: false,
        service_labels: Default::default(),
    }
}

fn known(objects: &[(&SecretOrConfigFile, &str, bool)]) -> SecretsAndConfigs {
    let entry = |(file, text, has_templates): &(&SecretOrConfigFile, &str, bool)| {
        let content = text.as_bytes().to_vec().into();
        (file.source(), AssignedSecretOrConfig { content, has_templates: *has_templates })
    };
    objects.iter().map(entry).collect()
}

fn render_files(
    task: &AssignedTask,
    known: &SecretsAndConfigs,
) -> Result<Vec<ContainerFile>, SpecError> {
    let node = TemplateNode { hostname: "shed".to_owned(), ..TemplateNode::default() };
    files(task, &node, &task.spec.container, known)
}

#[test]
fn a_task_waits_for_all_its_secrets_and_configs() {
    let secret = file(SecretOrConfigKind::Secret, 1, "key");
    let newer = SecretOrConfigFile { revision: Version(4), ..secret.clone() };
    let task = task(vec![secret.clone()]);
    assert_eq!(needed(&task, &known(&[(&newer, "b", false)])), None, "a different revision");
    let both = known(&[(&newer, "b", false), (&secret, "a", false)]);
    assert_eq!(needed(&task, &both), Some(known(&[(&secret, "a", false)])));
}

#[test]
fn secrets_and_configs_are_where_docker_puts_them() {
    let names = [("key", "/run/secrets/key"), ("/etc/ssl/key", "/etc/ssl/key")];
    for (target, path) in names {
        let secret = file(SecretOrConfigKind::Secret, 1, target);
        let files = render_files(&task(vec![secret.clone()]), &known(&[(&secret, "{{raw", false)]));
        let file = files.unwrap().remove(0);
        assert_eq!((file.target.as_str(), &*file.content), (path, &b"{{raw"[..]));
        assert_eq!((file.user, file.group, file.mode), (1_000, 100, 0o440));
    }
    assert_eq!(file(SecretOrConfigKind::Config, 1, "site.conf").path(), "/site.conf");
}

#[test]
fn templates_can_use_the_task_environment_and_secrets() {
    let secret = file(SecretOrConfigKind::Secret, 1, "key");
    let config = file(SecretOrConfigKind::Config, 2, "/etc/site.conf");
    let task = task(vec![secret.clone(), config.clone()]);
    let text = r#"{{.Node.Hostname}} {{ env "COLOUR" }} {{secret "key"}} {{env "NONE"}}."#;
    let files =
        render_files(&task, &known(&[(&secret, "s3", false), (&config, text, true)])).unwrap();
    assert_eq!(&*files[1].content, b"shed green s3 .");
}

#[test]
fn errors_do_not_leak_secret_content() {
    let (secret, config) =
        (file(SecretOrConfigKind::Secret, 1, "a"), file(SecretOrConfigKind::Config, 1, "a"));
    let error_for = |file: &SecretOrConfigFile| {
        render_files(&task(vec![file.clone()]), &known(&[(file, "{{hunter2}}", true)])).unwrap_err()
    };
    assert!(error_for(&config).to_string().contains("unknown placeholder"));
    assert!(!error_for(&secret).to_string().contains("hunter2"));
}
