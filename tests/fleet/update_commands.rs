//! The commands around `bramble stack update`: tags, refusals, questions and unattended updates.

use std::process::{Child, Stdio};

use bramble_tests::registry;

use crate::project::Project;

const UPDATE: &str = "bramble stack update shop --monitor 1s";
const VERSION: &str = "bramble exec shop_app cat /version";
const REPOSITORY: &str = "127.0.0.1:5001/app";

/// Debian's registry on node 1.
pub(crate) struct Registry(Child);

impl Registry {
    pub(crate) fn start(project: &Project) -> Self {
        let config = registry::configure(
            &project.lab.directory().join("project/base"),
            "127.0.0.1:5001",
            "",
        );
        let mut server = project.lab.on_node(1, "docker-registry");
        server.arg("serve").arg(config).stdout(Stdio::null()).stderr(Stdio::null());
        let registry = Self(server.spawn().unwrap());
        project.lab.wait("the registry responds", || project.reaches(1, "127.0.0.1:5001/v2/"));
        registry
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn build(project: &Project, name: &str, version: &str, more: &str) {
    project.write("app/Dockerfile", &format!("FROM busybox\nRUN echo {version} >/version\n{more}"));
    project.run(&format!("docker build -t {name} app"));
}

fn publish(project: &Project, tag: &str, version: &str, more: &str) {
    let name = format!("{REPOSITORY}:{tag}");
    build(project, &name, version, more);
    project.run(&format!("docker push {name} && docker rmi {name}"));
}

fn compose(project: &Project, image: &str, mount: &str) {
    let policy = "deploy: {update_config: {monitor: 1s}, restart_policy: {delay: 100ms}}";
    let app = format!("{{image: '{image}', volumes: [{mount}], {policy}}}");
    project.write(
        "compose.yaml",
        &format!("# 1.2.3\nservices:\n  app: {app}\nvolumes: {{data: {{}}, other: {{}}}}"),
    );
}

#[tier::core]
fn a_rollback_without_its_image_leaves_the_data_and_the_checkpoint() {
    let project = Project::new(1);
    let _registry = Registry::start(&project);
    let old = format!("{REPOSITORY}:1");
    build(&project, &old, "1", "");
    build(&project, &format!("{REPOSITORY}:2"), "2", "");
    compose(&project, &old, "data:/data");
    project.run(&format!("bramble stack deploy shop && {UPDATE} --tag app=2"));
    project.run("bramble exec shop_app touch /data/new");
    // The old task's container is removed in the background.
    let remove = format!("docker rmi {old} 2>&1 || true");
    project.await_output(&remove, "image is needed by");

    project.run(&format!("docker rmi --force {old}"));
    let rollback = "bramble stack rollback shop --with-data";
    // Without --yes, this only waits until the leader knows of the removal.
    project.await_output(&format!("{rollback} 2>&1 || true"), "pull or load that image");
    project.refused(&format!("{rollback} --yes"), "pull or load that image");
    assert_eq!(project.run(&format!("{VERSION} && bramble exec shop_app ls /data")), "2\nnew");
    assert!(project.run("bramble stack checkpoint shop").contains("shop_data"));
}

#[tier::core]
fn a_newer_tag_is_listed_installed_and_stored_but_never_starts_without_its_data() {
    let project = Project::new(1);
    let _registry = Registry::start(&project);
    for (version, path) in [("1.2.3", "/data"), ("1.10.0", "/data"), ("2.0.0", "/srv")] {
        publish(&project, &format!("{version}-slim"), version, &format!("VOLUME {path}"));
    }
    let image = format!("{REPOSITORY}:${{APP:-1.2.3}}-slim");
    compose(&project, &image, "data:/data");
    project.run("echo APP=1.2.3 >.env && bramble stack deploy shop && bramble exec shop_app touch /data/old");
    assert_eq!(project.run(UPDATE), "Stack shop is up to date");
    let list =
        project.run("bramble stack updates --format '{{.State}} {{.NewerTag}} {{.MajorTag}}'");
    assert_eq!(list, "current 1.10.0-slim 2.0.0-slim");

    compose(&project, &image, "other:/data");
    for (options, message) in [
        ("--tag app=2.0.0-slim", "may have moved from /data"),
        ("--tag app=9-slim", "no such image"),
        ("--tag app=a:b", "invalid tag"),
        ("--service absent", "no service `absent`"),
        ("-c compose.yaml", "/data starts empty"),
    ] {
        project.refused(&format!("{UPDATE} {options}"), message);
    }
    let update = format!("{UPDATE} --tag app=1.10.0-slim");
    assert!(project.run(&format!("{update} --dry-run")).contains("shop_data on board1"));
    assert_eq!(project.run(VERSION), "1.2.3");
    project.run(&format!("bramble operation wait \"$({update} --detach)\""));
    assert_eq!(project.run(VERSION), "1.10.0");
    project.run(
        "bramble stack export shop -o saved && grep -r APP=1.10.0 saved && grep -r '# 1.2.3' saved",
    );
    assert_eq!(project.run("$(find saved -name bramble-deploy.sh) --dry-run"), "");

    compose(&project, &image, "data:/data");
    project.refused("bramble stack deploy shop", "an update has replaced");

    assert!(project.run("bramble stack checkpoint shop").contains("shop_data"));
    project.refused("bramble stack rollback shop --with-data", "--yes");
    project.run(
        "bramble exec shop_app touch /data/new && bramble stack rollback shop --with-data --yes",
    );
    assert_eq!(project.run(&format!("{VERSION} && bramble exec shop_app ls /data")), "1.2.3\nold");
    project.run("docker volume prune -f --filter all=true && ls ../1/data/volumes/shop_data.newer-*/data/new");
    assert!(
        project
            .run("APP=1.10.0 bramble stack deploy shop --dry-run 2>&1")
            .contains("was rolled back before")
    );
    project.run("bramble trash restore $(bramble trash ls -q)");
    assert_eq!(
        project.run(&format!("{VERSION} && bramble exec shop_app ls /data")),
        "1.10.0\nnew\nold"
    );
}

#[tier::core]
fn an_unattended_update_waits_keeps_the_major_version_and_is_not_repeated() {
    let project = Project::new(1);
    let release = |version: &str, more: &str| {
        build(
            &project,
            "app",
            version,
            &format!("LABEL org.opencontainers.image.version={version}\n{more}"),
        );
    };
    let lists = |text| project.await_output("bramble stack updates shop", text);
    let states = "bramble operation ls --format '{{.State}}'";
    release("1.0", "");
    compose(&project, "app", "");
    project.run("bramble stack deploy shop && bramble stack auto-update shop --window 00:00-24:00");
    project.refused("bramble stack auto-update shop --window 2-5", "invalid window");
    release("1.1", "");
    lists("after 72 h");
    project.run("bramble cluster update --hold-updates=true && bramble stack auto-update shop --window 00:00-24:00 --delay 0s");
    lists("updates are on hold");
    assert_eq!(project.run(states), "");
    project.run("bramble cluster update --hold-updates=false");
    project.await_output(states, "succeeded");
    release("2.0", "");
    lists("another major version");
    release("1.2", "VOLUME /data");
    project.await_output("bramble board", "unattended update of stack shop was refused");
    release("1.3", "CMD exit 1");
    project.await_output("bramble board", "is not repeated unattended");
    project.await_output(states, "failed");
    lists("already tried");
    assert_eq!(project.run(&format!("{states} && {VERSION}")), "failed\nsucceeded\n1.1");
    assert!(project.run("bramble stack auto-update shop --off").ends_with("are off"));
}

#[tier::core]
fn a_database_keeps_its_major_version_and_its_directory() {
    let project = Project::new(1);
    build(&project, "db:old", "15.1", "ENV PG_MAJOR=15 PGDATA=/data/15");
    build(&project, "db:moved", "15.2", "ENV PG_MAJOR=15 PGDATA=/data/new");
    build(&project, "db:major", "17.0", "ENV PG_MAJOR=17 PGDATA=/data/17");
    let define = |service: &str, keys: &str| {
        let services = format!("services: {{{service}: {{{keys}, volumes: ['data:/data']}}}}");
        project.write("compose.yaml", &format!("{services}\nvolumes: {{data: {{}}}}"));
    };
    define("app", "image: 'db:old'");
    project.run("bramble stack deploy shop");
    project.run("bramble exec shop_app sh -c 'mkdir $PGDATA && echo row >$PGDATA/table'");
    let tasks = project.run("docker service ps -q shop_app");

    let from_file = format!("{UPDATE} -c compose.yaml");
    let incompatible = "postgres 17 may not open the files of postgres 15";
    project.refused(&format!("{UPDATE} --tag app=major"), incompatible);
    project.refused(&format!("{UPDATE} --tag app=moved"), "set PGDATA=/data/15");
    define("renamed", "image: 'db:major'");
    project.refused(&format!("{from_file} --prune"), incompatible);
    define("app", "image: 'db:old', environment: [PGDATA=/data/other]");
    project.refused(&from_file, "set PGDATA=/data/15");
    let plan = || project.run("bramble stack deploy shop --dry-run 2>&1");
    assert!(plan().contains("set PGDATA=/data/15"));
    define("app", "image: 'db:major'");
    assert!(plan().contains(incompatible));
    assert_eq!(project.run("docker service ps -q shop_app"), tasks);

    define("app", "image: 'db:moved', environment: [PGDATA=/data/15]");
    project.run(&from_file);
    assert_eq!(
        project.run("bramble exec shop_app sh -c 'cat /version $PGDATA/table'"),
        "15.2\nrow"
    );
}

mod extended {
    use super::{Project, REPOSITORY, Registry, UPDATE, VERSION, build, compose, publish};

    #[tier::deep]
    fn an_update_does_not_claim_what_it_has_not_tried_or_restored() {
        let project = Project::new(1);
        let update = format!("{UPDATE} -c compose.yaml");
        build(&project, "bad", "2", "CMD touch /added/half-migrated; exit 1");
        compose(&project, "busybox", "data:/data");
        project.run("bramble stack deploy shop");
        compose(&project, "bad", "data:/data, other:/added");
        project.refused(&format!("{update} --exclude /data"), "except for the excluded shop_data");
        project.refused(&update, "still has the files of an earlier attempt");
        project.run("docker rm $(docker ps -aq -f status=exited) && bramble volume rm shop_other");
        project.run(&format!("{update} --dry-run"));

        project.run("docker service scale -d shop_app=0 && docker tag bad busybox");
        project.refused(UPDATE, "has no replicas");
    }

    #[tier::deep]
    fn a_stack_with_data_moves_to_a_compatible_tag_unattended() {
        let project = Project::new(1);
        let _registry = Registry::start(&project);
        for version in ["1.0", "1.1", "2.0"] {
            publish(&project, version, version, "");
        }
        compose(&project, &format!("{REPOSITORY}:1.0"), "data:/data");
        project.run("bramble stack deploy shop && bramble stack auto-update shop --window 00:00-24:00 --delay 0s");
        project.await_output("bramble operation ls", "running");
        assert_eq!(project.run(&format!("bramble operation wait && {VERSION}")), "1.1");
        assert!(project.run("bramble stack export shop").contains("app:1.1"));
        assert!(project.run("bramble stack updates").contains("another major version"));
    }

    #[tier::deep]
    fn the_third_update_refreshes_the_first_checkpoint() {
        let project = Project::new(1);
        let volumes = "../1/data/volumes";
        compose(&project, "busybox", "data:/data");
        project.run("bramble stack deploy shop");
        project.run(&format!("echo cat >{volumes}/shop_data/data/photo"));
        let update = |version: &str| {
            project.run(&format!("echo {version} >{volumes}/shop_data/data/row"));
            let image = format!("app:{version}");
            build(&project, &image, version, "");
            compose(&project, &image, "data:/data");
            project.run(&format!("{UPDATE} -c compose.yaml"));
        };
        let inode = format!("stat -c '%i %z' {volumes}/+restore-checkpoint-*/new/data/photo");
        let spare = format!("cat {volumes}/+spare-*/new/data/row");
        update("first");
        let first = project.run(&inode);
        update("second");
        project.await_output(&spare, "first");
        update("third");
        project.await_output(&spare, "second");
        assert_eq!(project.run(&inode), first);

        project.run(&format!("echo later >{volumes}/shop_data/data/row"));
        project.run("bramble stack rollback shop --with-data --yes");
        assert_eq!(project.run(&format!("{VERSION} /data/row /data/photo")), "second\nthird\ncat");
        project.run("bramble stack checkpoint shop --discard");
        assert!(!project.run(&format!("ls {volumes}")).contains("+spare-"));
    }

    #[tier::deep]
    fn new_files_are_tried_and_a_question_is_answered_through_another_node() {
        let mut project = Project::new(2);
        project.node = 3 - project.lab.leader(1).unwrap();
        build(&project, "app", "one", "");
        compose(&project, "app", "data:/data, ./site:/site");
        project.write("site/page", "first");
        project.run("bramble stack deploy shop");
        project.write("site/page", "second");
        project.run(&format!("{UPDATE} -c compose.yaml"));
        assert!(project.run(&format!("{UPDATE} -c compose.yaml")).ends_with("up to date"));

        build(&project, "app:next", "two", "CMD rm /site/page; exit 1");
        let update = format!("{UPDATE} --tag app=next --manual-rollback");
        let typed = |keys: &str| format!("printf '{keys}' | script -qec '{update}' /dev/null");
        project.refused(&typed("n\\n"), "nothing was changed");
        project.refused(&typed("y\\nrollback\\n"), "images and data were restored");
        assert_eq!(project.run(&format!("{VERSION} /site/page")), "one\nsecond");

        project.refused(&update, "bramble operation accept");
        project.refused("bramble operation wait", "bramble operation cancel");
        assert!(project.run("bramble operation ls").contains("accept or cancel"));
        project.run("bramble operation accept $(bramble operation ls -q | head -1)");
        project.run("bramble stack checkpoint shop --discard");
        project.refused("bramble stack rollback shop --with-data --yes", "no checkpoint");
    }
}
