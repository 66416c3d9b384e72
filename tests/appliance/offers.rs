//! An OS update is offered and installed through MQTT.

use std::fs;

use bramble_host::slot::Slot;

use crate::{
    command::{both, in_namespace},
    machine::{BOOT, Machine},
    observer::{NAME, Observer},
    one_board::BOOTSTRAPPING,
    qmp::End,
    segment::Segment,
    update_file::{good_with, our_key, untrusted_key},
};

#[test]
fn an_offered_os_update_is_installed_unless_its_signature_is_untrusted() {
    let segment = Segment::new();
    let (directory, mut board) = (segment.directory(), Machine::new(&segment, 1));
    let publish =
        |key| good_with(&directory.join("new.bup"), &key, |header| header.version.major = 9);
    publish(untrusted_key());
    let mqtt = "url = 'mqtt://10.77.0.2'\ncommands = true\nupdates = 'http://10.77.0.2/new.bup'";
    board.card().configure(&format!("[cluster]\nkey = '{}'\n[mqtt]\n{mqtt}\n", segment.key()));
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    let beside =
        |program| in_namespace(&format!("{}-{NAME}", segment.namespace()), "KILL", program);
    fs::write(directory.join("broker"), "listener 1883\nallow_anonymous true\nuser root\n")
        .expect("a file");
    let servers =
        [("mosquitto", ["-c", "broker"]), ("busybox", ["httpd", "-f"])].map(|(program, words)| {
            beside(program).args(words).current_dir(directory).spawn().expect(program)
        });
    let client =
        |program, words: &[&str]| both(&beside(program).args(words).output().expect(program));
    let says =
        |words: &str| client("mosquitto_sub", &["-W", "1", "-t", "bramble/#"]).contains(words);
    let cluster = observer.docker(&["info", "--format", "{{.Swarm.Cluster.ID}}"]);
    let node = observer.machine_at(&board.address()).id;
    let topic = format!("bramble/cluster/{}/board/{node}/set/update", cluster.trim());

    observer.wait("it is offered", || says("\"latest_version\":\"9."));
    client("mosquitto_pub", &["-t", &topic, "-m", "press"]);
    observer.wait("it is refused", || says("not signed by a key that this node trusts"));
    publish(our_key());
    client("mosquitto_pub", &["-t", &topic, "-m", "press"]);
    observer.wait("it is being installed", || says("\"in_progress\":true"));
    assert_eq!(board.wait_for_end(BOOT * 3), End::Reset);
    board.boot();
    assert_eq!(board.slot(), Slot::B);
    for mut server in servers {
        server.kill().and_then(|()| server.wait()).expect("it ends");
    }
}
