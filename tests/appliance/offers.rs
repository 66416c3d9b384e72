//! An OS update is offered and installed through MQTT.

use std::fs;

use bramble_host::slot::Slot;

use crate::{
    command::{all_output, in_namespace},
    machine::{BOOT, Machine},
    observer::{NAME, Observer},
    one_board::BOOTSTRAPPING,
    qmp::ExitReason,
    segment::Segment,
    update_file::{trusted_key, untrusted_key, write_with_header},
};

#[tier::deep]
fn an_offered_os_update_is_installed_unless_its_signature_is_untrusted() {
    let segment = Segment::new();
    let (directory, mut board) = (segment.directory(), Machine::new(&segment, 1));
    let publish = |key| {
        write_with_header(&directory.join("new.bup"), &key, |header| header.version.major = 9)
    };
    publish(untrusted_key());
    let mqtt = "url = 'mqtt://10.77.0.2'\ncommands = true\nupdates = 'http://10.77.0.2/new.bup'";
    board.card().configure(&format!("[cluster]\nkey = '{}'\n[mqtt]\n{mqtt}\n", segment.key()));
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    let command =
        |program| in_namespace(&format!("{}-{NAME}", segment.namespace()), "KILL", program);
    fs::write(directory.join("broker"), "listener 1883\nallow_anonymous true\nuser root\n")
        .expect("write the file");
    let servers = [("mosquitto", ["-c", "broker"]), ("busybox", ["httpd", "-f"])].map(
        |(program, arguments)| {
            command(program).args(arguments).current_dir(directory).spawn().expect(program)
        },
    );
    let client = |program, arguments: &[&str]| {
        all_output(&command(program).args(arguments).output().expect(program))
    };
    let is_published = |arguments: &str| {
        client("mosquitto_sub", &["-W", "1", "-t", "bramble/#"]).contains(arguments)
    };
    let cluster = observer.docker(&["info", "--format", "{{.Swarm.Cluster.ID}}"]);
    let node = observer.machine_at(&board.address()).id;
    let topic = format!("bramble/cluster/{}/board/{node}/set/update", cluster.trim());

    observer.wait("the update is offered", || is_published("\"latest_version\":\"9."));
    client("mosquitto_pub", &["-t", &topic, "-m", "press"]);
    observer.wait("the update is refused", || {
        is_published("not signed by a key that this node trusts")
    });
    publish(trusted_key());
    client("mosquitto_pub", &["-t", &topic, "-m", "press"]);
    observer.wait("the update is being installed", || is_published("\"in_progress\":true"));
    assert_eq!(board.wait_for_exit(BOOT * 3), ExitReason::Reset);
    board.boot();
    assert_eq!(board.slot(), Slot::B);
    for mut server in servers {
        server.kill().and_then(|()| server.wait()).expect("wait for exit");
    }
}
