//! A NAS beside the cluster: avahi, dnsmasq, mosquitto and registries with self-signed certificates.

use std::{
    fs,
    process::{Child, Stdio},
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::registry;

use crate::{
    computer::{Computer, ip},
    lab::{Lab, all_output},
};

struct Nas {
    computer: Computer,
    servers: Vec<Child>,
}

impl Nas {
    fn start(lab: &Lab) -> Self {
        let mut nas = Self { computer: Computer::attach(lab), servers: Vec::new() };
        let directory = nas.computer.directory.clone();
        fs::create_dir_all(&directory).unwrap();
        for name in ["trusted", "unknown"] {
            assert!(nas.run(&format!(
                "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                 -subj /CN=nas.local -keyout {name}.key -out {name}.pem"
            )));
        }
        let avahi = "[server]\nhost-name=nas\nenable-dbus=no\n";
        fs::write(directory.join("avahi.conf"), avahi).unwrap();
        // The mount hides avahi's socket from the node's C library.
        nas.serve(
            "unshare --mount sh -c 'mkdir -p /run/avahi-daemon && mount -t tmpfs none /run/avahi-daemon && \
             exec avahi-daemon --no-drop-root --no-chroot -f $PWD/avahi.conf'",
        );
        nas.serve(
            "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ \
             --host-record=unicast.local,10.67.0.200,2001:db8::200",
        );
        let mosquitto = "user root\nallow_anonymous true\nlistener 1883 127.0.0.1\n\
                         listener 8883\ncertfile trusted.pem\nkeyfile trusted.key\n";
        fs::write(directory.join("mosquitto.conf"), mosquitto).unwrap();
        nas.serve("mosquitto -c mosquitto.conf");
        for (port, name) in [(443, Some("unknown")), (5001, Some("trusted")), (5002, None)] {
            let tls =
                name.map(|it| format!("  tls:\n    certificate: {it}.pem\n    key: {it}.key\n"));
            let file = registry::configure(
                &directory,
                &format!("0.0.0.0:{port}"),
                &tls.unwrap_or_default(),
            );
            fs::rename(file, directory.join(format!("{port}.yml"))).unwrap();
            nas.serve(&format!("docker-registry serve {port}.yml 2>/dev/null"));
        }
        nas
    }

    fn serve(&mut self, line: &str) {
        let mut shell = self.computer.command("sh");
        shell.current_dir(&self.computer.directory).arg("-c").arg(format!("exec {line}"));
        self.servers.push(shell.stdout(Stdio::null()).spawn().unwrap());
    }

    fn run(&self, line: &str) -> bool {
        let mut shell = self.computer.command("sh");
        let output =
            shell.current_dir(&self.computer.directory).args(["-c", line]).output().unwrap();
        println!("{}", all_output(&output));
        output.status.success()
    }

    /// Pushes an image with a file of `bytes` bytes. The registries share their storage.
    fn push(&self, lab: &Lab, name: &str, bytes: usize) {
        let content = self.computer.directory.join(name);
        fs::write(&content, vec![1; bytes]).unwrap();
        let archive = fs::File::create(content.with_extension("tar")).unwrap();
        ImageBuilder::new()
            .file("file", FileContent::Copy(content), 0o644)
            .write_archive(&name.parse().unwrap(), archive)
            .unwrap();
        let copy = format!(
            "skopeo --insecure-policy copy --dest-tls-verify=false oci-archive:{name}.tar \
             docker://127.0.0.1:5002/{name}"
        );
        lab.wait("the registry accepts an image", || self.run(&copy));
    }
}

impl Drop for Nas {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

#[tier::wide]
fn a_node_reaches_self_signed_servers_by_local_names() {
    let lab = Lab::up(1);
    let nas = Nas::start(&lab);
    nas.push(&lab, "small", 1);
    nas.push(&lab, "large", 2 << 20);
    let ca = nas.computer.directory.join("trusted.pem");
    lab.configure(1, |text| {
        format!(
            "{text}\n[mqtt]\nurl = 'mqtts://nas.local'\nca = {ca:?}\n[images]\nca = {ca:?}\n\
             insecure_registries = ['unicast.local', 'nas.local:5002']\nmax_unpacked_size = '1MiB'\n"
        )
    });
    lab.wait_until_ready();
    let resolvers = nas.computer.directory.join("resolv.conf");
    fs::write(&resolvers, "nameserver 10.67.0.200\n").unwrap();
    assert!(nas.run(&format!(
        "nsenter --target {} --mount --pid mount --bind {resolvers:?} /etc/resolv.conf",
        lab.supervisor(1)
    )));
    lab.wait("the node reports to the broker", || {
        nas.run("mosquitto_sub -h 127.0.0.1 -t 'bramble/#' -C 1 -W 2")
    });

    // Packets to the IPv6 address of `unicast.local` vanish.
    for line in [
        "address add 2001:db8::1/64 dev eth0 nodad",
        "neighbour add 2001:db8::200 lladdr 02:00:00:00:de:ad dev eth0",
    ] {
        ip(&lab.network(1), &line.split(' ').collect::<Vec<_>>());
    }
    for registry in ["nas.local:5001", "nas.local:5002", "unicast.local"] {
        lab.docker(1, &["pull", &format!("{registry}/small")]);
    }
    for (image, reason) in [
        ("nas.local/small", "invalid peer certificate"),
        ("nas.local:5001/large", "max_unpacked_size"),
    ] {
        let output = lab.try_docker(1, &["pull", image]);
        assert!(
            !output.status.success() && all_output(&output).contains(reason),
            "{}",
            all_output(&output)
        );
    }
}
