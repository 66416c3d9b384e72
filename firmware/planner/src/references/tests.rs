use bramble_cluster::{
    CONTENT_LABEL, Command, Digest, NetworkMap, OffsiteCommand, OffsiteSettings, STACK_LABEL,
    ServiceId, StackDeployment,
};
use serde_json::json;

use super::{RetainedImages, references};
use crate::world::{World, spec};

#[test]
fn stored_revisions_and_the_restic_image_are_referenced() {
    let [program, files, restic] = [1, 2, 3].map(|byte| Digest::from_bytes([byte; 32]));
    let mounts = json!([
        {"Type": "volume", "Source": "shop_db"},
        {"Type": "bind", "Source": "/srv"},
        {"Source": "shop_conf", "VolumeOptions": {"Labels": {CONTENT_LABEL: files.to_string()}}},
    ]);
    let first = json!({"Services": [{
        "Labels": {"bramble.backup.to": "pi-2/safe:"},
        "TaskTemplate": {"ContainerSpec": {"Image": format!("db:1@{program}"), "Mounts": mounts}},
    }]});
    let (mut world, mut web) = (World::new(1), spec("shop_web", 0));
    web.labels.insert(STACK_LABEL.into(), "shop".into());
    for content in [first.to_string(), String::new()] {
        world.apply(vec![Command::DeployStack(Box::new(StackDeployment {
            name: "shop".into(),
            planned_at: world.state.version(),
            services: vec![(ServiceId::from_random(7), web.clone())],
            content: content.into_bytes().into(),
            ..StackDeployment::default()
        }))]);
    }
    let (mut retained, mut map) = (RetainedImages::default(), NetworkMap::default());
    assert!(retained.update(&world.state) && !retained.update(&world.state));
    let mut settings = OffsiteSettings::default();
    settings.repository.image = format!("restic@{restic}");
    world.apply(vec![Command::Offsite(OffsiteCommand::Enable(Box::new(settings)))]);

    let found = references(&world.state);
    assert_eq!(Vec::from_iter(&found.volumes), ["safe", "shop_conf", "shop_db"]);
    assert!(found.images(&world.state).is_superset(&[program, files, restic].into()));
    assert!(retained.update(&world.state));
    retained.add_to(&mut map);
    assert_eq!(map.images[&NetworkMap::REQUIRED_IMAGES], [files, restic].into());
    assert!(map.images[&NetworkMap::REVISION_IMAGES].contains(&program));
}
