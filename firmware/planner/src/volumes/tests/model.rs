//! The model of an application's data, and the decisions that read it.

use std::{collections::BTreeSet, sync::Arc};

use bramble_cluster::{
    Command, Entry, MountClass, NetworkAttachment, NetworkId, NetworkSpec, STACK_LABEL,
    VolumeCommand,
};

use super::{Site, on, with};
use crate::{
    backup::stack_group,
    data::{
        self,
        loss::{Cause, Files, Unmounted},
    },
    layer::{DISPOSABLE_LABEL, Layer},
    operation::update::Coverage,
    rehearsal::Rehearsal,
    updates::databases::external_warnings,
    world::{self, World, id},
};

const INSTALLED: &str = "/usr/lib/unifi/data";

#[test]
fn backups_and_checkpoints_cover_the_mounts_of_the_data_class() {
    let classes = [
        (INSTALLED, MountClass::Data),
        ("rows", MountClass::Data),
        ("/srv/pics:ro", MountClass::View),
        ("/srv/films:ro", MountClass::Input),
        ("/usr/lib/modules/7.3", MountClass::System),
        ("/usr/lib/aarch64-linux-gnu/dri", MountClass::System),
        ("/usr/src/app/code:ro", MountClass::System),
    ];
    let mut site = Site::new();
    site.deploy(on(2, with("upload", 1, &["/srv/pics"])));
    let mut spec = on(2, with("shop_app", 1, &classes.map(|(source, _)| source)));
    spec.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
    site.deploy(spec);

    let state = &site.world.state;
    let mounts = data::of(state, "shop");
    assert_eq!(
        Vec::from_iter(mounts.iter().map(|data| data.class)),
        classes.map(|(_, class)| class)
    );
    assert_eq!(mounts[0].copies(), [site.volume(INSTALLED, 2).node]);
    assert!(mounts[0].other_users().is_empty());
    assert_eq!(mounts[2].other_users()[0].application(), "upload");
    let saved = stack_group(state, "shop").volumes;
    assert_eq!(
        Vec::from_iter(saved.iter().map(|volume| volume.copy.name.as_str())),
        [INSTALLED, "rows"]
    );
    let parts = Coverage::of(state, state, "shop", &BTreeSet::new()).unwrap().parts;
    assert_eq!(Vec::from_iter(parts.iter().map(|part| part.name.as_str())), [INSTALLED, "rows"]);
}

#[test]
fn installed_data_is_adopted_only_when_the_last_node_is_upgraded() {
    let mut site = Site::untracked();
    let service = site.deploy(with("unifi", 1, &[INSTALLED]));
    let task = site.world.claims(service)[0].id;
    let home = site.nodes(service)[0];

    // The command of an earlier release must keep its effect.
    let mut replayed = site.world.state.clone();
    let commands = vec![Command::Volume(VolumeCommand::Track)];
    replayed.apply(&Entry { at: site.world.now, commands });
    assert!(replayed.volumes().is_tracked() && replayed.volumes().survey().names.is_empty());
    assert_eq!(replayed.volumes().named(INSTALLED).count(), 0);

    for node in 1..=3 {
        assert!(!site.world.state.volumes().survey().has_installed_data);
        site.put(node, INSTALLED);
        site.boot(node, node);
        site.run();
    }
    assert_eq!(site.world.claims(service)[0].id, task);
    assert_eq!(site.volume(INSTALLED, home).users.len(), 1);
    site.world.drain(home);
    site.run();
    assert_eq!(site.nodes(service), [0]);
}

#[test]
fn the_status_and_a_rehearsal_agree_on_the_loss_of_an_input() {
    let mut site = Site::new();
    let player = site.deploy(with("player", 1, &["/srv/films:ro"]));
    let state = &site.world.state;
    let cause =
        |files: &Files| files.risk(state, state.service(player).unwrap()).map(|risk| risk.cause);
    let mut files = Files::default();
    assert_eq!(cause(&files), Some(Cause::Unknown));
    files.responders = BTreeSet::from([id(1), id(2), id(3)]);
    for holder in [3, 2] {
        files.paths.entry("/srv/films".to_owned()).or_default().insert(id(holder));
        let is_only_copy = holder == 3;
        let mut rehearsal = Rehearsal::default();
        rehearsal.add_lost_paths(state, &files, &BTreeSet::from([id(3)]));
        assert_eq!(rehearsal.volumes.len(), usize::from(is_only_copy));
        assert_eq!(cause(&files), is_only_copy.then_some(Cause::Input));
    }
}

