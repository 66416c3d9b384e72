//! Loading images and starting replicas, compared with dockerd.

use std::{
    fs::{self, File},
    time::Instant,
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::figures::{self, median};
use flate2::{Compression, write::GzEncoder};

use super::timed;
use crate::{
    computer::Computer,
    dockerd::Dockerd,
    lab::{Lab, binary},
};

const IMAGE_BYTES: usize = 180_000_000;

#[tier::release]
fn loading_a_gzip_archive_is_compared_with_dockerd() {
    let (lab, dockerd) = (Lab::up(1), Dockerd::start());
    let hosts = [lab.docker_host(1), dockerd.host()];
    let archive = lab.directory().join("large.tar.gz");
    // Machine code compresses about as well as a typical image.
    let code = fs::read(binary()).expect("the binary is readable");
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..figures::rounds(3) {
        // Each round has a layer that neither daemon has seen.
        let content = code.iter().copied().cycle().skip(round).take(IMAGE_BYTES).collect();
        let image = ImageBuilder::new().file("/data", FileContent::Bytes(content), 0o644);
        // Debian's dockerd reads only the format of `docker save`, which a third daemon writes.
        let converter = Lab::up(1);
        let plain = converter.directory().join("large.tar").display().to_string();
        let file = File::create(&plain).expect("create the file");
        image.write_archive(&"large".parse().expect("a name"), file).expect("an image");
        converter.docker(1, &["load", "--input", &plain]);
        converter.docker(1, &["save", "--output", &plain, "large"]);
        let file = File::create(&archive).expect("create the file");
        let mut encoder = GzEncoder::new(file, Compression::default());
        std::io::copy(&mut File::open(&plain).expect("open the file"), &mut encoder)
            .expect("a copy");
        drop(converter);
        encoder.finish().expect("the archive is written");
        for (host, times) in hosts.iter().zip(&mut times) {
            times.push(timed(host, &["load", "--input", archive.to_str().expect("a path")]));
            timed(host, &["rmi", "large"]);
        }
    }
    let [bramble, dockerd] = times.map(median);
    figures::record("load-gzip", bramble / dockerd, "times");
}

#[tier::release]
fn starting_fifty_replicas_is_compared_with_dockerd() {
    let lab = Lab::with_whoami(1);
    let computer = Computer::attach(&lab);
    let dockerd = Dockerd::on(&computer);
    let archive = lab.directory().join("saved.tar");
    let archive = archive.to_str().expect("a path");
    lab.docker(1, &["save", "--output", archive, "whoami"]);
    dockerd.docker(&["load", "--input", archive]);
    dockerd.docker(&["swarm", "init", "--advertise-addr", "eth0"]);
    let measure = |docker: &dyn Fn(&[&str]) -> String| {
        let create = "service create --detach --no-resolve-image --name many --replicas 50 whoami";
        let started = Instant::now();
        docker(&create.split(' ').collect::<Vec<_>>());
        lab.wait("fifty replicas run", || docker(&["service", "ls"]).contains("50/50"));
        let seconds = started.elapsed().as_secs_f64();
        docker(&["service", "rm", "many"]);
        lab.wait("the replicas stop", || docker(&["ps", "--quiet"]).is_empty());
        seconds
    };
    let bramble = measure(&|arguments| lab.docker(1, arguments));
    let swarm = measure(&|arguments| dockerd.docker(arguments));
    figures::record("start-50-dockerd", bramble / swarm, "times");
}
