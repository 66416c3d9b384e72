//! Power cuts during an image pull, build or push. Every listed image must be intact afterwards,
//! and a retry must succeed.
//!
//! `BRAMBLE_IMAGE_CUTS` sets the number of cuts; `BRAMBLE_IMAGE_CUTS_SEED` replays their timing.

use std::{
    fs::{self, File},
    io::{BufWriter, Read},
    path::{Path, PathBuf},
    process::{Child, Output, Stdio},
    time::Duration,
};

use bramble_cluster::Platform;
use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::{figures, registry};

use crate::{
    command::{all_output, in_namespace, run, test_input, try_run, wait_for},
    computer::{ADMIN_CONFIG, Computer},
    machine::{BOOT, Machine},
    one_board::BOOTSTRAPPING,
    rng::{Rng, fresh_seed},
    segment::Segment,
};

/// The soak test, `tests/run image-cuts`, uses 100.
const CUTS: u32 = 1;
/// The time window for power cuts. An emulated board receives the image in about three seconds.
const CUT_WINDOW: Duration = Duration::from_secs(4);
/// The size of an image's incompressible content.
const CONTENT_BYTES: u64 = 8 << 20;
/// The address of the segment's registry.
const REGISTRY: &str = "10.77.0.1:5000";
const TIMEOUT: Duration = Duration::from_secs(200);

/// How an image reaches the node.
#[derive(Debug, Clone, Copy)]
enum Transfer {
    Pull,
    Push,
    Build,
}

/// A client computer and its target node.
struct Client {
    computer: Computer,
    board: String,
}

#[tier::deep]
fn every_image_is_intact_after_a_power_cut_during_a_transfer() {
    let cuts = figures::length("BRAMBLE_IMAGE_CUTS", CUTS);
    let seed = figures::length("BRAMBLE_IMAGE_CUTS_SEED", fresh_seed());
    println!("{cuts} cuts, BRAMBLE_IMAGE_CUTS_SEED={seed}");
    let mut rng = Rng(seed);
    let segment = Segment::new();
    let registry = Registry::start(&segment);
    let mut board = Machine::parallel(&segment, 1);
    board.card().configure(&format!(
        "[cluster]\nkey = \"{}\"\n[images]\ninsecure_registries = [\"{REGISTRY}\"]\n{ADMIN_CONFIG}",
        segment.key()
    ));
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let computer = Computer::new(&segment);
    let client = Client { computer, board: board.address() };
    client.computer.log_in(&format!("https://{}", client.board));
    registry.take(&client.write("base"), "base");
    client.docker_with_retry(&["pull", "--quiet", &format!("{REGISTRY}/base:1")]);

    let first = usize::try_from(rng.below(3)).expect("a small number");
    for cut in 1..=cuts {
        let method = [Transfer::Pull, Transfer::Push, Transfer::Build][(first + cut as usize) % 3];
        let name = format!("image{cut}");
        let archive = client.write(&name);
        if matches!(method, Transfer::Pull) {
            registry.take(&archive, &name);
        }
        let delay = rng.within(CUT_WINDOW);
        std::thread::scope(|scope| {
            // The client would otherwise wait for the powered-off node.
            let transfer = scope.spawn(|| client.transfer(method, &name, &archive, delay));
            std::thread::sleep(delay);
            board.cut_power();
            transfer.join().expect("the client exits");
        });
        board.boot();
        let listing = client.images();
        println!("cut {cut}, {delay:?} into a {method:?}: {listing:?}");
        assert!(
            listing.iter().any(|it| it.contains("base")),
            "an earlier image is missing: {listing:?}"
        );
        for image in &listing {
            client.check(image);
        }
        let retry = client.transfer(method, &name, &archive, TIMEOUT);
        assert!(retry.status.success(), "{method:?} again: {}", all_output(&retry));
        let image = client.images().into_iter().find(|it| it.contains(&name));
        let image = image.expect("the image has arrived");
        client.check(&image);
        client.docker_with_retry(&["rmi", &image]);
        fs::remove_file(archive).expect("remove the file");
    }
    board.cut_power();
    assert_eq!(board.card().check_data(), Ok(()), "the file system is intact");
}

impl Client {
    fn docker(&self, arguments: &[&str]) -> Output {
        let host = format!("tcp://{}:2376", self.board);
        self.computer.run("docker", &[&["-H", &host], arguments].concat())
    }

    /// Retries until the freshly booted node responds.
    fn docker_with_retry(&self, arguments: &[&str]) -> String {
        let mut output_text = String::new();
        wait_for(&format!("docker {arguments:?}"), TIMEOUT, String::new, || {
            let output = self.docker(arguments);
            output_text = all_output(&output);
            output.status.success()
        });
        output_text
    }

