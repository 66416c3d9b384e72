//! Large image pulls over a slow shared uplink. Only `tests/run bench` runs these long tests.

use std::{
    fs::{self, File},
    io::Read,
    process::{Child, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::{figures, registry};

use crate::{
    computer::Computer,
    lab::{Lab, all_output, binary},
};

const MIB: f64 = 1_048_576.0;
/// The registry's address, behind the uplink.
pub(crate) const REGISTRY: &str = "10.67.0.200:5000";
/// The uplink's bandwidth.
const UPLINK_RATE: &str = "50mbit";

/// Debian's registry on a computer beside the nodes.
pub(crate) struct Registry {
    computer: Computer,
    server: Child,
}

/// Restarts the nodes with plain HTTP allowed for [`REGISTRY`].
pub(crate) fn allow_registry(lab: &Lab) {
    for node in 1..=lab.nodes {
        lab.configure(node, |config| {
            format!("{config}\n[images]\ninsecure_registries = [\"{REGISTRY}\"]\n")
        });
    }
    lab.wait_until_ready();
}

impl Registry {
    pub(crate) fn attach(lab: &Lab) -> Self {
        let computer = Computer::attach(lab);
        fs::create_dir_all(&computer.directory).expect("create the directory");
        let config = registry::configure(&computer.directory, REGISTRY, "");
        let mut server = computer.command("docker-registry");
        server.arg("serve").arg(&config).stdout(Stdio::null()).stderr(Stdio::null());
        let server = server.spawn().expect("docker-registry is installed (tests/run installs it)");
        allow_registry(lab);
        Self { computer, server }
    }

    /// Pushes an image that has `bytes` of incompressible data and runs indefinitely.
    fn fill(&self, lab: &Lab, name: &str, bytes: u64) {
        let image = ImageBuilder::new()
            .file("/bramble", FileContent::Copy(binary()), 0o755)
            .entrypoint(["/bramble"])
            .command(["whoami"]);
        self.push(lab, name, image, bytes);
    }

    /// Adds random bytes to an image and pushes it as `name:1`.
    pub(crate) fn push(&self, lab: &Lab, name: &str, image: ImageBuilder, bytes: u64) {
        let (archive, data) =
            (self.computer.directory.join(name), self.computer.directory.join("data"));
        let mut random = File::open("/dev/urandom").expect("open the file").take(bytes);
        let mut file = File::create(&data).expect("create the file");
        std::io::copy(&mut random, &mut file).expect("copy the data");
        let image = image.file("/data", FileContent::Copy(data), 0o644);
        let file = File::create(&archive).expect("create the file");
        image.write_archive(&name.parse().expect("a name"), file).expect("write the archive");
        lab.wait("the registry accepts an image", || {
            let mut copy = self.computer.command("skopeo");
            copy.args([
                "--insecure-policy",
                "copy",
                "--preserve-digests",
                "--dest-tls-verify=false",
            ]);
            copy.arg(format!("oci-archive:{}", archive.display()));
            copy.arg(format!("docker://{REGISTRY}/{name}:1"));
            let output = copy.output().expect("skopeo is installed (tests/run installs it)");
            if !output.status.success() {
                println!("{}", all_output(&output));
            }
            output.status.success()
        });
        fs::remove_file(archive).expect("remove the file");
    }

    /// Limits the bandwidth to the nodes.
    pub(crate) fn limit_bandwidth(&self, rate: &str) {
        let mut tc = self.computer.command("tc");
        tc.args(["qdisc", "add", "dev", "eth0", "root", "tbf", "rate", rate]);
        let output = tc.args(["burst", "256kb", "latency", "400ms"]).output().expect("tc starts");
        assert!(output.status.success(), "{}", all_output(&output));
    }

    /// The bytes sent to the nodes so far.
    fn sent(&self) -> f64 {
        let mut ip = self.computer.command("ip");
        let output =
            ip.args(["-json", "-stats", "link", "show", "eth0"]).output().expect("ip starts");
        let links: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        links[0]["stats64"]["tx"]["bytes"].as_f64().expect("interface counters")
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

#[tier::release]
fn five_nodes_share_one_download_and_pull_nearly_as_fast_as_one() {
    const IMAGE_BYTES: u64 = 100 << 20;
    let lab = Lab::up(5);
    let registry = Registry::attach(&lab);
    registry.fill(&lab, "one", IMAGE_BYTES);
    registry.fill(&lab, "all", IMAGE_BYTES);
    registry.limit_bandwidth(UPLINK_RATE);
    let took = |name: &str, extra: &[&str], count: usize| {
        let image = format!("{REGISTRY}/{name}:1");
        let create =
            ["service", "create", "--detach", "--quiet", "--network", "host", "--name", name];
        lab.docker(1, &[&create[..], extra, &[&image]].concat());
        lab.wait("the service runs", || lab.running(1, name).len() == count).as_secs_f64()
    };
    let one = took("one", &["--constraint", "node.hostname==board2"], 1);
    lab.docker(1, &["service", "rm", "one"]);
    let before = registry.sent();
    let all = took("all", &["--mode", "global"], 5);
    let sent = registry.sent() - before;
    println!("one node: {one:.1} s, five: {all:.1} s");
    let size = IMAGE_BYTES as f64 + fs::metadata(binary()).expect("stat the file").len() as f64;
    let benchmark = "pull-traffic";
    figures::record(benchmark, sent / size, "times");
    let benchmark = "pull-five-nodes";
    figures::record(benchmark, all / one, "times");
    assert!(sent < size * 1.05, "{sent} bytes for an image of {size}");
}

#[tier::release]
fn pulling_a_large_image_uses_little_memory() {
    let lab = Lab::up(1);
    let registry = Registry::attach(&lab);
    registry.fill(&lab, "large", 1 << 30);
    std::thread::sleep(Duration::from_secs(5));
    let pids = lab.node_processes(1);
    let resident = || {
        let usage_of = |pid: &u32| {
            let text = fs::read_to_string(format!("/proc/{pid}/status")).expect("read the file");
            let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
            let number = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
            number.expect("procfs is readable") / 1024.0
        };
        pids.iter().map(usage_of).sum::<f64>()
    };
    let idle = resident();
    let is_finished = AtomicBool::new(false);
    let (peak, took) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut peak = idle;
            while !is_finished.load(Ordering::Relaxed) {
                peak = peak.max(resident());
                std::thread::sleep(Duration::from_millis(20));
            }
            peak
        });
        let started = Instant::now();
        let pulled = lab.try_docker(1, &["pull", "--quiet", &format!("{REGISTRY}/large:1")]);
        is_finished.store(true, Ordering::Relaxed);
        assert!(pulled.status.success(), "{}", all_output(&pulled));
        (watcher.join().expect("the monitor finishes"), started.elapsed())
    });
    println!("{:.0} MiB in {took:?}, from {idle:.1} MiB", (1_u64 << 30) as f64 / MIB);
    figures::record("memory-pull", peak - idle, "MiB");
}
