use bramble_cluster::{STACK_LABEL, StackDeployment};

use super::*;
use crate::volumes::changes::{Origin, mount_changes};

pub(super) fn deployment(world: &World, name: &str, specs: Vec<ServiceSpec>) -> StackDeployment {
    let planned_at = world.state.version();
    let services =
        specs.into_iter().zip(u128::from(planned_at.0) * 10..).map(|(mut spec, number)| {
            spec.labels.insert(STACK_LABEL.into(), name.into());
            let existing = world.state.service_by_name(&spec.name);
            (existing.map_or_else(|| ServiceId::from_random(number), |service| service.id), spec)
        });
    StackDeployment {
        name: name.into(),
        planned_at,
        services: services.collect(),
        ..Default::default()
    }
}

#[test]
fn the_earlier_data_of_a_mount_is_found_after_each_kind_of_rename() {
    for (old, (service, new), is_found) in [
        ("a_data", ("a_db", "a_data"), false),
        ("a_data", ("a_sql", "a_data"), false),
        ("a_data", ("a_db", "a_files"), true),
        ("/srv/db", ("a_db", "a_files"), true),
        ("a_db.data.1", ("a_sql", "a_sql.data.1"), true),
        ("a.files", ("b_db", "b.files"), true),
        ("a_data", ("b_web", "b_data"), false),
    ] {
        let mut site = Site::new();
        let first = deployment(&site.world, "a", vec![with("a_db", 1, &[old])]);
        let removal = Command::RemoveService { id: first.services[0].0 };
        for command in [Command::DeployStack(Box::new(first)), removal] {
            site.world.apply(vec![command]);
            site.run();
            let next = deployment(&site.world, &service[..1], vec![with(service, 1, &[new])]);
            let found =
                mount_changes(&site.world.state, &next).into_iter().map(|change| change.old);
            assert_eq!(Vec::from_iter(found), Vec::from_iter(is_found.then_some(old)), "{new}");
        }
    }
}

#[test]
fn only_a_stack_with_the_same_image_counts_as_renamed() {
    for (image, is_removed, expected) in [
        ("whoami:latest", false, Some(Origin::OtherStack("a"))),
        ("whoami:2", false, Some(Origin::SimilarStack("a"))),
        ("postgres", false, None),
        ("postgres", true, Some(Origin::SimilarStack("a"))),
    ] {
        let mut site = Site::new();
        let first = deployment(&site.world, "a", vec![with("a_db", 1, &["a.files"])]);
        let removal = Command::RemoveService { id: first.services[0].0 };
        site.world.apply(vec![Command::DeployStack(Box::new(first))]);
        site.run();
        if is_removed {
            site.world.apply(vec![removal]);
            site.run();
        }
        let mut service = with("b_db", 1, &["b.files"]);
        image.clone_into(&mut Arc::make_mut(&mut service.task).container.image.name);
        let next = deployment(&site.world, "b", vec![service]);
        let changes = mount_changes(&site.world.state, &next);
        assert_eq!(changes.first().map(|change| change.origin), expected, "{image}");
    }
}