    /// Writes an image that checks itself when it runs.
    fn write(&self, name: &str) -> PathBuf {
        let data = self.random(name);
        let checksum = run("md5sum", &[text(&data)]);
        let checksum =
            format!("{}  /data\n", checksum.split_whitespace().next().expect("a checksum"));
        let image = ImageBuilder::new()
            .platform(Platform { os: "linux".to_owned(), architecture: "arm64".to_owned() })
            .file("/busybox", FileContent::Copy(test_input("BRAMBLE_BUSYBOX_ARM64")), 0o755)
            .file("/data", FileContent::Copy(data.clone()), 0o644)
            .file("/sum", FileContent::Bytes(checksum.into_bytes()), 0o644)
            .command(["/busybox", "md5sum", "-c", "/sum"]);
        let archive = self.computer.directory.join(format!("{name}.tar"));
        let file = BufWriter::new(File::create(&archive).expect("create the file"));
        let reference = format!("{name}:1").parse().expect("a name");
        image.write_archive(&reference, file).expect("the archive is written");
        fs::remove_file(data).expect("remove the file");
        archive
    }

    fn random(&self, name: &str) -> PathBuf {
        let path = self.computer.directory.join(format!("{name}.data"));
        let mut random = File::open("/dev/urandom").expect("open the file").take(CONTENT_BYTES);
        let mut file = File::create(&path).expect("create the file");
        std::io::copy(&mut random, &mut file).expect("copy the data");
        path
    }

    /// Pulls, pushes or builds an image, with a timeout.
    fn transfer(&self, method: Transfer, name: &str, archive: &Path, timeout: Duration) -> Output {
        let seconds = format!("{:.3}", timeout.as_secs_f64().max(0.001));
        let limit = ["--signal=KILL", &seconds];
        let host = format!("tcp://{}:2376", self.board);
        match method {
            Transfer::Pull => {
                let image = format!("{REGISTRY}/{name}:1");
                let pull = ["docker", "-H", &host, "pull", "--quiet", &image];
                self.computer.run("timeout", &[&limit[..], &pull].concat())
            }
            Transfer::Push => {
                let certificates = self.computer.directory.join("registry");
                let from = format!("oci-archive:{}", archive.display());
                let to = format!("docker://{}:7500/{name}:1", self.board);
                let push = ["skopeo", "--insecure-policy", "copy", "--dest-cert-dir"];
                let rest = [text(&certificates), &from, &to];
                self.computer.run("timeout", &[&limit[..], &push, &rest].concat())
            }
            Transfer::Build => {
                let directory = self.computer.directory.join(name);
                fs::create_dir_all(&directory).expect("create the directory");
                if !directory.join("data").exists() {
                    fs::rename(self.random(name), directory.join("data")).expect("rename the file");
                    let steps = "COPY data /data\nRUN [\"/busybox\", \"sh\", \"-c\", \
                                 \"/busybox md5sum /data > /sum\"]\n";
                    let dockerfile = format!("FROM {REGISTRY}/base:1\n{steps}");
                    fs::write(directory.join("Dockerfile"), dockerfile).expect("write the file");
                }
                let build = ["env", "DOCKER_BUILDKIT=0", "docker", "-H", &host, "build", "-t"];
                let rest = [name, text(&directory)];
                self.computer.run("timeout", &[&limit[..], &build, &rest].concat())
            }
        }
    }

    /// The names of all images that the node lists.
    fn images(&self) -> Vec<String> {
        let listing =
            self.docker_with_retry(&["image", "ls", "--format", "{{.Repository}}:{{.Tag}}"]);
        listing.lines().filter(|name| !name.contains("<none>")).map(str::to_owned).collect()
    }

    /// Checks that the image runs with intact files and that its blobs match their digests.
    fn check(&self, image: &str) {
        let output = self.docker_with_retry(&["run", "--rm", "--network", "none", image]);
        assert!(output.contains("/data: OK"), "{image}: {output}");
        let directory = self.computer.directory.join("saved");
        fs::create_dir_all(&directory).expect("create the directory");
        let archive = directory.join("image.tar");
        self.docker_with_retry(&["save", "--output", text(&archive), image]);
        run("tar", &["-xf", text(&archive), "-C", text(&directory)]);
        let script = "cd \"$0\"/blobs/sha256 && for blob in *; do echo \"$blob  $blob\"; done | sha256sum --check --quiet";
        let checked = try_run("sh", &["-c", script, text(&directory)]);
        assert!(checked.status.success(), "{image}: {}", all_output(&checked));
        fs::remove_dir_all(directory).expect("remove the directory");
    }
}

/// Debian's registry, on the segment.
struct Registry {
    server: Child,
    namespace: String,
}

impl Registry {
    fn start(segment: &Segment) -> Self {
        let config = registry::configure(segment.directory(), REGISTRY, "");
        let mut server = in_namespace(segment.namespace(), "KILL", "docker-registry");
        server.arg("serve").arg(&config).stdin(Stdio::null());
        let server = server.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let server = server.expect("docker-registry is installed (tests/run installs it)");
        Self { server, namespace: segment.namespace().to_owned() }
    }

    fn take(&self, archive: &Path, name: &str) {
        let (from, to) =
            (format!("oci-archive:{}", archive.display()), format!("docker://{REGISTRY}/{name}:1"));
        wait_for("the registry accepts an image", TIMEOUT, String::new, || {
            let mut copy = in_namespace(&self.namespace, "KILL", "skopeo");
            copy.args(["--insecure-policy", "copy", "--dest-tls-verify=false", &from, &to]);
            copy.output().expect("skopeo is installed (tests/run installs it)").status.success()
        });
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}
