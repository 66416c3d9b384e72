//! DRBD cannot run in a network namespace, so a lab refuses every request for a replicated volume.

use crate::project::Project;

const UNAVAILABLE: &str = "DRBD is unavailable on";

#[tier::core]
fn without_drbd_every_request_is_refused_and_leaves_no_plain_volume() {
    let mut project = Project::new(2);
    for node in [1, 2] {
        project.node = node;
        project.await_output("docker volume create -o replicas=2 -o size=4g db", "namespace");
    }
    for (options, reason) in [
        ("replicas=2 size=4g", UNAVAILABLE),
        ("replicas=3 size=4g", "expected 1 or 2"),
        ("replicas=2 size=big", "such as 4g"),
        ("replicas=2", "requires a `size`"),
        ("size=4g", "`replicas"),
    ] {
        let each =
            |prefix: &str| options.split(' ').flat_map(|it| [prefix, it]).collect::<String>();
        let service = "version: '3.8'\nservices: {app: {image: busybox, volumes: ['db:/db']}}";
        let yaml = options.replace(' ', ", ").replace('=', ": ");
        project.write(
            "replicated.yaml",
            &format!("{service}\nvolumes: {{db: {{driver_opts: {{{yaml}}}}}}}\n"),
        );
        let mount = format!("--mount src=db,dst=/db{}", each(",volume-opt="));
        for client in ["docker", "bramble"] {
            project.refused(&format!("{client} volume create db{}", each(" -o ")), reason);
            project
                .refused(&format!("{client} service create -d --name app {mount} busybox"), reason);
            project
                .refused(&format!("{client} stack deploy -c replicated.yaml by{client}"), reason);
        }
        project.refused(
            &format!("docker run --rm {mount} busybox true"),
            "in a service or `volume create`",
        );
    }
    assert_eq!(project.run("bramble volume ls -q; docker service ls -q"), "");

    project.run(
        "docker volume create -o replicas=1 db && docker run --rm -v db:/db busybox touch /db/row",
    );
    project.await_output("bramble volume replicate db", UNAVAILABLE);
    project.refused("bramble volume replicate db --size 1k", "between 32m and");
    project.refused("bramble volume replicate db --replicas 1", "is not replicated");
    project.refused("bramble volume promote db --accept-loss", "is not replicated");
    project.refused("bramble volume replicate other", "no such volume");
    project.refused("docker volume create -o replicas=2 -o size=4g db", UNAVAILABLE);
    project.refused("docker run --rm --mount src=db,dst=/db,volume-opt=replicas=2,volume-opt=size=4g busybox true", "`replicas`");
    assert_eq!(project.run("docker run --rm -v db:/db busybox ls /db"), "row");
}
