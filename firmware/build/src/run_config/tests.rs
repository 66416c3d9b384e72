use serde_json::json;

use super::RunConfig;

#[test]
fn commit_changes_use_dockerfile_semantics() {
    let mut config: RunConfig = serde_json::from_value(json!({
        "Env": ["PATH=/bin", "A=1"], "Cmd": ["old"], "Entrypoint": null, "WorkingDir": "/srv",
        "Labels": null, "Tty": false, "ExposedPorts": {"80/tcp": {}},
    }))
    .unwrap();
    let changes = [
        "ENV A=2 B=$A",
        "ENTRYPOINT [\"/program\"]",
        "EXPOSE 53/udp 8000-8001",
        "WORKDIR sub/../data",
        "LABEL a=\"b c\"",
        "USER web",
        "HEALTHCHECK --interval=5s CMD true",
    ];
    config.change(&changes.map(str::to_owned)).unwrap();
    assert_eq!(
        json!(config),
        json!({
            "Env": ["PATH=/bin", "A=2", "B=1"], "Cmd": [], "Entrypoint": ["/program"],
            "ExposedPorts": {"80/tcp": {}, "53/udp": {}, "8000/tcp": {}, "8001/tcp": {}},
            "WorkingDir": "/srv/data", "Labels": {"a": "b c"}, "User": "web", "Tty": false,
            "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 5_000_000_000_u64},
        })
    );
}

#[test]
fn invalid_changes_are_rejected() {
    for change in ["RUN x", "COPY a b", "FROM a", "ARG a", "nonsense", "EXPOSE 0", "EXPOSE 9-8"] {
        let error = RunConfig::default().change(&[change.to_owned()]);
        assert!(error.is_err(), "{change}");
    }
    assert_eq!(RunConfig::default().change(&[String::new()]), Ok(()));
}
