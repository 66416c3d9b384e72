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

use crate::lab::{Lab, all_output, binary};

/// Debian's Redis is a multi-call binary that acts as the server when invoked under that name.
const REDIS: &str = "/usr/bin/redis-check-rdb";
/// The number of faults in `fleet-extra`; `tests/run database` injects more.
const FAULTS: usize = 8;
/// Rows that must be written after each fault before the next.
const ROWS: u64 = 20;
/// The response timeout. The database flushes every write.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A fault injected into a node or the service.
type Fault = fn(&Fixture);

/// The faults, in the order that CI injects them.
const KINDS: &[(&str, Fault)] = &[
    ("volume migration", |fixture| {
        let (_, to) = fixture.pick_nodes();
        fixture.bramble(to, &["volume", "move", "db", &format!("board{to}")]);
        fixture
            .lab
            .wait("the database runs on the target node", || fixture.current_node() == Some(to));
    }),
    ("power cut", |fixture| {
        let (node, _) = fixture.pick_nodes();
        fixture.lab.kill(node);
        fixture.lab.start(node);
    }),
    ("daemon crash on the migration source", |fixture| {
        let (from, to) = fixture.pick_nodes();
        let migration = fixture.spawn(to, &["volume", "move", "db", &format!("board{to}")]);
        thread::sleep(Duration::from_millis(fixture.random_below(600)));
        fixture.lab.crash(from);
        drop(migration.wait_with_output());
    }),
    ("node drain", |fixture| {
        let (node, witness) = fixture.pick_nodes();
        let (name, set) = (format!("board{node}"), ["node", "update", "--availability"]);
        fixture.bramble(witness, &[&set[..], &["drain", &name]].concat());
        fixture.lab.wait("the database stops", || fixture.servers().is_empty());
        fixture.bramble(witness, &[&set[..], &["active", &name]].concat());
    }),
    ("power cut on the migration destination", |fixture| {
        let (from, to) = fixture.pick_nodes();
        let migration = fixture.spawn(from, &["volume", "move", "db", &format!("board{to}")]);
        thread::sleep(Duration::from_millis(fixture.random_below(600)));
        fixture.lab.kill(to);
        fixture.lab.start(to);
        drop(migration.wait_with_output());
    }),
    ("link outage", |fixture| {
        let (node, _) = fixture.pick_nodes();
        fixture.lab.cut(node);
        thread::sleep(Duration::from_millis(1_000 + fixture.random_below(3_000)));
        fixture.lab.heal(node);
    }),
    ("backup, kill and restore", |fixture| {
        let (_, witness) = fixture.pick_nodes();
        let file = fixture.lab.directory().join("db.tar.zst");
        let file = file.to_str().expect("a path");
        fixture.bramble(witness, &["volume", "backup", "db", "--to", file]);
        fixture.kill_server();
        // Restore the latest state, so that every row must still be present.
        fixture.load.pause(|| {
            fixture.bramble(witness, &["volume", "backup", "db", "--to", file]);
            fixture.bramble(witness, &["volume", "restore", "--stop", "db", file]);
        });
    }),
    ("service update", |fixture| {
        let (_, witness) = fixture.pick_nodes();
        // Wait for the update, or the old task's rows would count for the new one.
        let update = ["service", "update", "--update-monitor=1s", "--force", "--quiet", "db"];
        fixture.lab.docker(witness, &update);
    }),
    ("the leader loses power while the volume moves", |fixture| {
        let (from, to) = fixture.pick_nodes();
        let migration = fixture.spawn(from, &["volume", "move", "db", &format!("board{to}")]);
        thread::sleep(Duration::from_millis(fixture.random_below(600)));
        if let Some(leader) = fixture.lab.leader(from) {
            fixture.lab.kill(leader);
            fixture.lab.start(leader);
        }
        drop(migration.wait_with_output());
    }),
    ("daemon crash", |fixture| fixture.lab.crash(fixture.pick_nodes().0)),
    ("process kill", Fixture::kill_server),
    ("scale to zero and back", |fixture| {
        let (_, witness) = fixture.pick_nodes();
        for replicas in ["db=0", "db=1"] {
            fixture.lab.docker(witness, &["service", "scale", "--detach", replicas]);
            thread::sleep(Duration::from_millis(fixture.random_below(1_000)));
        }
    }),
];

