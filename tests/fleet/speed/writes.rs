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

use super::request;
use crate::lab::Lab;

const UPDATE: &str = "/services/written/update?version=0";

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
        let lines = (&mut self.0).lines().map(|line| line.expect("read the response"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(head[0].starts_with("HTTP/1.1 20"), "{head:?}");
        let length = head
            .iter()
            .find_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let mut response = vec![0; length.expect("a length")];
        self.0.read_exact(&mut response).expect("read the response");
        response
    }

    /// The mean latency of a hundred label updates.
    fn write(&mut self) -> Duration {
        self.mean_latency(UPDATE, |value| service("written", 0, value))
    }

    fn mean_latency(&mut self, path: &str, body: impl Fn(u32) -> Value) -> Duration {
        let started = Instant::now();
        for value in 0..100 {
            self.post(path, &body(value));
        }
        started.elapsed() / 100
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

#[tier::release]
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
        let streams: Vec<_> = (0..50).map(|_| request(&labs[0], leaders[0], "/events")).collect();
        thread::scope(|scope| {
            for mut stream in &streams {
                stream.read_exact(&mut [0]).expect("the stream begins");
                scope.spawn(move || io::copy(&mut stream, &mut io::sink()));
            }
            times[3].push(empty.write());
            streams.iter().for_each(|it| it.shutdown(Shutdown::Both).expect("an open socket"));
        });
    }
    let leading = labs.each_ref().map(|lab| lab.leader(1));
    assert_eq!(leading, leaders.map(Some), "neither lists nor writes cause an election");
    let [empty, full, follower, subscribed] = times.map(figures::median);
    println!("a write takes {:.2} ms", empty * 1e3);
    figures::record("write-large-state", full / empty, "times");
    figures::record("write-follower", follower / empty, "times");
    figures::record("write-subscribers", subscribed / empty, "times");
}

/// Debian's etcd, on the network and the disk of a node.
struct Etcd(Child);

impl Etcd {
    /// Clients connect to `port`, and peers to the next port with `scheme`.
    fn on(lab: &Lab, node: u8, scheme: &str, port: u16) -> Self {
        let program = std::env::var("BRAMBLE_ETCD").expect("`tests/run bench` provides etcd");
        let peer = |node| format!("{scheme}://10.67.0.{node}:{}", port + 1);
        let all = [1, 2, 3].map(|node| format!("{node}={}", peer(node))).join(",");
        let mut etcd = lab.on_node(node, &program);
        etcd.args(["--name", &node.to_string(), "--initial-cluster", &all]);
        etcd.args([
            "--listen-peer-urls",
            &peer(node),
            "--initial-advertise-peer-urls",
            &peer(node),
        ]);
        let client = format!("http://127.0.0.1:{port}");
        etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        etcd.args((scheme == "https").then_some("--peer-auto-tls"));
        etcd.arg("--data-dir")
            .arg(lab.directory().join(node.to_string()).join(format!("etcd-{port}")));
        Self(etcd.stderr(Stdio::null()).spawn().expect("etcd starts"))
    }

    /// Connects to a node's etcd member if it is the leader.
    fn leading(lab: &Lab, node: u8, port: u16) -> Option<Writer<TcpStream>> {
        let stream = on(&lab.network(node), move || TcpStream::connect(("127.0.0.1", port))).join();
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

/// Each client sends JSON over plain HTTP to the leader of three nodes. One etcd cluster uses TLS
/// between its peers, as Bramble does, and the other does not.
#[tier::release]
fn write_latency_is_comparable_to_etcd() {
    let lab = Lab::with_whoami(3);
    let [(_plain_members, mut plain), (_tls_members, mut tls)] = [("http", 2379), ("https", 2479)]
        .map(|(scheme, port)| {
            let members = [1, 2, 3].map(|node| Etcd::on(&lab, node, scheme, port));
            let leading = || (1..=3).find_map(|node| Etcd::leading(&lab, node, port));
            lab.wait("etcd has a leader", || leading().is_some());
            (members, leading().expect("an etcd leader"))
        });
    let leader = lab.leader(1).expect("a leader");
    let mut ours = Writer::at(&lab, leader);
    ours.post("/services/create", &service("written", 0, 0));
    // `docker service update` sends back the image's digest, which saves resolving the tag.
    let stored = lab.get(leader, "/services/written").expect("the service exists");
    let with_digest = |value| {
        let mut spec = service("written", 0, value);
        spec["TaskTemplate"]["ContainerSpec"]["Image"] =
            stored["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].clone();
        spec
    };
    let put = |value| json!({"key": "d2Vi", "value": format!("{value:0256}")});
    let mut times = [const { Vec::new() }; 4];
    // Alternate, so that background load affects all equally.
    for _ in 0..figures::rounds(15) {
        times[0].push(ours.write());
        times[1].push(plain.mean_latency("/v3/kv/put", put));
        times[2].push(ours.mean_latency(UPDATE, with_digest));
        times[3].push(tls.mean_latency("/v3/kv/put", put));
    }
    let [ours, plain, pinned, tls] = times.map(|times| figures::median(times) * 1e3);
    println!("Bramble: {ours:.2} ms, or {pinned:.2} ms with an image digest");
    println!("etcd: {plain:.2} ms, or {tls:.2} ms with TLS");
    figures::record("write-etcd", ours / plain, "times");
    figures::record("write-etcd-tls", ours / tls, "times");
}
