//! Write latency with many tasks, through a follower, with many listeners, and compared with etcd.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Shutdown, TcpStream},
    os::unix::net::UnixStream,
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use bramble_tests::{figures, traffic::on};
use serde_json::{Value, json};

use super::ask;
use crate::lab::Lab;

/// A client with a persistent connection.
struct Writer<S>(BufReader<S>);

impl Writer<UnixStream> {
    fn at(lab: &Lab, node: u8) -> Self {
        Self(BufReader::new(UnixStream::connect(lab.socket(node)).expect("the node responds")))
    }
}

impl<S: Read + Write> Writer<S> {
    fn post(&mut self, path: &str, body: &Value) -> Vec<u8> {
        let body = body.to_string();
        let head = format!(
            "Host: board\r\nContent-Type: application/json\r\nContent-Length: {}",
            body.len()
        );
        let request = format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}");
        self.0.get_mut().write_all(request.as_bytes()).expect("the node listens");
        let lines = (&mut self.0).lines().map(|line| line.expect("it responds"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(head[0].starts_with("HTTP/1.1 20"), "{head:?}");
        let length = head
            .iter()
            .find_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let mut answer = vec![0; length.expect("a length")];
        self.0.read_exact(&mut answer).expect("it responds");
        answer
    }

    /// The mean latency of a hundred label updates.
    fn write(&mut self) -> Duration {
        let began = Instant::now();
        for value in 0..100 {
            self.post("/services/written/update?version=0", &service("written", 0, value));
        }
        began.elapsed() / 100
    }
}

/// Its tasks stay pending, because the test host cannot run that many.
fn service(name: &str, replicas: u32, value: u32) -> Value {
    json!({
        "Name": name,
        "Labels": {"value": value.to_string()},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "whoami"},
            "Placement": {"Constraints": ["node.hostname==elsewhere"]},
        },
    })
}

#[test]
fn a_write_costs_the_same_among_ten_thousand_tasks() {
    let labs = [Lab::with_whoami(3), Lab::with_whoami(3)];
    let leaders = labs.each_ref().map(|lab| lab.leader(1).expect("a leader"));
    let [mut empty, mut full] = [0, 1].map(|it| Writer::at(&labs[it], leaders[it]));
    empty.post("/services/create", &service("written", 0, 0));
    full.post("/services/create", &service("written", 0, 0));
    for number in 0..200 {
        full.post("/services/create", &service(&format!("web{number}"), 50, 0));
    }
    labs[1].wait("all tasks are planned", || {
        let tasks = labs[1].get(leaders[1], "/tasks");
        tasks.is_some_and(|tasks| tasks.as_array().map(Vec::len) == Some(10_000))
    });
    let mut times = [const { Vec::new() }; 4];
    for _ in 0..figures::rounds(15) {
        times[0].push(empty.write());
        times[1].push(full.write());
        times[2].push(Writer::at(&labs[0], leaders[0] % 3 + 1).write());
        let streams: Vec<_> = (0..50).map(|_| ask(&labs[0], leaders[0], "/events")).collect();
        thread::scope(|scope| {
            for mut stream in &streams {
                stream.read_exact(&mut [0]).expect("the stream begins");
                scope.spawn(move || io::copy(&mut stream, &mut io::sink()));
            }
            times[3].push(empty.write());
            streams.iter().for_each(|it| it.shutdown(Shutdown::Both).expect("it is open"));
        });
    }
    let leading = labs.each_ref().map(|lab| lab.leader(1));
    assert_eq!(leading, leaders.map(Some), "neither lists nor writes cause an election");
    let [empty, full, follower, heard] = times.map(figures::median);
    println!("a write takes {:.2} ms", empty * 1e3);
    figures::tell("write-large-state", full / empty, "times");
    figures::tell("write-follower", follower / empty, "times");
    figures::tell("write-subscribers", heard / empty, "times");
}

/// Debian's etcd, on the network and the disk of a node.
struct Etcd(Child);

impl Etcd {
    fn on(lab: &Lab, node: u8) -> Self {
        let program = std::env::var("BRAMBLE_ETCD").expect("`tests/run bench` provides etcd");
        let peer = |node| format!("http://10.67.0.{node}:2380");
        let all = [1, 2, 3].map(|node| format!("{node}={}", peer(node))).join(",");
        let mut etcd = lab.on_node(node, &program);
        etcd.args(["--name", &node.to_string(), "--initial-cluster", &all]);
        etcd.args([
            "--listen-peer-urls",
            &peer(node),
            "--initial-advertise-peer-urls",
            &peer(node),
        ]);
        etcd.arg("--data-dir").arg(lab.directory().join(node.to_string()).join("etcd"));
        Self(etcd.stderr(Stdio::null()).spawn().expect("etcd starts"))
    }

    /// Connects to a node's etcd member if it is the leader.
    fn leading(lab: &Lab, node: u8) -> Option<Writer<TcpStream>> {
        let stream = on(&lab.network(node), || TcpStream::connect("127.0.0.1:2379")).join();
        let mut writer = Writer(BufReader::new(stream.ok()?.ok()?));
        let status: Value =
            serde_json::from_slice(&writer.post("/v3/maintenance/status", &json!({}))).ok()?;
        (status["leader"] == status["header"]["member_id"]).then_some(writer)
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

/// Both use HTTP and JSON against the leader of three nodes. etcd's peers do not use TLS.
#[test]
fn write_latency_is_comparable_to_etcd() {
    let lab = Lab::with_whoami(3);
    let _members = [1, 2, 3].map(|node| Etcd::on(&lab, node));
    let leading = || (1..=3).find_map(|node| Etcd::leading(&lab, node));
    lab.wait("etcd has a leader", || leading().is_some());
    let (mut theirs, mut ours) =
        (leading().expect("it leads"), Writer::at(&lab, lab.leader(1).expect("a leader")));
    ours.post("/services/create", &service("written", 0, 0));
    let mut times = [const { Vec::new() }; 2];
    for _ in 0..figures::rounds(15) {
        times[0].push(ours.write());
        let began = Instant::now();
        for value in 0..100 {
            theirs.post("/v3/kv/put", &json!({"key": "d2Vi", "value": format!("{value:0256}")}));
        }
        times[1].push(began.elapsed() / 100);
    }
    let [ours, theirs] = times.map(figures::median);
    println!("a write takes {:.2} ms, one of etcd {:.2} ms", ours * 1e3, theirs * 1e3);
    figures::tell("write-etcd", ours / theirs, "times");
}
