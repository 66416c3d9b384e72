//! Data outside every mount is reported, and outlives its container.

use crate::project::Project;

const UPLOAD: &str = "bramble exec shop_app sh -c \
    'mkdir -p /photos; for n in 0 1 2 3 4 5 6 7 8 9; do echo $n >/photos/$n.jpg; done'";
const ENTRIES: &str = "bramble trash ls --format '{{.Application}}: {{.Contents}}'";
const ENTRY: &str = "shop: container of shop_app:/photos";

fn define(project: &Project, target: &str) {
    let policy = "deploy: {update_config: {monitor: 1s}}";
    let app = format!("image: busybox, volumes: ['photos:{target}'], {policy}");
    let volumes = "volumes: {photos: {}}";
    project.write("compose.yaml", &format!("services: {{app: {{{app}}}}}\n{volumes}"));
}

#[tier::core]
fn photos_beside_a_mistyped_mount_return_from_the_trash() {
    let project = &Project::new(1);
    define(project, "/photo");
    project.run("bramble stack deploy shop");
    project.run(UPLOAD);
    let status = project.run("bramble protection ls --format '{{.Loss}}: {{.Message}}'");
    assert!(status.starts_with("everything: shop_app keeps files in /photos,"), "{status}");

    define(project, "/photos");
    let warning = "the files in /photos are outside its mounts";
    project.refused("bramble stack update shop -c compose.yaml --dry-run", warning);
    let output = project.run("bramble stack deploy shop 2>&1");
    assert!(output.contains(warning), "{output}");
    project.await_output("bramble problems", "container of shop_app will expire");
    project.await_output(ENTRIES, ENTRY);
    let id = project.run("bramble trash ls -q");
    project.refused(&format!("bramble trash restore {id}"), "bramble trash cat");
    project.run(&format!("bramble trash cat {id}:/photos | tar -x"));
    project.run("bramble volume cp photos/. shop_photos:");
    let photos = project.run("bramble exec shop_app sh -c 'echo $(cat /photos/*.jpg)'");
    assert_eq!(photos, "0 1 2 3 4 5 6 7 8 9");
}

mod extended {
    use super::{ENTRIES, ENTRY, Project, UPLOAD, define};

    #[tier::deep]
    fn photos_reach_the_trash_although_the_note_of_their_layer_is_lost() {
        let project = &Project::new(1);
        define(project, "/photo");
        project.run("bramble stack deploy shop");
        project.run(UPLOAD);
        let layers = project.lab.directory().join("1/data/images/containers");
        project.run(&format!("rm {}/task-*/note", layers.display()));
        project.run("bramble service update --force shop_app");
        project.await_output(ENTRIES, "container of an unknown service:/photos");
        assert_eq!(project.run("bramble trash cat $(bramble trash ls -q):photos/7.jpg"), "7");
    }

    #[tier::deep]
    fn every_restart_keeps_its_photos_and_a_problem_names_them() {
        let project = &Project::new(1);
        define(project, "/photo");
        project.run("bramble stack deploy shop");
        for number in 1..=7 {
            let write = format!("bramble exec shop_app sh -c 'echo {number} >/a.jpg'");
            project.await_output(&format!("{write} && echo uploaded"), "uploaded");
            project.run("bramble service update --force shop_app");
            project.await_output("bramble trash ls -q | wc -l", &number.to_string());
        }
        let read = "for id in $(bramble trash ls -q); do bramble trash cat $id:a.jpg; done | sort";
        assert_eq!(project.run(read), "1\n2\n3\n4\n5\n6\n7");
        project.await_output("bramble problems", "container of shop_app will expire");
    }

    #[tier::deep]
    fn the_problem_names_the_directory_and_its_remedy_ends_it() {
        let project = &Project::new(1);
        define(project, "/photo");
        project.run("bramble stack deploy shop");
        project.run(UPLOAD);
        project.await_output("bramble problems", "shop_app keeps files in /photos,");
        let problems = project.run("bramble problems");
        let remedy = problems.lines().find_map(|line| line.split("as disposable: ").nth(1));
        project.run(remedy.expect("the problem has this remedy"));
        project.await_output(ENTRIES, ENTRY);
        assert_eq!(project.run("bramble trash cat $(bramble trash ls -q):photos/7.jpg"), "7");

        project.await_output(&format!("{UPLOAD} && echo uploaded"), "uploaded");
        let status = project.run("bramble protection ls");
        assert!(!status.contains("keeps files"), "{status}");
        project
            .lab
            .wait("the problem ends", || !project.run("bramble problems").contains("keeps files"));
    }
}
