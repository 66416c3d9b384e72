//! Glances and Ansible from PyPI. Run by `tests/run docker-tools`.

use super::{project_with_apps, volumes};
use crate::project::Project;

fn packages() -> String {
    std::env::var("BRAMBLE_DOCKER_TOOLS").expect("run `tests/run docker-tools`")
}

/// Glances has no command that restarts a container, so its own Docker library does.
#[tier::deep]
fn glances_as_a_stack_lists_and_restarts_the_containers_of_other_nodes() {
    let project = project_with_apps();
    let packages = packages();
    let prefix = project.run("python3 -c 'import sys; print(sys.base_prefix)'");
    let python =
        project.run("python3 -c 'import os, sys; print(os.path.realpath(sys.executable))'");
    let stack = format!(
        "services:
  glances:
    image: busybox
    environment: {{PYTHONPATH: {packages}, LD_LIBRARY_PATH: {prefix}/lib, HOME: /tmp, USER: root}}
    command: {python} -m glances --quiet --export json --export-json-file /tmp/seen
    volumes: {}
    deploy: {{placement: {{constraints: [node.hostname==board1]}}}}",
        volumes(&[&prefix, &packages])
    );
    project.write("glances.yaml", &stack);
    project.run("bramble stack deploy -c glances.yaml glances");
    let inside = "docker exec glances-glances-1";
    for name in ["apps-db-1", "apps-wiki-1", "notes"] {
        project.await_output(&format!("{inside} cat /tmp/seen"), &format!("{name}.status"));
    }
    let restart = "import docker; docker.from_env().containers.get('apps-db-1').restart()";
    project.run(&format!("{inside} {python} -c \"{restart}\""));
    project.await_output("docker exec apps-db-1 cat /data/starts", "start\nstart");
    let id = project.run("docker inspect -f {{.Id}} apps-db-1");
    project.await_output(&format!("{inside} cat /tmp/seen"), &id);
}

#[tier::deep]
fn a_second_run_of_a_playbook_changes_nothing() {
    let mut project = Project::new(2);
    project.node = project.lab.leader(1).unwrap() % 2 + 1;
    let packages = packages();
    project.write("site.yaml", include_str!("site.yaml"));
    let ansible = format!(
        "export PYTHONPATH={packages} HOME=$PWD LC_ALL=C.UTF-8 ANSIBLE_REMOTE_TMP=$PWD/tmp
         python=$(python3 -c 'import sys; print(sys.executable)')
         $python -m ansible playbook -i localhost, -c local -e ansible_python_interpreter=$python \
         --diff site.yaml </dev/null 2>&1 | cat"
    );
    let first = project.run(&ansible);
    assert!(first.contains("failed=0") && first.contains("changed=9 "), "{first}");
    project.await_output("docker service ls", "2/2");
    let tasks = project.run("docker service ps -q web");
    let second = project.run(&ansible);
    assert!(second.contains("failed=0") && second.contains("changed=0 "), "{second}");
    assert_eq!(project.run("docker service ps -q web"), tasks);
}
