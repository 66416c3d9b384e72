//! Applications that mount shared folders.

use std::collections::BTreeSet;

use bramble_cluster::{Command, STACK_LABEL, ServiceId, VOLUME_LABEL, VolumeCommand};

use super::{Site, on, with};
use crate::{
    backup::stack_group,
    data::accesses,
    operation::{uninstall, update::Coverage},
    protection::applications,
    shared_folders::{NewSharedFolder, by_node, check_restore, resolve_aliases},
    world::id,
};

pub(super) const MEDIA: &str = "/srv/bramble-shared/Media";

/// Media and Downloads are on node 2, and Photos is on node 3.
pub(super) fn household() -> Site {
    let mut site = Site::new();
    for (number, [name, place]) in
        (900..).zip([["media", "pi-2"], ["Downloads", "pi-2"], ["Photos", "pi-3"]])
    {
        let new = NewSharedFolder::plan(&site.world.state, name, place).unwrap();
        site.world.apply(new.commands(ServiceId::from_random(number)));
    }
    site.run();
    site
}

pub(super) fn deploy(site: &mut Site, stack: &str, sources: &[&str]) -> ServiceId {
    let mut spec = with(&format!("{stack}_app"), 1, sources);
    spec.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
    resolve_aliases(&site.world.state, &mut spec.task).unwrap();
    site.deploy(spec)
}

#[test]
fn any_part_of_a_shared_folder_runs_on_its_node_and_is_not_the_applications_data() {
    for source in ["/bramble-shared", "/bramble-shared/Media", "/bramble-shared/media/TV Shows"] {
        for source in [source.to_owned(), format!("{source}:ro")] {
            let mut site = household();
            let service = deploy(&mut site, "player", &["config", &source]);
            assert_eq!(site.nodes(service), [2], "{source}");
            let state = &site.world.state;
            let own = [site.volume("config", 2)];
            assert_eq!(stack_group(state, "player").volumes, own);
            assert_eq!(applications(state)["player"], own);
            assert_eq!(stack_group(state, "folder-media").volumes, [site.volume(MEDIA, 2)]);
            let coverage = Coverage::of(state, state, "player", &BTreeSet::new()).unwrap();
            assert_eq!((coverage.parts.len(), coverage.risk), (1, None));
            assert!(accesses(state, MEDIA, id(2)).iter().any(|access| access.is_from("player")));
            assert_eq!(uninstall::plan(state, "folder-media"), Ok(None));

            site.world.fail_node(2);
            let late = deploy(&mut site, "late", &[&source]);
            assert_eq!(site.nodes(late), [0], "{source} starts empty on another node");
        }
    }
}

#[test]
fn neither_a_constraint_nor_a_label_gets_a_service_an_empty_stand_in() {
    let mut site = household();
    let pinned = site.deploy(on(3, with("pinned", 1, &[MEDIA])));
    assert_eq!(site.nodes(pinned), [0]);

    let mut leaving = with("leaving", 1, &[MEDIA]);
    leaving.labels.insert(VOLUME_LABEL.to_owned(), "leave".to_owned());
    let leaving = site.deploy(leaving);
    assert_eq!(site.nodes(leaving), [2]);
    site.world.fail_node(2);
    site.run();
    assert_eq!(site.nodes(leaving), [2, 0], "the replacement of the lost task waits");
}

#[test]
fn the_applications_of_a_discarded_shared_folder_wait_for_its_new_location() {
    let mut site = household();
    let player = deploy(&mut site, "player", &["/bramble-shared/Media"]);
    site.world.fail_node(2);
    site.run();
    site.world
        .apply(vec![Command::Volume(VolumeCommand::Discard { id: site.volume(MEDIA, 2).copy.id })]);
    site.run();
    assert!(site.world.state.shared_folder("Media").is_none());
    assert_eq!(site.nodes(player), [0]);

    let new = NewSharedFolder::plan(&site.world.state, "Media", "pi-3").unwrap();
    site.world.apply(new.commands(ServiceId::from_random(950)));
    site.run();
    assert_eq!(site.nodes(player), [3]);
}

#[test]
fn a_restore_gives_no_shared_folder_a_second_location() {
    let mut site = household();
    let before = site.world.state.clone();
    assert_eq!(check_restore(&before, &before), Ok(()));
    let mut earlier = with("folder-media_files", 0, &["/mnt/usb/bramble-shared/Media"]);
    let holder = before.shared_folder("Media").unwrap().holder;
    earlier.labels = holder.spec.labels.clone();
    site.world.apply(vec![Command::RemoveService { id: holder.id }]);
    site.deploy(earlier);
    assert!(check_restore(&before, &site.world.state).is_err());
}

#[test]
fn a_stack_that_mounts_the_whole_disk_has_no_checkpoint_of_the_shared_folders() {
    let mut site = household();
    deploy(&mut site, "browser", &["/srv"]);
    let state = &site.world.state;
    let coverage = Coverage::of(state, state, "browser", &BTreeSet::new()).unwrap();
    assert!(format!("{:?}", coverage.parts[0].source).contains("\"bramble-shared/Media\""));
    assert!(
        state.import_obstacle("/srv", id(2)).is_some_and(|reason| reason.contains("shared folder"))
    );
}

#[test]
fn mounts_that_no_node_could_serve_are_refused() {
    let state = &household().world.state;
    for sources in
        [&["/bramble-shared/Documents"][..], &["/bramble-shared", "/bramble-shared/Photos"]]
    {
        assert!(resolve_aliases(state, &mut with("app", 1, sources).task).is_err(), "{sources:?}");
    }
    let sizes = BTreeSet::from_iter(by_node(state).iter().map(BTreeSet::len));
    assert_eq!(sizes, [1, 2].into());
}

#[test]
fn a_missing_shared_folder_holds_back_only_those_who_would_recreate_it() {
    let mut site = household();
    site.disks.remove(&(id(2), MEDIA.to_owned())).unwrap();
    site.run();
    let whole = deploy(&mut site, "whole", &["/bramble-shared"]);
    assert_eq!(site.nodes(whole), [0]);
    let downloader = deploy(&mut site, "downloader", &["/bramble-shared/Downloads"]);
    assert_eq!(site.nodes(downloader), [2]);
    let served = BTreeSet::from_iter(by_node(&site.world.state).into_iter().flatten());
    assert_eq!(Vec::from_iter(served), ["Downloads", "Photos"]);
}

#[test]
fn uninstalling_to_the_trash_is_refused_if_other_applications_use_all_of_the_data() {
    let mut site = household();
    let mut owner = with("owner_app", 1, &["library"]);
    owner.labels.insert(STACK_LABEL.to_owned(), "owner".to_owned());
    site.put(2, "library").labels = owner.labels.clone();
    site.deploy(owner);
    assert!(uninstall::plan(&site.world.state, "owner").unwrap().is_some());

    deploy(&mut site, "guest", &["library"]);
    let refusal = uninstall::plan(&site.world.state, "owner").unwrap_err();
    assert!(refusal.starts_with("guest uses volume library"), "{refusal}");
}
