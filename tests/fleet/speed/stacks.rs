//! The time to plan and to deploy a stack.

use std::time::Instant;

use bramble_tests::figures;

use crate::{computer::Computer, dockerd::Dockerd, project::Project};

fn write_stack(project: &Project, services: usize, settings: impl Fn(usize) -> String) {
    let service = |it| format!("  s{it}: {{image: busybox, {}}}\n", settings(it));
    project.write(
        "many.yaml",
        &format!("services:\n{}", String::from_iter((0..services).map(service))),
    );
}

#[tier::release]
fn deploying_twenty_services_is_compared_with_swarm() {
    let project = Project::new(1);
    let computer = Computer::attach(&project.lab);
    let dockerd = Dockerd::on(&computer);
    project.run(&format!("docker save busybox | docker -H {} load", dockerd.host()));
    dockerd.docker(&["swarm", "init", "--advertise-addr", "eth0"]);
    write_stack(&project, 20, |it| format!("environment: [N={it}]"));
    let measure = |host: String, deploy: &str| {
        let run = |line: &str| project.run(&format!("DOCKER_HOST={host} {line}"));
        let started = Instant::now();
        run(&format!("{deploy} --detach -c many.yaml many"));
        project
            .lab
            .wait("all services run", || run("docker service ls").matches(" 1/1 ").count() == 20);
        started.elapsed().as_secs_f64()
    };
    let bramble = measure(project.lab.docker_host(1), "bramble stack deploy");
    let swarm = measure(dockerd.host(), "docker stack deploy --resolve-image never");
    figures::record("stack-20-dockerd", bramble / swarm, "times");
}

#[tier::release]
fn planning_200_services_is_compared_with_20() {
    let project = Project::new(1);
    let [few, many] = [20, 200].map(|services| {
        write_stack(&project, services, |it| {
            format!("ports: ['{}:80'], volumes: ['./d{it}:/data']", 9000 + it)
        });
        let mut times = [(); 5].map(|()| {
            let started = Instant::now();
            let plan = project.run("bramble stack deploy --dry-run -c many.yaml many");
            assert_eq!(plan.matches(" service ").count(), services);
            started.elapsed()
        });
        times.sort();
        times[2].as_secs_f64()
    });
    figures::record("stack-plan-200", many / few, "times");
}
