//! A database under write load during link, power and daemon faults, drains, updates and
//! migrations. No acknowledged row may be lost, and no second or empty instance may run.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{BufRead, BufReader, BufWriter, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::figures;

use crate::lab::{Lab, binary, both};

/// Debian's Redis is a multi-call binary that acts as the server when invoked under that name.
const REDIS: &str = "/usr/bin/redis-check-rdb";
/// The number of faults in `fleet-extra`; `tests/run database` injects more.
const FAULTS: usize = 8;
/// Rows that must be written after each fault before the next.
const ROWS: u64 = 20;
/// The response timeout. The database flushes every write.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A fault injected into a node or the service.
type Fault = fn(&Scene);

/// The faults, in the order that CI injects them.
const KINDS: &[(&str, Fault)] = &[
    ("its volume moves to another board", |scene| {
        let (_, to) = scene.places();
        scene.must(to, &["volume", "move", "db", &format!("board{to}")]);
        scene.lab.wait("it runs on the target node", || scene.home() == Some(to));
    }),
    ("its board loses power", |scene| {
        let (node, _) = scene.places();
        scene.lab.kill(node);
        scene.lab.start(node);
    }),
    ("the daemon crashes while the volume leaves", |scene| {
        let (from, to) = scene.places();
        let moving = scene.begin(to, &["volume", "move", "db", &format!("board{to}")]);
        thread::sleep(Duration::from_millis(scene.draw(600)));
        scene.lab.crash(from);
        drop(moving.wait_with_output());
    }),
    ("it is drained", |scene| {
        let (node, witness) = scene.places();
        let (name, set) = (format!("board{node}"), ["node", "update", "--availability"]);
        scene.must(witness, &[&set[..], &["drain", &name]].concat());
        scene.lab.wait("it has stopped", || scene.servers().is_empty());
        scene.must(witness, &[&set[..], &["active", &name]].concat());
    }),
    ("the board that the volume goes to loses power", |scene| {
        let (from, to) = scene.places();
        let moving = scene.begin(from, &["volume", "move", "db", &format!("board{to}")]);
        thread::sleep(Duration::from_millis(scene.draw(600)));
        scene.lab.kill(to);
        scene.lab.start(to);
        drop(moving.wait_with_output());
    }),
    ("the cable of its board is pulled", |scene| {
        let (node, _) = scene.places();
        scene.lab.cut(node);
        thread::sleep(Duration::from_millis(1_000 + scene.draw(3_000)));
        scene.lab.heal(node);
    }),
    ("it is backed up, killed, and restored", |scene| {
        let (_, witness) = scene.places();
        let file = scene.lab.directory().join("db.tar.zst");
        let file = file.to_str().expect("a path");
        scene.must(witness, &["volume", "backup", "db", "--to", file]);
        scene.kill_server();
        // Restore the latest state, so that every row must still be present.
        scene.load.pause(|| {
            scene.must(witness, &["volume", "backup", "db", "--to", file]);
            scene.must(witness, &["volume", "restore", "--stop", "db", file]);
        });
    }),
    ("its service is updated", |scene| {
        let (_, witness) = scene.places();
        // Wait for the update, or the old task's rows would count for the new one.
        let update = ["service", "update", "--update-monitor=1s", "--force", "--quiet", "db"];
        scene.lab.docker(witness, &update);
    }),
    ("the leader loses power while the volume moves", |scene| {
        let (from, to) = scene.places();
        let moving = scene.begin(from, &["volume", "move", "db", &format!("board{to}")]);
        thread::sleep(Duration::from_millis(scene.draw(600)));
        if let Some(leader) = scene.lab.leader(from) {
            scene.lab.kill(leader);
            scene.lab.start(leader);
        }
        drop(moving.wait_with_output());
    }),
    ("the daemon of its board crashes", |scene| scene.lab.crash(scene.places().0)),
    ("its process is killed", Scene::kill_server),
    ("it is scaled to nothing and back", |scene| {
        let (_, witness) = scene.places();
        for replicas in ["db=0", "db=1"] {
            scene.lab.docker(witness, &["service", "scale", "--detach", replicas]);
            thread::sleep(Duration::from_millis(scene.draw(1_000)));
        }
    }),
];

/// A lab with a database and its write load.
struct Scene {
    lab: Lab,
    load: Load,
    random: AtomicU64,
}

