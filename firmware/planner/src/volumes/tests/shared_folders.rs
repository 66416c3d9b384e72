//! Applications that mount shared folders.

use std::collections::BTreeSet;

use bramble_cluster::{STACK_LABEL, ServiceId};

use super::{Site, with};
use crate::{
    backup::capture::stack_group,
    data::accesses,
    operation::{uninstall, update::Coverage},
    protection::applications,
    shared_folders::{NewSharedFolder, by_node, resolve_aliases},
    world::id,
};

const MEDIA: &str = "/srv/bramble-shared/Media";

/// Media and Downloads are on node 2, and Photos is on node 3.
fn household() -> Site {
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

fn deploy(site: &mut Site, stack: &str, sources: &[&str]) -> ServiceId {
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
            assert!(site.nodes(late).is_empty(), "{source} starts empty on another node");
        }
    }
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
