//! A daemon in a privileged container creates its own cgroups and runs a container.

use crate::{
    command::test_input,
    inspect::run_on_with,
    machine::{BOOT, Machine, Model, Settings},
    observer::Observer,
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

const PRIVILEGED: [&str; 4] =
    ["--mount", "type=volume,source=inner,target=/data", "--label", "bramble.privileged=true"];
/// The container's script. The inner daemon shares the node's loopback, so it uses another port.
const LINE: &str = r#"
mount -o remount,bind,rw /sys/fs/cgroup
key=$(head -c 32 /dev/urandom | od -A n -v -t x1 | tr -d ' \n')
cat > /tmp/settings <<END
[board]
hostname = "inner"
interfaces = ["lo"]
listen = "127.0.0.1:7999"
[cluster]
key = "$key"
END
/bramble daemon --config /tmp/settings --data-dir /data --run-dir /tmp/run > /tmp/log 2>&1 &
export DOCKER_HOST=unix:///tmp/run/bramble.sock
for second in $(seq 60); do /bramble node ls | grep -q Leader && break; sleep 1; done
/bramble image whoami --output /tmp/whoami.tar
/bramble image load /tmp/whoami.tar
/bramble service create --detach --quiet --network host --limit-memory 32m --name web whoami
for second in $(seq 30); do /bramble service ls | grep -q 1/1 && break; sleep 1; done
echo replicas: $(/bramble service ls | grep -o 1/1)
echo controllers: $(cat /sys/fs/cgroup/cgroup.subtree_control)
echo processes: $(cat /sys/fs/cgroup/cgroup.procs)
tail -n 5 /tmp/log
"#;

#[tier::deep]
fn a_daemon_in_a_container_creates_its_own_cgroups() {
    let segment = Segment::new();
    // The appliance's binary has no CLI, so the container runs the host's binary.
    let settings = Settings { model: Model::Pc, ..Settings::default() };
    let mut board = Machine::with(&segment, 1, settings);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox_with(Model::Pc, &[&test_input("BRAMBLE_BINARY")]);
    let node = observer.machine_at(&board.address());
    let output = run_on_with(&observer, &node, &PRIVILEGED, LINE);
    let line = |start: &str| output.lines().find_map(|line| line.strip_prefix(start));
    let controllers = line("controllers:").unwrap_or_default();
    assert!(["cpu", "memory", "pids"].iter().all(|name| controllers.contains(name)), "{output}");
    assert_eq!(line("processes:").map(str::trim), Some(""), "all have moved: {output}");
    assert_eq!(line("replicas:").map(str::trim), Some("1/1"), "{output}");
}
