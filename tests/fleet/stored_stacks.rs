//! The cluster stores stacks, and deploys each one atomically.

use serde_json::{Value, json};

use crate::project::Project;

const COMPOSE: &str = "# My blog
services:
  app:
    image: busybox
    environment: [TITLE, 'THEME=${THEME}']
    secrets: [key]
    volumes: ['./site:/site:ro']
    deploy: {mode: global, update_config: {parallelism: 0, monitor: 100ms}}
secrets:
  key: {file: ../key.txt}
";
const SHOW: &str =
    "bramble exec blog_app sh -c 'echo $TITLE $THEME $(cat /run/secrets/key /site/page /new)'";

fn deploy(project: &Project, word: &str, options: &str) {
    project.write("blog/compose.yaml", COMPOSE);
    project.write("blog/.env", &format!("THEME={word}\n"));
    project.write("blog/site/page", &format!("{word}\n"));
    project.write("key.txt", &format!("{word}\n"));
    project.run(&format!(
        "cd blog && UNRELATED=private TITLE=\"{word}'s\" bramble stack deploy {options}"
    ));
}

#[tier::wide]
fn a_stack_is_exported_rolled_back_stopped_and_started_after_its_leader_is_lost() {
    let mut project = Project::new(3);
    deploy(&project, "one", "");
    project.run(r"printf 'FROM busybox\nRUN echo new >/new' | docker build -t busybox -");
    project.run("docker service create -q --mode global --name holder busybox");
    let leader = project.lab.leader(1).unwrap();
    project.node = leader % 3 + 1;
    deploy(&project, "two", "--detach");
    project.lab.kill(leader);
    project.await_output(SHOW, "two's two two two new");
    project.lab.start(leader);
    project.lab.wait_until_ready();

    assert_eq!(project.run("bramble stack export blog"), COMPOSE.trim());
    project
        .run("rm -r blog key.txt && bramble stack export blog -o saved && ! grep -r private saved");
    assert_eq!(project.run("saved/project/bramble-deploy.sh --dry-run"), "");

    project.run("bramble stack rollback blog");
    assert_eq!(project.run(SHOW), "one's one one one");
    let history = "bramble stack history blog --format '{{.Revision}} {{.Action}}'";
    assert_eq!(project.run(history), "1 deploy\n2 deploy\n3 rollback to 1");
    project.refused("bramble stack rollback blog 9", "no revision 9");

    project.run("docker stack deploy -c hostname.yaml old && bramble stack stop blog");
    assert!(project.lab.running(leader, "blog_app").is_empty());
    let list = project.run("bramble stack ls --format '{{.Name}} {{.Revision}} {{.State}}'");
    assert_eq!(list, "blog 3 stopped\nold - active");
    project.refused("bramble stack export old", "no stored files");
    let output = project.run("docker service update --detach blog_app 2>&1");
    assert!(output.contains("stays stopped: start it with `bramble stack start blog`"), "{output}");
    project.run("bramble stack start blog");
    assert_eq!(project.run(SHOW), "one's one one one");
    project.run("docker stack rm blog");
    project.refused("bramble stack export blog", "not found");
}