/// A lab with a database and its write load.
struct Fixture {
    lab: Lab,
    load: Load,
    random: AtomicU64,
}

#[tier::deep]
fn a_database_under_load_keeps_every_acknowledged_row_through_faults() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |it| it.as_secs());
    let seed = figures::length("BRAMBLE_DATABASE_SEED", now);
    println!("BRAMBLE_DATABASE_SEED={seed}");
    let fixture = Fixture::new(seed);
    for number in 0..figures::length("BRAMBLE_DATABASE_FAULTS", FAULTS) {
        let index = match number < KINDS.len() {
            true => number,
            false => {
                usize::try_from(fixture.random_below(KINDS.len() as u64)).expect("a small number")
            }
        };
        let (description, inject) = KINDS[index];
        let (started, before) = (Instant::now(), fixture.load.acknowledged());
        inject(&fixture);
        let at_fault = fixture.load.acknowledged();
        fixture.lab.wait("rows are written again", || {
            fixture.load.check(description);
            fixture.load.acknowledged() >= at_fault + ROWS
        });
        fixture.lab.wait_until_ready();
        println!(
            "{number}: {description}: {} rows more after {:.1} s",
            fixture.load.acknowledged() - before,
            started.elapsed().as_secs_f64()
        );
    }
    let rows = fixture.load.stop();
    let mut database = Database::connect(&fixture.sockets()).expect("connect");
    for row in 0..rows {
        let value = database.query(&["GET", &format!("row:{row}")]);
        assert_eq!(value.as_deref(), Some(row.to_string().as_str()), "row {row} of {rows} is lost");
    }
    println!("{rows} rows verified");
}

impl Fixture {
    fn new(seed: u64) -> Self {
        let lab = Lab::up(3);
        let archive = lab.directory().join("redis.tar");
        write_image(&archive);
        lab.docker(1, &["load", "-i", archive.to_str().expect("a path")]);
        let create = ["service", "create", "--detach", "--quiet", "--name", "db"];
        let options =
            ["--mount", "type=volume,source=db,target=/data", "--stop-grace-period", "5s"];
        lab.docker(1, &[&create[..], &options, &["redis"]].concat());
        let load = Load::spawn(sockets(&lab), lab.directory().clone());
        let fixture = Self { lab, load, random: AtomicU64::new(seed) };
        fixture.lab.wait("the first rows", || fixture.load.acknowledged() > ROWS);
        fixture
    }

    /// A seeded pseudorandom number below `bound`.
    fn random_below(&self, bound: u64) -> u64 {
        let step = |old: u64| {
            old.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407)
        };
        let old = self.random.load(Ordering::Relaxed);
        self.random.store(step(old), Ordering::Relaxed);
        (step(old) >> 33) % bound
    }

    fn sockets(&self) -> Vec<PathBuf> {
        sockets(&self.lab)
    }

    /// The node that runs the database, and one that does not.
    fn pick_nodes(&self) -> (u8, u8) {
        self.lab.wait("the database runs", || self.current_node().is_some());
        let current = self.current_node().expect("a running task");
        let others: Vec<u8> = (1..=self.lab.nodes).filter(|node| *node != current).collect();
        let other =
            usize::try_from(self.random_below(others.len() as u64)).expect("a small number");
        (current, others[other])
    }

    /// The node where the service's task runs.
    fn current_node(&self) -> Option<u8> {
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
    fn bramble(&self, node: u8, arguments: &[&str]) {
        let output: Output = self.command(node, arguments).output().expect("bramble starts");
        assert!(output.status.success(), "bramble {arguments:?}: {}", all_output(&output));
    }

    fn spawn(&self, node: u8, arguments: &[&str]) -> Child {
        let mut command = self.command(node, arguments);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("bramble starts")
    }
}

