//! What a stack backup leaves out.

use bramble_cluster::{BACKUP_EXCLUDE_LABEL, Command, ServiceId, VolumeCommand};

use super::{
    Site,
    disks::disk,
    shared_folders::{MEDIA, deploy, household},
};
use crate::{
    backup::{omissions, stack_group},
    shared_folders::NewSharedFolder,
};

impl Site {
    /// The warnings of a stack's backup, without their common beginning.
    pub(super) fn omitted(&self, stack: &str) -> Vec<String> {
        let state = &self.world.state;
        let warnings = omissions::warnings(state, stack, &stack_group(state, stack));
        warnings.iter().map(|warning| warning.replace("this backup leaves out ", "")).collect()
    }

    fn check_backup(&self, stack: &str) -> Result<(), String> {
        let state = &self.world.state;
        omissions::check_stack(state, stack, &stack_group(state, stack))
    }

    fn exclude_from_backups(&mut self, service: ServiceId, name: &str) {
        self.world.change(service, |spec| {
            spec.labels.insert(BACKUP_EXCLUDE_LABEL.to_owned(), name.to_owned());
        });
    }
}

#[test]
fn a_shared_folder_is_named_once_whether_it_is_written_or_read() {
    for mode in ["", ":ro"] {
        let mut site = household();
        let films = format!("/bramble-shared/Media/Films{mode}");
        let shows = format!("/bramble-shared/Media/Shows{mode}");
        deploy(&mut site, "player", &["config", &films, &shows]);
        assert_eq!(site.omitted("player"), ["the shared folder Media, whose backups are separate"]);
        assert_eq!(site.check_backup("player"), Ok(()));
    }
}

#[test]
fn excluded_mounts_shares_and_the_files_of_others_are_named() {
    let mut site = household();
    site.add_disk(disk(None, "/mnt/nas"));
    site.set_mounted(2, true);
    site.put(2, "/mnt/nas/films").is_shared = true;
    site.put(2, "/opt/scans");
    deploy(&mut site, "scanner", &["/opt/scans"]);
    let sources = ["config", "logs", "/mnt/nas/films", "/opt/scans:ro", "/opt/fonts:ro"];
    let player = deploy(&mut site, "player", &sources);
    site.exclude_from_backups(player, "logs");
    let expected = [
        "/mnt/nas/films, which is on a network share",
        "/opt/fonts, which the stack only reads",
        "/opt/scans, which the stack only reads",
        "logs, which is excluded",
    ];
    assert_eq!(site.omitted("player"), expected);
}

#[test]
fn saved_files_and_system_paths_are_not_named() {
    let mut site = household();
    let sources = ["config", "/opt/site", "/opt/site/pages:ro", "/etc/localtime:ro"];
    deploy(&mut site, "web", &sources);
    assert_eq!(site.omitted("web"), [""; 0]);
    assert_eq!(site.omitted("folder-media"), [""; 0]);
}

#[test]
fn a_backup_of_a_shared_folder_without_its_files_is_refused() {
    let mut site = household();
    assert_eq!(site.check_backup("folder-media"), Ok(()));
    let holder = site.world.state.shared_folder("Media").unwrap().holder.id;
    site.exclude_from_backups(holder, MEDIA);
    let refusal = site.check_backup("folder-media").unwrap_err();
    assert!(refusal.contains("`bramble folder backup Media`"), "{refusal}");

    site.add_disk(disk(None, "/mnt/nas"));
    site.set_mounted(1, true);
    let music = NewSharedFolder::plan(&site.world.state, "Music", "media").unwrap();
    site.world.apply(music.commands(ServiceId::from_random(950)));
    site.run();
    let refusal = site.check_backup("folder-music").unwrap_err();
    assert!(refusal.contains("back it up on its server"), "{refusal}");

    let photos = site.volume("/srv/bramble-shared/Photos", 3).copy.id;
    site.world.fail_node(3);
    site.run();
    site.world.apply(vec![Command::Volume(VolumeCommand::Discard { id: photos })]);
    site.run();
    let refusal = site.check_backup("folder-photos").unwrap_err();
    assert!(refusal.contains("no node has its directory"), "{refusal}");
}