#[tier::wide]
fn a_refused_deployment_changes_nothing_and_a_dry_run_finds_the_same_error() {
    let project = Project::new(1);
    deploy(&project, "one", "");
    project.run("docker service create -d --name other -p 8080:80 busybox");
    let objects = "docker service ls -q; docker network ls -q; docker secret ls -q; docker service ps -q blog_app";
    let before = project.run(objects);
    for (setting, message) in [
        ("ports: ['8080:80']", "port 8080/tcp is already in use"),
        ("networks: [outer]", "network outer not found"),
        ("networks: {new: {ipv4_address: 10.9.9.9}}", "no subnet"),
        ("secrets: [outer]", "secret outer not found"),
        ("hostname: '{{.Task.Slto}}'", "invalid template"),
        ("cap_add: [NET_ADMN]", "NET_ADMN"),
        ("sysctls: {vm.max_map_count: 1}", "vm.max_map_count"),
        ("deploy: {labels: {bramble.schedule: '@daily'}}", "replicated-job"),
        ("build: absent, pull_policy: build", "absent"),
    ] {
        let compose = format!(
            "services:\n  first: {{image: busybox, networks: [new]}}\n  site: {{image: busybox, {setting}}}\n\
             networks: {{new: {{}}, outer: {{external: true}}}}\nsecrets: {{outer: {{external: true}}}}"
        );
        project.write("bad.yaml", &compose);
        for option in ["--dry-run", ""] {
            project.refused(
                &format!("bramble stack deploy --prune -c bad.yaml blog {option}"),
                message,
            );
        }
        assert_eq!(project.run(objects), before, "{setting}");
    }

    project.write("vault/compose.yaml", "services: {app: {image: busybox, env_file: app.env}}");
    project.write("vault/.env", "KEY=pa$hunter\n");
    project.write("vault/app.env", "A=1\nTOKEN=pa$hunter\n");
    for command in ["config", "deploy --detach"] {
        let output = project.run(&format!("cd vault && bramble stack {command} 2>&1"));
        assert!(output.contains(".env:1: KEY: an unset variable"), "{output}");
        assert!(output.contains("app.env:2: TOKEN: an unset variable"), "{output}");
        assert!(!output.contains("hunter"), "{output}");
    }
}

/// Posts the export of the stack `site`, as the dashboard does, and returns the changes.
fn redeploy(project: &Project, query: &str, edit: fn(&mut Value)) -> Value {
    let curl = "curl -s --fail-with-body --unix-socket ${DOCKER_HOST#unix://}";
    let call = |arguments: String| -> Value {
        serde_json::from_str(&project.run(&format!("{curl} {arguments}"))).unwrap()
    };
    let mut sources = call("localhost/bramble/stacks/site/export".to_owned());
    edit(&mut sources);
    project.write("body.json", &sources.to_string());
    call(format!("--json @body.json 'localhost/bramble/stacks/site?prune=1&{query}'"))["Changes"]
        .clone()
}

#[tier::wide]
fn a_stack_from_the_cli_is_edited_without_its_directory() {
    let project = Project::new(1);
    let compose = "services:
  app:
    image: localhost:5001/site
    pull_policy: build
    build: .
    env_file: large/app.env
    secrets: [key]
    volumes:
      - ./large:/large:ro
      - ./pages:/pages:ro
      - ./table.bin:/table.bin:ro
      - ${PWD}/site.conf:/site.conf:ro
    deploy: {update_config: {monitor: 100ms}}
secrets:
  key: {file: '${PWD}/key.txt'}
";
    project.write("site/compose.yaml", compose);
    project.run(
        "cd site && mkdir -p large pages/empty && echo FROM busybox >Dockerfile && \
         echo A=1 >large/app.env && echo old | tee key.txt site.conf pages/index large/page && \
         truncate -s 2M large/video && truncate -s 800K pages/photo && truncate -s 300K table.bin && \
         chown -R 1000:1001 . && chmod 750 pages && chmod 600 pages/index site.conf && \
         bramble stack deploy && cd .. && rm -r site",
    );
    assert_eq!(redeploy(&project, "base=1&dry-run=1", |_| {}), json!([]));
    redeploy(&project, "base=1", |sources| sources["Files"]["pages/index"] = json!("bmV3Cg=="));
    let show = "bramble exec site_app sh -c 'echo $(cat /pages/index /large/page /site.conf \
                /run/secrets/key; stat -c %u:%a /pages /pages/index; ls /pages; wc -c </table.bin)'";
    project.await_output(show, "new old old old 1000:750 1000:600 empty index photo 307200");
    assert_eq!(redeploy(&project, "base=2&dry-run=1", |_| {}), json!([]));
}

#[tier::wide]
fn the_api_builds_an_image_from_the_files_of_a_request() {
    let project = Project::new(1);
    let compose = r#"services: {app: {build: {dockerfile_inline: "FROM busybox\nCOPY page /"}}}"#;
    project.write(
        "body.json",
        &serde_json::json!({"Compose": compose, "Files": {"page": "aGVsbG8="}}).to_string(),
    );
    project.run("curl -s --fail-with-body --unix-socket ${DOCKER_HOST#unix://} --json @body.json localhost/bramble/stacks/site");
    project.await_output("bramble exec site_app cat /page", "hello");
}
