//! Shared folders, and the uninstalling of the applications that use them.

mod real_programs;

use crate::{
    app_store::AppStore, ingress::fixture::prepare, project::Project, trash::undo_command,
};

/// Publishes an entry that runs as `user`, and has its own data at `/config`.
fn publish(store: &AppStore, name: &str, user: u32, mounts: &[&str]) {
    let mounts = [&["/DATA/AppData/$AppID/config:/config"], mounts].concat();
    let service = format!(
        "{{image: busybox, user: '{user}', environment: {{ADMIN_PASSWORD: published}}, volumes: {mounts:?}}}"
    );
    store.publish(
        name,
        &format!("name: {name}\nservices:\n  app: {service}\nx-casaos: {{main: app}}\n"),
    );
}

/// A cluster whose store has a downloader, an organizer and a player, as three different users.
fn household(nodes: u8) -> (Project, AppStore) {
    let project = Project::new(nodes);
    prepare(&project.lab);
    let store = AppStore::start(&project.lab);
    publish(&store, "downloader", 0, &["/DATA:/DATA"]);
    publish(&store, "organizer", 1000, &["/DATA/Media/TV Shows:/tv", "/DATA/Downloads:/downloads"]);
    publish(&store, "player", 33, &["/DATA/Media:/media"]);
    (project, store)
}

fn inside(project: &Project, application: &str, script: &str) -> String {
    project.run(&format!("bramble exec {application}_app sh -ec '{script}'"))
}

#[tier::wide]
fn applications_share_files_that_survive_their_restores_rollbacks_and_uninstalling() {
    let (project, _store) = household(2);
    project.refused("bramble app install downloader --shared-on attic", "board1, board2");
    project.run("bramble app install downloader --shared-on board2 --dry-run");
    assert_eq!(project.run("bramble folder ls --format {{.Place}}"), "");
    project.run("bramble app install downloader --shared-on board2 --protect");
    project.run("bramble app install organizer && bramble app install player --protect");
    let listed =
        project.run("bramble folder ls --format '{{.Name}} {{.Backup}} {{.Applications}}'");
    assert!(
        listed.starts_with(
            "Media off downloader, organizer, player\nDownloads off downloader, organizer\n"
        ),
        "{listed}"
    );
    for removal in ["bramble folder rm Media", "bramble stack rm folder-media"] {
        project.refused(removal, "in use by downloader, organizer, player");
    }

    inside(
        &project,
        "downloader",
        "echo 1 >/config/state; mkdir /DATA/Downloads/show; echo pilot >/DATA/Downloads/show/1",
    );
    let output =
        project.run("bramble stack backup downloader 2>&1 && bramble stack backup player 2>&1");
    assert_eq!(output.matches("backed up stack").count(), 2, "{output}");
    for omitted in ["the shared folders,", "the shared folder Media,"] {
        assert!(output.contains(&format!("warning: this backup leaves out {omitted}")), "{output}");
    }
    assert!(!project.run("bramble volume backups").contains("shared"));
    let link =
        "cd /DATA; echo film >Downloads/film; ln Downloads/film Media/film; stat -c %h Media/film";
    assert_eq!(inside(&project, "downloader", link), "2");
    inside(&project, "organizer", "mv /downloads/show/1 /tv/1; rmdir /downloads/show");
    let library = || inside(&project, "player", "cat /media/film /media/TV*/1");
    assert_eq!(library(), "film\npilot");

    inside(&project, "downloader", "echo 2 >/config/state");
    project.run(
        "bramble stack restore downloader --overwrite && bramble stack restore player --overwrite",
    );
    assert_eq!(inside(&project, "downloader", "cat /config/state /DATA/Downloads/film"), "1\nfilm");
    let failing = "[sh, -c, 'echo 3 >/config/state; echo trial >/DATA/Media/new; exit 1']";
    project.run("bramble stack export downloader --output downloader");
    project.write(
        "downloader/compose.override.yaml",
        &format!("services: {{app: {{command: {failing}}}}}"),
    );
    let update =
        "cd downloader && bramble stack update downloader -c compose.yaml -c compose.override.yaml";
    project.refused(update, "no other data");
    assert_eq!(inside(&project, "downloader", "cat /config/state /DATA/Media/new"), "1\ntrial");

    let password = project.run("bramble app passwords downloader");
    let output = project.run("bramble app uninstall downloader --trash 2>&1");
    let undo = undo_command(&output);
    assert!(
        !project
            .run("bramble volume ls; docker network ls; bramble stack ls")
            .contains("downloader")
    );
    assert_eq!(library(), "film\npilot");
    let output = project.run("bramble app install downloader 2>&1");
    assert!(output.contains(&format!("with that data, run `{undo}`")), "{output}");
    assert_eq!(inside(&project, "downloader", "ls /config; cat /DATA/Media/film"), "film");
    assert_ne!(project.run("bramble app passwords downloader"), password);
    project.refused(&format!("{undo} --data-only"), "the only copy of the passwords");
    let output = project.run(&format!("{undo} 2>&1"));
    let redo = undo_command(&output);
    project.refused(&format!("{redo} --data-only"), "the only copy of the passwords");
    assert_eq!(inside(&project, "downloader", "cat /config/state"), "1");
    assert_eq!(project.run("bramble app passwords downloader"), password);

    // An application must not be able to point another one at the node's files.
    project.run("bramble stack stop organizer");
    inside(&project, "downloader", "cd /DATA/Media; mv TV* shows; ln -s /etc \"TV Shows\"");
    project.run("bramble stack start --detach organizer");
    project.await_output("bramble why organizer_app", "is a symbolic link in a shared folder");
    for application in ["downloader", "organizer", "player"] {
        project.run(&format!("bramble app uninstall {application} --trash"));
    }
    project.run("bramble folder rm Media && bramble folder add Media --on board2");
    assert_eq!(project.run("bramble volume files cat /srv/bramble-shared/Media:shows/1"), "pilot");
}