#[test]
fn a_database_under_load_keeps_every_acknowledged_row_through_faults() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |it| it.as_secs());
    let seed = figures::length("BRAMBLE_DATABASE_SEED", now);
    println!("BRAMBLE_DATABASE_SEED={seed}");
    let scene = Scene::new(seed);
    for number in 0..figures::length("BRAMBLE_DATABASE_FAULTS", FAULTS) {
        let index = match number < KINDS.len() {
            true => number,
            false => usize::try_from(scene.draw(KINDS.len() as u64)).expect("a small number"),
        };
        let (what, happen) = KINDS[index];
        let (began, before) = (Instant::now(), scene.load.acknowledged());
        happen(&scene);
        let lost = scene.load.acknowledged();
        scene.lab.wait("rows are written again", || {
            scene.load.check(what);
            scene.load.acknowledged() >= lost + ROWS
        });
        scene.lab.wait_until_ready();
        println!(
            "{number}: {what}: {} rows more after {:.1} s",
            scene.load.acknowledged() - before,
            began.elapsed().as_secs_f64()
        );
    }
    let rows = scene.load.end();
    let mut database = Database::connect(&scene.sockets()).expect("it exists");
    for row in 0..rows {
        let value = database.ask(&["GET", &format!("row:{row}")]);
        assert_eq!(value.as_deref(), Some(row.to_string().as_str()), "row {row} of {rows} is lost");
    }
    println!("{rows} rows, all there");
}

impl Scene {
    fn new(seed: u64) -> Self {
        let lab = Lab::up(3);
        let archive = lab.directory().join("redis.tar");
        write_image(&archive);
        lab.docker(1, &["load", "-i", archive.to_str().expect("a path")]);
        let create = ["service", "create", "--detach", "--quiet", "--name", "db"];
        let options =
            ["--mount", "type=volume,source=db,target=/data", "--stop-grace-period", "5s"];
        lab.docker(1, &[&create[..], &options, &["redis"]].concat());
        let load = Load::begin(sockets(&lab), lab.directory().clone());
        let scene = Self { lab, load, random: AtomicU64::new(seed) };
        scene.lab.wait("the first rows", || scene.load.acknowledged() > ROWS);
        scene
    }

    /// A seeded pseudorandom number below `end`.
    fn draw(&self, end: u64) -> u64 {
        let step = |old: u64| {
            old.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407)
        };
        let old = self.random.load(Ordering::Relaxed);
        self.random.store(step(old), Ordering::Relaxed);
        (step(old) >> 33) % end
    }

    fn sockets(&self) -> Vec<PathBuf> {
        sockets(&self.lab)
    }

    /// The node that runs the database, and one that does not.
    fn places(&self) -> (u8, u8) {
        self.lab.wait("it runs", || self.home().is_some());
        let home = self.home().expect("it runs");
        let others: Vec<u8> = (1..=self.lab.nodes).filter(|node| *node != home).collect();
        let other = usize::try_from(self.draw(others.len() as u64)).expect("a small number");
        (home, others[other])
    }

    /// The node where the service's task runs.
    fn home(&self) -> Option<u8> {
        (1..=self.lab.nodes).find_map(|node| self.lab.running(node, "db").first().copied())
    }

    fn servers(&self) -> BTreeSet<u32> {
        servers(self.lab.directory())
    }

    fn kill_server(&self) {
        for server in self.servers() {
            let killed = Command::new("kill").args(["-9", &server.to_string()]).status();
            assert!(killed.expect("kill starts").success());
        }
    }

    fn command(&self, node: u8, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.env("DOCKER_HOST", self.lab.docker_host(node)).args(arguments);
        command
    }

    /// Runs `bramble` against a node, and panics if it fails.
    fn must(&self, node: u8, arguments: &[&str]) {
        let output: Output = self.command(node, arguments).output().expect("bramble starts");
        assert!(output.status.success(), "bramble {arguments:?}: {}", both(&output));
    }

    fn begin(&self, node: u8, arguments: &[&str]) -> Child {
        let mut command = self.command(node, arguments);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("bramble starts")
    }
}

/// Writes an image with Redis and its libraries. Redis flushes each write before acknowledging it.
fn write_image(archive: &Path) {
    let linked = Command::new("ldd").arg(REDIS).output().expect("ldd starts");
    let linked = String::from_utf8_lossy(&linked.stdout).into_owned();
    let libraries: Vec<&str> =
        linked.split_whitespace().filter(|word| word.starts_with('/')).collect();
    assert!(!libraries.is_empty(), "these tests need the package redis-tools");
    let mut image =
        ImageBuilder::new().file("/redis-server", FileContent::Copy(REDIS.into()), 0o755);
    for library in libraries {
        image = image.file(library, FileContent::Copy(library.into()), 0o755);
    }
    let image = image.entrypoint([
        "/redis-server",
        "--dir",
        "/data",
        "--port",
        "0",
        "--unixsocket",
        "/data/socket",
        "--appendonly",
        "yes",
        "--appendfsync",
        "always",
        "--save",
        "",
    ]);
    let file = BufWriter::new(File::create(archive).expect("the archive is created"));
    image.write_archive(&"redis".parse().expect("a name"), file).expect("redis is installed");
}

