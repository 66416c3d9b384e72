//! Fuzzes a real node with mutated bodies, archives and hijacked streams. Each request must get a
//! response without crashing the daemon or leaking a descriptor.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Read, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bramble_simulation::Random;
use bramble_tests::figures;
use serde_json::{Value, json};

use crate::{http::request, lab::Lab, network_faults::with_busybox};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Valid seed requests: path, body and follow-up requests on success.
const REQUESTS: &str = include_str!("fuzz/requests.json");
const NUMBERS: &str =
    "[0, -1, 1, 65535, 65536, 2147483648, 4294967296, 9223372036854775807, -9223372036854775808,
    18446744073709551615, 0.5, 1e308]";
const TEXTS: [&str; 18] = [
    "",
    " ",
    "\0",
    "é",
    "€€€€€€€€€€€€€",
    "\n",
    ":",
    "::/0",
    "=",
    "-",
    "..",
    "/0",
    "/33",
    "{{",
    "${",
    "%",
    "9-1",
    "99999999999999999999",
];

struct Fuzzer {
    lab: Lab,
    random: Random,
    /// The internal server errors seen.
    server_errors: BTreeSet<String>,
}

#[tier::deep]
fn no_malformed_body_archive_or_stream_harms_a_node() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |it| it.as_secs());
    let seed = figures::length("BRAMBLE_FUZZ_SEED", now);
    println!("tests/run fuzz --seed {seed}");
    let lab = with_busybox(1);
    lab.docker(1, &["network", "create", "--subnet", "172.30.0.0/24", "own"]);
    lab.docker(1, &["create", "--name", "idle", "busybox"]);
    lab.docker(1, &["run", "--detach", "--interactive", "--name", "cat", "busybox", "cat"]);
    let requests: Vec<(String, Value, Vec<String>)> = serde_json::from_str(REQUESTS).expect("JSON");
    let uploads = uploads(&lab);
    let daemon = lab.daemon(1).expect("a running daemon");
    let open = || fs::read_dir(format!("/proc/{daemon}/fd")).expect("list the directory").count();
    let (before, mut accepted) = (open(), 0);
    let mut fuzzer = Fuzzer { lab, random: Random::new(seed), server_errors: BTreeSet::new() };
    let rounds = figures::length("BRAMBLE_FUZZ_ROUNDS", 20);
    for _ in 0..rounds {
        accepted += requests
            .iter()
            .filter(|(path, body, follow_ups)| fuzzer.post(path, body.clone(), follow_ups))
            .count();
        uploads.iter().for_each(|(line, archive)| fuzzer.upload(line, archive.clone()));
        fuzzer.fuzz_streams();
        assert_eq!(fuzzer.lab.daemon(1), Some(daemon), "the daemon has exited");
    }
    println!("{accepted} of {} bodies were accepted", rounds * requests.len());
    assert!(fuzzer.server_errors.is_empty(), "{:#?}", fuzzer.server_errors);
    assert!(accepted > rounds, "some requests pass validation");
    fuzzer.lab.docker(1, &["rm", "--force", "cat"]);
    fuzzer.lab.wait("all descriptors are closed", || open() <= before + 4);
    fuzzer.lab.docker(1, &["run", "--rm", "busybox", "hostname"]);
}

/// The upload endpoints, each with a valid archive.
fn uploads(lab: &Lab) -> Vec<(&'static str, Vec<u8>)> {
    let script = "mkdir -p files/a && cd files && printf 'FROM scratch\\nCOPY . /\\n' > Dockerfile && ln -s .. a/up && \
                ln Dockerfile a/$(printf %0120d 1) && tar -c -b 1 -f ../files.tar * && cat ../files.tar";
    let files = Command::new("sh").args(["-c", script]).current_dir(lab.directory()).output();
    let files = files.expect("a shell").stdout;
    lab.docker(
        1,
        &["import", lab.directory().join("files.tar").to_str().expect("a path"), "small"],
    );
    let endpoints = [
        "PUT /containers/cat/archive?path=/tmp",
        "POST /images/create?fromSrc=-&repo=small",
        "POST /build?t=small",
    ];
    let image = ("POST /images/load", lab.try_docker(1, &["save", "small"]).stdout);
    endpoints.into_iter().map(|target| (target, files.clone())).chain([image]).collect()
}

