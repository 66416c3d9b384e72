//! Restores and updates of data that several applications mount.

use std::collections::BTreeSet;

use bramble_cluster::{STACK_LABEL, operation::Restore};

use super::{Site, on, with};
use crate::operation::{
    RestorePlanner, VolumeToRestore, keep_shared_data, sharing, update::Coverage,
};

fn deploy(site: &mut Site, node: u128, stack: &str, sources: &[&str]) {
    let mut spec = on(node, with(&format!("{stack}_app"), 1, sources));
    spec.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
    site.deploy(spec);
}

/// The stacks `upload` and `viewer` on node 2.
fn pair(upload: &str, viewer: &[&str]) -> Site {
    let mut site = Site::new();
    deploy(&mut site, 2, "upload", &[upload]);
    deploy(&mut site, 2, "viewer", viewer);
    site
}

fn backup(site: &Site, names: &[&str]) -> Vec<VolumeToRestore> {
    let volumes = names.iter().map(|name| VolumeToRestore {
        name: (*name).to_owned(),
        saved: Some(site.volume(name, 2).copy.id),
        ..VolumeToRestore::default()
    });
    volumes.collect()
}

/// The volumes that a restore of `viewer` writes.
fn restored(site: &Site, saved: &[VolumeToRestore], named: &[String]) -> Vec<String> {
    let mut volumes = saved.to_vec();
    let warnings = keep_shared_data(&site.world.state, "viewer", named, &mut volumes).unwrap();
    assert_eq!(warnings.len() + volumes.len(), saved.len(), "{warnings:?}");
    volumes.into_iter().map(|volume| volume.name).collect()
}

#[test]
fn shared_data_is_restored_only_if_it_is_named_or_lost() {
    for [upload, viewer] in [
        ["family", "family:ro"],
        ["unrelated", "family:ro"],
        ["family", "family"],
        ["/srv/pics", "/srv/pics"],
        ["/srv/apps/db", "/srv/apps"],
        ["/srv/apps", "/srv/apps/db"],
    ] {
        let mut site = pair(upload, &["own", viewer]);
        let name = viewer.trim_end_matches(":ro");
        let saved = backup(&site, &["own", name]);
        assert_eq!(restored(&site, &saved, &[]), ["own"], "{upload} and {viewer}");
        assert_eq!(restored(&site, &saved, &[name.to_owned()]), ["own", name]);
        site.destroy(2);
        assert_eq!(restored(&site, &saved, &[]), ["own", name], "{upload} and {viewer}");
    }
}

#[test]
fn restores_and_updates_agree_on_the_other_writers() {
    for upload in ["/srv/pics/new", "/srv/pics:ro", "/srv/pics-old"] {
        let site = pair(upload, &["/srv/pics"]);
        let is_shared = upload == "/srv/pics/new";
        let saved = backup(&site, &["/srv/pics"]);
        assert_eq!(restored(&site, &saved, &[]).is_empty(), is_shared, "{upload}");
        let state = &site.world.state;
        let risk = Coverage::of(state, state, "viewer", &BTreeSet::new()).unwrap().risk;
        assert_eq!(risk.is_some_and(|risk| risk.contains("upload_app")), is_shared, "{upload}");
    }
}

#[test]
fn a_named_directory_includes_its_children_and_an_unknown_name_is_refused() {
    let names = ["/srv/apps", "/srv/apps/db"];
    let site = pair("/srv/apps/db", &names);
    let mut saved = backup(&site, &names);
    assert!(restored(&site, &saved, &[]).is_empty());
    assert_eq!(restored(&site, &saved, &["/srv/apps".to_owned()]), names);
    let result = keep_shared_data(&site.world.state, "viewer", &["/srv".to_owned()], &mut saved);
    assert!(result.unwrap_err().contains("/srv/apps, /srv/apps/db"));
}

#[test]
fn a_restore_names_the_applications_that_share_its_data() {
    let site = pair("family", &["own", "family:ro"]);
    let work = Restore { may_stop: true, ..Restore::default() };
    let saved = backup(&site, &["own", "family"]);
    let operation = RestorePlanner::new(&site.world.state, None).plan(&saved, work).unwrap();
    assert_eq!(
        operation.progress,
        ["warning: restoring family affects upload (writes), viewer (reads)"]
    );
}

#[test]
fn a_preview_lists_shared_volumes_and_agrees_with_the_restore() {
    for upload in ["family", "family:ro"] {
        let site = pair(upload, &["own", "family"]);
        let saved = backup(&site, &["own", "family"]);
        assert!(sharing(&site.world.state, "viewer", &saved[0]).is_none());
        let family = sharing(&site.world.state, "viewer", &saved[1]).unwrap();
        assert_eq!(family.reason_to_keep.is_some(), restored(&site, &saved, &[]) == ["own"]);
        assert_eq!(Vec::from_iter(family.applications), ["upload"]);
    }
}
