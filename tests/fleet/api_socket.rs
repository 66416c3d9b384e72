//! A mounted API socket across daemon restarts.

use std::{path::Path, time::Duration};

use crate::{http, project::Project};

const MOUNT: &str = "--mount type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock";

#[tier::core]
fn a_mounted_socket_responds_during_and_after_daemon_restarts() {
    let project = Project::new(1);
    project.run(&format!("docker service create -d --name proxy {MOUNT} busybox"));
    project.run(&format!("docker run -d {MOUNT} busybox"));
    project.run("docker run -d -v /var/run/docker.sock:/var/run/docker.sock:ro busybox");
    project.await_output("docker service ls", "1/1");
    let processes = project.lab.container_processes(1);
    assert!(processes.len() >= 3, "{processes:?}");
    for _ in 0..2 {
        let daemon = project.lab.daemon(1);
        project.lab.crash(1);
        project.lab.wait("the daemon has exited", || project.lab.daemon(1) != daemon);
        for pid in &processes {
            let socket = format!("/proc/{pid}/root/var/run/docker.sock");
            let response =
                http::request(Path::new(&socket), "GET", "/version", None, Duration::from_secs(60));
            assert_eq!(response.map(|it| it.status), Some(200), "{socket}");
        }
    }
}

/// Run by `tests/run traefik`.
#[tier::deep]
fn traefik_discovers_a_service_after_a_daemon_restart() {
    let project = Project::new(1);
    let traefik = std::env::var("BRAMBLE_TRAEFIK").expect("tests/run traefik sets BRAMBLE_TRAEFIK");
    project.run("docker network create -d overlay web");
    // This build of Traefik needs the dynamic loader.
    let libraries = ["/lib", "/lib64"].into_iter().filter(|path| Path::new(path).exists());
    let loader: String =
        libraries.map(|it| format!("--mount type=bind,src={it},dst={it},ro ")).collect();
    project.run(&format!(
        "docker service create -d --name proxy --network web -p 8000:80 {MOUNT} {loader} \
         --mount type=bind,src={traefik},dst=/traefik,ro busybox /traefik \
         --global.checknewversion=false --entrypoints.web.address=:80 \
         --providers.swarm.exposedbydefault=false --providers.swarm.refreshseconds=1"
    ));
    let address = project.run("docker node inspect -f {{.Status.Addr}} self");
    let publish = |name: &str| {
        project.run(&format!(
            "docker service create -d --name {name} --network web -l traefik.enable=true \
             -l 'traefik.http.routers.{name}.rule=Path(`/{name}`)' \
             -l traefik.http.services.{name}.loadbalancer.server.port=80 \
             busybox sh -c 'echo ok >/tmp/{name}; httpd -f -h /tmp'"
        ));
        let url = format!("http://{address}:8000/{name}");
        project.lab.wait(&format!("Traefik serves {url}"), || project.reaches(1, &url));
    };
    publish("before");
    let tasks = project.run("docker service ps -q proxy");
    project.lab.crash(1);
    project.lab.wait_until_ready();
    publish("after");
    assert_eq!(project.run("docker service ps -q proxy"), tasks);
}

/// `plain` relies on the image's port, and `checked` appears only once it is healthy.
const BACKENDS: &str = "services:
  plain:
    build: exposed
    command: sh -c 'echo ok >/tmp/plain; httpd -f -h /tmp'
    labels: [traefik.enable=true, 'traefik.http.routers.plain.rule=Path(`/plain`)']
  checked:
    image: busybox
    command: sh -c 'sleep 6; echo ok >/tmp/checked; httpd -f -p 81 -h /tmp'
    healthcheck: {test: ls /tmp/checked, interval: 500ms, retries: 99}
    networks: [default, back]
    ports: ['8081:81']
    labels:
      traefik.enable: true
      traefik.docker.network: web
      traefik.http.routers.checked.rule: Path(`/checked`)
      traefik.http.services.checked.loadbalancer.server.port: 81
networks: {default: {name: web, external: true}, back: {}}";

/// Run by `tests/run traefik`.
#[tier::deep]
fn traefik_reads_the_container_labels_of_a_stack_with_either_provider() {
    let project = Project::new(2);
    let traefik = std::env::var("BRAMBLE_TRAEFIK").expect("tests/run traefik sets BRAMBLE_TRAEFIK");
    let paths = ["/lib", "/lib64", &traefik].into_iter().filter(|path| Path::new(path).exists());
    let mounts: String = paths.map(|path| format!("'{path}:{path}:ro', ")).collect();
    let proxy = format!(
        "services:
  traefik:
    image: busybox
    command: {traefik} --global.checknewversion=false --entrypoints.web.address=:80 --providers.$PROVIDER.exposedbydefault=false
    volumes: [{mounts}'/var/run/docker.sock:/var/run/docker.sock:ro']
    ports: ['$PORT:80']
networks: {{default: {{name: web, external: true}}}}"
    );
    project.write("proxy.yaml", &proxy);
    project.write("app.yaml", BACKENDS);
    project.write("exposed/Dockerfile", "FROM busybox\nEXPOSE 80\n");
    project.run("docker network create -d overlay web");
    let address = project.run("docker node inspect -f {{.Status.Addr}} self");
    let serves = |rest: &str| {
        let url = format!("http://{address}:{rest}");
        project.lab.wait(&format!("Traefik serves {url}"), || project.reaches(1, &url));
    };
    project.run("PROVIDER=docker PORT=8000 bramble stack deploy -c proxy.yaml proxy");
    let output = project.run("bramble stack deploy -c app.yaml app 2>&1");
    assert!(!output.contains("Traefik"), "{output}");
    serves("8000/plain");
    serves("8000/checked");
    project.run("PROVIDER=swarm PORT=8001 bramble stack deploy -c proxy.yaml proxy");
    serves("8001/checked");
}