/// The JSON pointer of every value in a body.
fn json_pointers(value: &Value, position: &str) -> Vec<String> {
    let descend =
        |(key, value): (String, &Value)| json_pointers(value, &format!("{position}/{key}"));
    let fields =
        value.as_object().into_iter().flatten().map(|(key, value)| (key.replace('/', "~1"), value));
    let items = value
        .as_array()
        .into_iter()
        .flatten()
        .zip(0..)
        .map(|(value, index)| (format!("{index}"), value));
    fields.chain(items).flat_map(descend).chain([position.to_owned()]).collect()
}

impl Fuzzer {
    /// Sends a mutated body and returns whether it was accepted.
    fn post(&mut self, path: &str, mut body: Value, follow_ups: &[String]) -> bool {
        for _ in 0..self.random.between(1, 2) {
            let target = self.random.pick(&json_pointers(&body, ""));
            let value = body.pointer_mut(&target).expect("a valid pointer");
            *value = self.mutate(value);
        }
        let socket = self.lab.socket(1);
        let mut send = |method: &str, endpoint: &str, payload| {
            let response = request(&socket, method, endpoint, payload, TIMEOUT);
            let response =
                response.unwrap_or_else(|| panic!("{endpoint}: no response after {path} {body}"));
            // Docker also returns 500 when a process cannot start.
            if response.status == 500 && !endpoint.ends_with("/start") {
                self.server_errors.insert(format!("{endpoint}: {}", response.body));
            }
            assert!(
                response.status < 400 || response.body["message"].is_string(),
                "{endpoint}: {response:?}"
            );
            response
        };
        let response = send("POST", path, Some(&body));
        let id = response.body["Id"]
            .as_str()
            .or_else(|| response.body["ID"].as_str())
            .unwrap_or_default();
        let detached = json!({"Detach": true});
        for (method, endpoint) in
            follow_ups.iter().filter_map(|it| it.split_once(' ')).filter(|_| response.status < 300)
        {
            send(
                method,
                &endpoint.replace("{id}", id),
                (endpoint == "/exec/{id}/start").then_some(&detached),
            );
        }
        response.status < 300
    }

    fn mutate(&mut self, value: &Value) -> Value {
        let numbers: Vec<Value> = serde_json::from_str(NUMBERS).expect("JSON");
        match value {
            _ if self.random.percent(15) => self.random.pick(&[
                json!(null),
                json!([]),
                json!({}),
                json!([null]),
                json!(""),
                json!(7),
            ]),
            Value::Null | Value::Number(_) => self.random.pick(&numbers),
            Value::Bool(flag) => json!(!flag),
            Value::String(text) => json!(self.mutate_text(text)),
            Value::Array(items) => json!([&items[..], items].concat()),
            Value::Object(fields) => {
                fields.iter().map(|(key, value)| (self.mutate_text(key), value.clone())).collect()
            }
        }
    }

    fn mutate_text(&mut self, text: &str) -> String {
        let (head, tail) =
            text.split_at(text.floor_char_boundary(self.random.index(text.len() + 1)));
        let fragment = self.random.pick(&TEXTS);
        match self.random.index(7) {
            0 | 1 => fragment.to_owned(),
            2 | 3 => [head, fragment].concat(),
            4 | 5 => [head, fragment, tail].concat(),
            _ => text.chars().cycle().take(5_000).collect(),
        }
    }

