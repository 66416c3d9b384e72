//! What a small change costs: among many tasks, by way of a follower, and while many listen.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    thread,
    time::{Duration, Instant},
};

use bramble_tests::figures;
use serde_json::{Value, json};

use super::ask;
use crate::lab::Lab;

/// Somebody who keeps his connection to a board.
struct Writer(BufReader<UnixStream>);

impl Writer {
    fn at(lab: &Lab, board: u8) -> Self {
        Self(BufReader::new(UnixStream::connect(lab.socket(board)).expect("the board answers")))
    }

    fn post(&mut self, path: &str, body: &Value) {
        let body = body.to_string();
        let head = format!(
            "Host: board\r\nContent-Type: application/json\r\nContent-Length: {}",
            body.len()
        );
        let request = format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}");
        self.0.get_mut().write_all(request.as_bytes()).expect("the board listens");
        let lines = (&mut self.0).lines().map(|line| line.expect("it answers"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(head[0].starts_with("HTTP/1.1 20"), "{head:?}");
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        self.0.read_exact(&mut vec![0; length.expect("a length")]).expect("it answers");
    }

    /// How long one of a hundred changes of a label takes.
    fn write(&mut self) -> Duration {
        let began = Instant::now();
        for value in 0..100 {
            self.post("/services/written/update?version=0", &service("written", 0, value));
        }
        began.elapsed() / 100
    }
}

/// Its tasks wait for a board that does not come: no machine here runs so many.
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
    (0..200).for_each(|it| full.post("/services/create", &service(&format!("web{it}"), 50, 0)));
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
    let [empty, full, follower, heard] = times.map(figures::median);
    println!("a write takes {:.2} ms", empty * 1e3);
    figures::tell("a write among 10,000 tasks, as against none", full / empty, "times");
    figures::tell("a write at a follower, as against the leader", follower / empty, "times");
    figures::tell("a write while 50 follow events, as against nobody", heard / empty, "times");
}
