//! A mounted API socket across daemon restarts.

use std::{path::Path, time::Duration};

use crate::{http, project::Project};

const MOUNT: &str = "--mount type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock";

#[test]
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
            let answer =
                http::ask(Path::new(&socket), "GET", "/version", None, Duration::from_secs(60));
            assert_eq!(answer.map(|it| it.status), Some(200), "{socket}");
        }
    }
}

/// Run by `tests/run traefik`.
#[test]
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
    project.lab.wait_until_whole();
    publish("after");
    assert_eq!(project.run("docker service ps -q proxy"), tasks);
}