/// The database's socket path on each node.
fn sockets(lab: &Lab) -> Vec<PathBuf> {
    let volume =
        |node: u8| lab.directory().join(node.to_string()).join("data/volumes/db/data/socket");
    (1..=lab.nodes).map(volume).collect()
}

/// The PIDs of all database servers in a lab, on any node and volume.
fn servers(lab: &Path) -> BTreeSet<u32> {
    let lab = lab.file_name().and_then(|name| name.to_str()).expect("a name");
    let processes = fs::read_dir("/proc").expect("it exists").flatten();
    let processes = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let is_server = |process: &u32| {
        let read = |file: &str| fs::read(format!("/proc/{process}/{file}")).unwrap_or_default();
        read("cmdline").starts_with(b"/redis-server")
            && String::from_utf8_lossy(&read("mountinfo")).contains(lab)
    };
    processes.filter(is_server).collect()
}

/// A database connection.
struct Database {
    reader: BufReader<UnixStream>,
}

impl Database {
    fn connect(sockets: &[PathBuf]) -> Option<Self> {
        let stream = sockets.iter().find_map(|socket| UnixStream::connect(socket).ok())?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).ok()?;
        Some(Self { reader: BufReader::new(stream) })
    }

    /// Sends a command. Returns `None` if the response is missing or an error.
    fn ask(&mut self, words: &[&str]) -> Option<String> {
        let mut line = words.join(" ");
        line.push_str("\r\n");
        self.reader.get_mut().write_all(line.as_bytes()).ok()?;
        let answer = self.line()?;
        match answer.split_at_checked(1)? {
            ("+" | ":", answer) => Some(answer.to_owned()),
            ("$", length) if length != "-1" => self.line(),
            _ => None,
        }
    }

    fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        self.reader.read_line(&mut line).ok()?;
        line.strip_suffix("\r\n").map(str::to_owned)
    }
}

/// A writer thread, and a monitor that checks that only one database runs.
struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    acknowledged: AtomicU64,
    has_ended: AtomicBool,
    complaints: Mutex<Vec<String>>,
    /// Held for each write, and to pause writes.
    writing: Mutex<()>,
}

impl Load {
    fn begin(sockets: Vec<PathBuf>, lab: PathBuf) -> Self {
        let shared = Arc::new(Shared::default());
        let (writing, watching) = (Arc::clone(&shared), Arc::clone(&shared));
        let threads = vec![
            thread::spawn(move || writing.write(&sockets)),
            thread::spawn(move || watching.watch(&lab)),
        ];
        Self { shared, threads }
    }

    fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::SeqCst)
    }

    fn check(&self, what: &str) {
        let complaints = self.shared.complaints.lock().expect("a lock");
        assert!(complaints.is_empty(), "{what}: {complaints:?}");
    }

    /// Runs `act` while writes are paused.
    fn pause(&self, act: impl FnOnce()) {
        let _writing = self.shared.writing.lock().expect("a lock");
        act();
    }

    /// Stops both threads and returns the number of acknowledged rows.
    fn end(&self) -> u64 {
        self.shared.has_ended.store(true, Ordering::SeqCst);
        let _writing = self.shared.writing.lock().expect("a lock");
        self.check("in the end");
        self.acknowledged()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

impl Shared {
    fn write(&self, sockets: &[PathBuf]) {
        let mut database = None;
        while !self.has_ended.load(Ordering::SeqCst) {
            let writing = self.writing.lock();
            let row = self.acknowledged.load(Ordering::SeqCst);
            if database.is_none() {
                database = self.connect(sockets, row);
            }
            let (key, value) = (format!("row:{row}"), row.to_string());
            let answer =
                database.as_mut().and_then(|database| database.ask(&["SET", &key, &value]));
            if answer.as_deref() == Some("OK") {
                self.acknowledged.store(row + 1, Ordering::SeqCst);
            } else {
                database = None;
            }
            drop(writing);
            thread::sleep(Duration::from_millis(if database.is_some() { 1 } else { 20 }));
        }
    }

    /// Connects and checks that no row is missing.
    fn connect(&self, sockets: &[PathBuf], rows: u64) -> Option<Database> {
        let mut database = Database::connect(sockets)?;
        let found: u64 = database.ask(&["DBSIZE"])?.parse().ok()?;
        if found < rows {
            let complaint = format!("a database with {found} rows, and {rows} were acknowledged");
            self.complaints.lock().expect("a lock").push(complaint);
        }
        Some(database)
    }

    fn watch(&self, lab: &Path) {
        while !self.has_ended.load(Ordering::SeqCst) {
            let servers = servers(lab);
            if servers.len() > 1 {
                let complaint = format!("there are {} databases: {servers:?}", servers.len());
                self.complaints.lock().expect("a lock").push(complaint);
            }
            thread::sleep(Duration::from_millis(20));
        }
    }
}
