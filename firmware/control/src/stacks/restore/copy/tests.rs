use bramble_cluster::SUBPATH_LABEL;
use serde_json::{Value, json};

use super::*;
use crate::operations::restore::VolumeToRestore;

fn copy_of(task: &Value, labels: &Value, volumes: &[&str]) -> Result<SavedStack, String> {
    let service = json!({"Name": "shop_db", "Labels": labels, "TaskTemplate": task});
    let spec = serde_json::from_value(json!({"Services": [service]})).unwrap();
    let volumes = volumes
        .iter()
        .map(|name| VolumeToRestore { name: (*name).to_owned(), ..VolumeToRestore::default() });
    let mut saved = SavedStack { spec, volumes: volumes.collect(), ..SavedStack::default() };
    rename(&mut saved, "shop", "trial").map(|()| saved)
}

fn mounting(sources: &[&str]) -> Value {
    let mounts = sources.iter().enumerate().map(|(index, source)| {
        let kind = if source.starts_with('/') { "bind" } else { "volume" };
        let name = source.trim_end_matches(":ro");
        json!({"Type": kind, "Source": name, "Target": format!("/{index}"), "ReadOnly": name != *source})
    });
    json!({"ContainerSpec": {"Image": "db", "Mounts": Vec::from_iter(mounts)}})
}

#[test]
fn a_copy_writes_to_nothing_that_the_original_mounts() {
    let sources = [
        "shop_data",
        "data",
        "{{ .Service.Name }}-{{.Task.Slot}}",
        "/srv/shop/",
        "/srv/shop/a:ro",
        "nas",
        "/media:ro",
        "/",
    ];
    let mut task = mounting(&sources);
    task["ContainerSpec"]["Mounts"][5]["VolumeOptions"] =
        json!({"DriverConfig": {"Options": {"type": "nfs", "device": ":/shop", "o": "addr=nas"}}});
    let saved = ["shop_data", "data", "shop_db-1", "/srv/shop", "/srv/shop/a"];
    let copy = copy_of(&task, &json!({"bramble.backup.dumps": "data"}), &saved).unwrap();
    let service = &copy.spec.services[0];
    let mounts = &service.task_template.container_spec.mounts;
    let names: Vec<_> = mounts.iter().map(|mount| mount.source.as_str()).collect();
    let bind = names[3];
    assert!(bind.starts_with("trial.srv.shop--"));
    assert_eq!(
        names,
        [
            "trial_data",
            "trial-data",
            "trial_db-{{.Task.Slot}}",
            bind,
            bind,
            "trial-nas",
            "/media",
            "/"
        ]
    );
    assert_eq!(mounts[4].clone().into_cluster("").unwrap().label(SUBPATH_LABEL), Some("a"));
    assert!(!json!(mounts[5]).to_string().contains("nfs"));
    assert!(mounts[6].read_only && mounts[7].read_only);
    let volumes: Vec<_> = copy.volumes.iter().map(|volume| volume.name.as_str()).collect();
    assert_eq!(volumes, ["trial_data", "trial-data", "trial_db-1", bind]);
    assert_eq!(service.labels["bramble.backup.dumps"], "/1");
}

#[test]
fn routes_addresses_and_schedules_stay_with_the_original() {
    let keys = EXCLUSIVE_LABELS.iter().map(|(key, _)| *key).chain(["traefik.enable"]);
    let labels: Value = keys.map(|key| (key, "value")).collect();
    let task = json!({"ContainerSpec": {"Labels": {ROUTE_LABEL: "shop.local:80"}}});
    let service = copy_of(&task, &labels, &[]).unwrap().spec.services.remove(0);
    for labels in [service.labels, service.task_template.container_spec.labels] {
        assert_eq!(json!(labels), json!({STACK_LABEL: "trial"}));
    }
}

#[test]
fn a_stack_that_cannot_be_separated_is_refused() {
    let cases = [
        (json!({"Networks": [{"Target": "host"}]}), json!({}), "host network"),
        (json!({}), json!({NETWORK_OF_LABEL: "vpn"}), "outside the stack"),
        (mounting(&["shop_data", "trial_data"]), json!({}), "uses the volume name trial_data"),
        (mounting(&["/srv/{{.Node.ID}}"]), json!({}), "template"),
    ];
    for (task, labels, reason) in cases {
        let error = copy_of(&task, &labels, &[]).err().unwrap();
        assert!(error.contains(reason), "{error}");
    }
}