#[tier::wide]
fn an_application_that_returns_from_the_trash_continues_its_backups() {
    let (project, _store) = household(2);
    project.run("bramble app install player --shared-on board2 --protect");
    inside(&project, "player", "echo 1 >/config/state");
    project.run("bramble stack backup player");
    let output = project.run("bramble app uninstall player --trash 2>&1");
    let undo = undo_command(&output);
    project.run(undo);

    inside(&project, "player", "echo 2 >/config/state");
    project.run("bramble stack backup player");
    inside(&project, "player", "echo 3 >/config/state");
    let restored = project.run("bramble stack restore player --overwrite 2>&1");
    assert!(!restored.contains("created again"), "{restored}");
    assert_eq!(inside(&project, "player", "cat /config/state"), "2");
}

#[tier::wide]
fn data_that_returns_from_the_trash_without_its_application_keeps_its_passwords() {
    let (project, _store) = household(1);
    project.run("bramble app install player");
    inside(&project, "player", "echo 1 >/config/state");
    let passwords = project.run("bramble app passwords player");
    project.run("bramble app uninstall player --trash");
    project.run("bramble trash restore $(bramble trash ls --quiet) --data-only");
    assert_eq!(project.run("docker service ls --quiet --filter name=player"), "");

    project.run("bramble app install player");
    assert_eq!(inside(&project, "player", "cat /config/state"), "1");
    assert_eq!(project.run("bramble app passwords player"), passwords);

    let output = project.run("bramble app uninstall player --trash 2>&1");
    let restore = format!("{} --data-only", undo_command(&output));
    project.run("bramble app install player");
    project.refused(&format!("{restore} --partial"), "add --discard-passwords");
    project.run(&format!("{restore} --discard-passwords"));
    assert_eq!(inside(&project, "player", "cat /config/state"), "1");
    assert_ne!(project.run("bramble app passwords player"), passwords);
}