    /// Sends a mutated archive, with valid header checksums so that parsing continues.
    fn upload(&mut self, line: &str, mut archive: Vec<u8>) {
        let used: Vec<usize> =
            (0..archive.len()).filter(|position| archive[*position] != 0).collect();
        for _ in 0..self.random.between(1, 4) {
            archive[self.random.pick(&used)] = self.random.pick(b"\0\x80\xff/.01257LxS");
        }
        for header in archive
            .as_chunks_mut::<512>()
            .0
            .iter_mut()
            .filter(|block| block[257..].starts_with(b"ustar"))
        {
            header[148..156].fill(b' ');
            let checksum: u32 = header.iter().copied().map(u32::from).sum();
            header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
        }
        if self.random.percent(20) {
            archive.truncate(self.random.index(archive.len()));
        }
        let (status, mut rest) =
            self.open(line, "Connection: close\r\nContent-Type: application/x-tar", &archive);
        let mut output_text = Vec::new();
        let result = rest.read_to_end(&mut output_text);
        assert!(
            !result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock),
            "{line} never ends"
        );
        if status >= 500 {
            let output_text = String::from_utf8_lossy(&output_text);
            self.server_errors
                .insert(format!("{line}: {}", output_text.lines().last().unwrap_or_default()));
        }
    }

    /// Sends random input over each kind of process stream and disconnects at random.
    fn fuzz_streams(&mut self) {
        let exec = json!({
            "Cmd": ["busybox", "timeout", "-s", "KILL", "1", "cat"], "AttachStdin": true, "AttachStdout": true, "Tty": self.random.percent(50),
        });
        let response =
            request(&self.lab.socket(1), "POST", "/containers/cat/exec", Some(&exec), TIMEOUT);
        let start = format!(
            "POST /exec/{}/start",
            response.expect("a response").body["Id"].as_str().expect("an id")
        );
        let plain = "Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Type: application/json";
        let websocket = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: YQ==\r\nSec-WebSocket-Version: 13";
        for (line, headers, body) in [
            (&*start, plain, "{}"),
            ("POST /containers/cat/attach?stream=1&stdin=1&stdout=1", plain, ""),
            ("GET /containers/cat/attach/ws?stream=1&stdin=1&stdout=1", websocket, ""),
        ] {
            let (status, mut stream) = self.open(line, headers, body.as_bytes());
            assert_eq!(status, 101, "{line}");
            for _ in 0..self.random.index(8) {
                // Imitate a WebSocket frame or the detach keys.
                let length = self.random.pick(&[0, 1, 0x11, 125, 126, 127]);
                let mut bytes = vec![
                    self.random.pick(&[0, 2, 0x10, 0x81, 0x82, 0x88, 0x89, 0xff]),
                    length | self.random.pick(&[0, 0x80, 0x80]),
                ];
                let count =
                    self.random.pick(&[usize::from(length) + 4, usize::from(length) + 4, 1, 3_000]);
                bytes.extend((0..count).map(|_| self.random.next_u64().to_le_bytes()[0]));
                // The node may have closed the connection.
                drop(stream.write_all(&bytes));
            }
            drop(stream.shutdown(self.random.pick(&[
                Shutdown::Write,
                Shutdown::Read,
                Shutdown::Both,
            ])));
            std::thread::sleep(Duration::from_millis(self.random.between(0, 10)));
        }
    }

    /// Sends a request, and returns the response status and the connection.
    fn open(&self, line: &str, headers: &str, body: &[u8]) -> (u16, UnixStream) {
        let mut stream = UnixStream::connect(self.lab.socket(1)).expect("the node listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
        let head = format!(
            "{line} HTTP/1.1\r\nHost: board\r\n{headers}\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        let mut first = [0; 12];
        let result = stream
            .write_all(&[head.as_bytes(), body].concat())
            .and_then(|()| stream.read_exact(&mut first));
        result.unwrap_or_else(|error| panic!("{line}: {error}"));
        (String::from_utf8_lossy(&first[9..]).parse().expect("a status"), stream)
    }
}
