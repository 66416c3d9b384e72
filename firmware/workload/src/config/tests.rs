use serde_json::{Value, from_value, json};

use super::*;
use crate::HostConfig;

#[test]
fn an_empty_entrypoint_list_keeps_only_the_default_command() {
    let command = |config: Value| {
        let mut config: Config = from_value(config).unwrap();
        config.merge(from_value(json!({ "Entrypoint": "/init", "Cmd": ["serve"] })).unwrap());
        config.command_line().join(" ")
    };
    assert_eq!(command(json!({})), "/init serve");
    assert_eq!(command(json!({ "Cmd": ["sleep", "1"] })), "/init sleep 1");
    assert_eq!(command(json!({ "Entrypoint": ["/bin/sh"] })), "/bin/sh");
    assert_eq!(command(json!({ "Entrypoint": [""], "Cmd": ["sleep"] })), "sleep");
    assert_eq!(command(json!({ "Entrypoint": [] })), "serve");
}

#[test]
fn stored_fields_are_returned_unchanged() {
    let stored = json!({
        "ExposedPorts": { "80/tcp": {} }, "Volumes": { "/data": {} }, "Shell": ["/bin/ash"],
        "ArgsEscaped": true, "Healthcheck": { "Test": ["NONE"], "Retries": 2 },
    });
    let written = json!(from_value::<Config>(stored.clone()).unwrap());
    for (key, value) in stored.as_object().unwrap() {
        assert_eq!(&written[key], value, "{key}");
    }
    let options = json!({
        "NoCopy": false, "Labels": {}, "Subpath": "",
        "DriverConfig": { "Name": "local", "Options": { "type": "nfs" } },
    });
    let host = json!({ "BlkioWeight": 300, "Mounts": [{ "VolumeOptions": options }] });
    let written = json!(from_value::<HostConfig>(host).unwrap());
    assert_eq!(written["Mounts"][0]["VolumeOptions"], options);
    assert_eq!(written["BlkioWeight"], 300);
}

#[test]
fn values_that_older_releases_stored_unchecked_still_open() {
    let config = json!({ "Shell": 7, "OnBuild": "x", "Volumes": { "/data": true } });
    assert!(from_value::<Config>(config).unwrap().volumes.contains("/data"));
    let host = json!({ "Mounts": [{ "VolumeOptions": { "DriverConfig": { "Options": 7 } } }] });
    assert!(from_value::<HostConfig>(host).is_ok());
}