#[tier::wide]
fn a_lost_shared_folder_is_restored_and_its_applications_follow() {
    let project = Project::new(3);
    let compose = "services:
  scanner: {image: busybox, volumes: ['/bramble-shared/Documents/scans:/scans']}
  reader: {image: busybox, volumes: ['/bramble-shared/documents:/all:ro']}
";
    project.write("compose.yaml", compose);
    project.refused("bramble stack deploy office", "bramble folder add");
    for name in ["../x", "homes", "a b"] {
        project.refused(&format!("bramble folder add '{name}' --on board3"), "invalid name");
    }
    project.run("bramble folder add documents --on board3 && bramble folder add Music --on board1");
    project.refused("bramble folder add Documents --on board1", "already exists on board3");
    project.refused("bramble folder backup Music --to /srv/bramble-shared/Music/old", "inside it");
    let both = "--mount type=bind,src=/bramble-shared/Music,dst=/a --mount type=bind,src=/bramble-shared/Documents,dst=/b";
    project.refused(&format!("docker service create -d {both} busybox"), "no node can mount both");
    project.run(
        "bramble stack deploy office && bramble exec office_scanner sh -c 'echo tax >/scans/2026'",
    );
    assert_eq!(project.lab.running(1, "office_reader"), [3]);
    project.run("bramble stack backup folder-documents");
    project.run("bramble exec office_scanner sh -c 'echo spoiled >/scans/2026'");
    project.run("bramble stack restore folder-documents --overwrite");
    project.await_output("bramble exec office_reader cat /all/scans/2026", "tax");
    project.await_output("bramble problems", "No problems");

    project.lab.kill(3);
    project.await_output("bramble folder ls", "its node board3 is down");
    project.run("bramble stack deploy --detach late");
    project.await_output("bramble why late_scanner", "/srv/bramble-shared/Documents");
    project.run("bramble stack restore folder-documents");
    for stack in ["office", "late"] {
        project.await_output(&format!("bramble exec {stack}_reader cat /all/scans/2026"), "tax");
        project.await_output(&format!("bramble exec {stack}_scanner cat /scans/2026"), "tax");
    }
    assert_eq!(project.run("bramble folder ls --format {{.State}} | grep -c ^ready"), "2");
}

#[tier::wide]
fn an_installed_application_keeps_its_directories_until_it_is_moved() {
    let (project, _store) = household(2);
    project.run("docker node update --availability pause board2");
    project.run("bramble app install organizer && bramble app install downloader");
    project.run("docker node update --availability active board2");
    inside(&project, "organizer", "echo pilot >/tv/1; echo film >/downloads/film");
    inside(&project, "organizer", "mkdir /tv/extras; echo poster >/tv/extras/1");
    inside(
        &project,
        "downloader",
        "mkdir /DATA/Downloads /DATA/notes; echo song >/DATA/Downloads/song",
    );
    project.refused("bramble folder adopt organizer", "has no location");
    project.run("bramble folder add Media --on board2 && bramble folder add Downloads --on board2");
    project.run("bramble stack update organizer");
    assert_eq!(inside(&project, "organizer", "cat /tv/1"), "pilot");
    assert!(project.run("bramble folder ls 2>&1").contains("bramble folder adopt organizer"));

    for application in ["organizer", "downloader"] {
        let refusal =
            project.refused(&format!("bramble folder adopt {application}"), "must run on board2");
        project.run(refusal.split('`').nth(1).unwrap());
    }
    project.run("bramble folder adopt organizer && bramble app install player");
    assert_eq!(inside(&project, "player", "cat /media/TV*/1"), "pilot");
    inside(&project, "player", "cd /media/TV*/extras; echo cover >>1; mkdir new");
    inside(&project, "organizer", "touch /tv/extras/new/1");
    project.refused("bramble folder adopt downloader", "lose sight of `notes`");
    project
        .await_output("bramble exec downloader_app rmdir /DATA/notes && echo removed", "removed");
    project.run("bramble folder adopt downloader");
    project.await_output(
        "bramble exec downloader_app cat /DATA/Downloads/film /DATA/Downloads/song",
        "film\nsong",
    );
    assert_eq!(inside(&project, "organizer", "echo 2 >/tv/2; cat /downloads/song"), "song");
    assert!(!project.run("bramble folder ls 2>&1").contains("adopt"));
}