/// Writes an image with Redis and its libraries. Redis flushes each write before acknowledging it.
fn write_image(archive: &Path) {
    let ldd = Command::new("ldd").arg(REDIS).output().expect("ldd starts");
    let ldd = String::from_utf8_lossy(&ldd.stdout).into_owned();
    let libraries: Vec<&str> =
        ldd.split_whitespace().filter(|field| field.starts_with('/')).collect();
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
    let processes = fs::read_dir("/proc").expect("list the directory").flatten();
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
    fn query(&mut self, arguments: &[&str]) -> Option<String> {
        let mut line = arguments.join(" ");
        line.push_str("\r\n");
        self.reader.get_mut().write_all(line.as_bytes()).ok()?;
        let response = self.line()?;
        match response.split_at_checked(1)? {
            ("+" | ":", response) => Some(response.to_owned()),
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
    should_stop: AtomicBool,
    violations: Mutex<Vec<String>>,
    /// Held for each write, and to pause writes.
    write_lock: Mutex<()>,
}

impl Load {
    fn spawn(sockets: Vec<PathBuf>, lab: PathBuf) -> Self {
        let shared = Arc::new(Shared::default());
        let (writer, watcher) = (Arc::clone(&shared), Arc::clone(&shared));
        let threads = vec![
            thread::spawn(move || writer.write(&sockets)),
            thread::spawn(move || watcher.watch(&lab)),
        ];
        Self { shared, threads }
    }

    fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::SeqCst)
    }

    fn check(&self, description: &str) {
        let violations = self.shared.violations.lock().expect("a lock");
        assert!(violations.is_empty(), "{description}: {violations:?}");
    }

    /// Runs `action` while writes are paused.
    fn pause(&self, action: impl FnOnce()) {
        let _guard = self.shared.write_lock.lock().expect("a lock");
        action();
    }

    /// Stops both threads and returns the number of acknowledged rows.
    fn stop(&self) -> u64 {
        self.shared.should_stop.store(true, Ordering::SeqCst);
        let _guard = self.shared.write_lock.lock().expect("a lock");
        self.check("final check");
        self.acknowledged()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.should_stop.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

impl Shared {
    fn write(&self, sockets: &[PathBuf]) {
        let mut database = None;
        while !self.should_stop.load(Ordering::SeqCst) {
            let writer = self.write_lock.lock();
            let row = self.acknowledged.load(Ordering::SeqCst);
            if database.is_none() {
                database = self.connect(sockets, row);
            }
            let (key, value) = (format!("row:{row}"), row.to_string());
            let response =
                database.as_mut().and_then(|database| database.query(&["SET", &key, &value]));
            if response.as_deref() == Some("OK") {
                self.acknowledged.store(row + 1, Ordering::SeqCst);
            } else {
                database = None;
            }
            drop(writer);
            thread::sleep(Duration::from_millis(if database.is_some() { 1 } else { 20 }));
        }
    }

    /// Connects and checks that no row is missing.
    fn connect(&self, sockets: &[PathBuf], rows: u64) -> Option<Database> {
        let mut database = Database::connect(sockets)?;
        let found: u64 = database.query(&["DBSIZE"])?.parse().ok()?;
        if found < rows {
            let violation = format!("a database with {found} rows, and {rows} were acknowledged");
            self.violations.lock().expect("a lock").push(violation);
        }
        Some(database)
    }

    fn watch(&self, lab: &Path) {
        while !self.should_stop.load(Ordering::SeqCst) {
            let servers = servers(lab);
            if servers.len() > 1 {
                let violation = format!("there are {} databases: {servers:?}", servers.len());
                self.violations.lock().expect("a lock").push(violation);
            }
            thread::sleep(Duration::from_millis(20));
        }
    }
}