#[test]
fn data_outside_mounts_is_unknown_until_the_node_of_the_task_reports_it() {
    let mut site = Site::new();
    let mut spec = on(2, with("app", 1, &["rows"]));
    let service = site.deploy(spec.clone());
    let state = &site.world.state;
    let check = |files: &Files| files.unmounted(state, &[(service, &spec)].into());
    let mut files = Files::default();
    files.add_layers(id(1), Vec::new());
    let silence = format!("{} did not respond", state.hostname(id(2)));
    assert!(check(&files).pending.first().unwrap().contains(&silence));

    files.responders.insert(id(2));
    files.outdated.insert(id(2));
    let outdated = check(&files);
    assert!(outdated.found.is_empty() && outdated.pending.is_empty());
    assert!(outdated.unchecked.first().unwrap().contains("earlier release"));

    files.outdated.clear();
    files.add_layers(id(2), vec![Layer::default()]);
    assert!(check(&files).found.first().unwrap().contains("cannot report it"));
    files.add_layers(id(2), Vec::new());
    assert_eq!(check(&files), Unmounted::default());

    let task = Arc::make_mut(&mut spec.task);
    task.container.labels.insert(DISPOSABLE_LABEL.to_owned(), "/".to_owned());
    assert_eq!(Files::default().unmounted(state, &[(service, &spec)].into()), Unmounted::default());
}

#[test]
fn an_update_warns_of_the_layer_on_a_node_that_is_down() {
    let mut world = World::new(2);
    let spec = world::spec("web", 2);
    let service = world.create(spec.clone());
    world.converge();
    world.fail_node(2);
    world.converge();
    let mut files = Files::default();
    files.add_layers(id(1), Vec::new());
    let unmounted = files.unmounted(&world.state, &[(service, &spec)].into());
    assert!(unmounted.found.is_empty() && unmounted.pending.is_empty(), "{unmounted:?}");
    let warning = "unknown, because pi-2 is down: any such files go to the trash when it returns";
    assert!(unmounted.unchecked.first().unwrap().contains(warning), "{unmounted:?}");

    let spec = world::spec("later", 1);
    let service = world.create(spec.clone());
    world.converge();
    assert_eq!(files.unmounted(&world.state, &[(service, &spec)].into()), Unmounted::default());
}

#[test]
fn an_update_warns_of_another_stacks_database_on_a_shared_network() {
    let mut world = World::new(1);
    for (number, name) in [(101, "shared"), (102, "private")] {
        let spec = Box::new(NetworkSpec { name: name.to_owned(), ..NetworkSpec::default() });
        world.apply(vec![Command::CreateNetwork { id: NetworkId::from_random(number), spec }]);
    }
    for [stack, image, network] in [
        ["shop", "app", "shared"],
        ["shop", "mariadb", "shared"],
        ["common", "postgres", "shared"],
        ["proxy", "caddy", "shared"],
        ["wiki", "postgres", "private"],
    ] {
        let mut spec = world::spec(&format!("{stack}_{image}"), 1);
        spec.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
        let task = Arc::make_mut(&mut spec.task);
        task.container.image.name = format!("{image}:15");
        task.networks = vec![NetworkAttachment { target: network.to_owned(), aliases: Vec::new() }];
        world.create(spec);
    }
    let warnings = external_warnings(&world.state, "shop", false);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("common_postgres") && warnings[0].contains("--manual-rollback"));
    assert!(external_warnings(&world.state, "shop", true)[0].contains("stack deploy"));
    assert!(external_warnings(&world.state, "common", false).is_empty());
}
