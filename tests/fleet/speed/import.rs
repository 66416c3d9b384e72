//! An import over TLS, compared with `tar | ssh | tar` between the same two computers.

use std::time::Instant;

use bramble_tests::figures;

use crate::{computer::Computer, stack_import::old_host::OldHost};

const COMPOSE: &str = "services: {app: {image: app, command: sleep 1d, stop_signal: SIGKILL, volumes: [./data:/data]}}";
const CREATE: &str = "mkdir data ../copy; for name in client server; do ssh-keygen -q -t ed25519 -N '' -f $name; done
    echo \"[10.67.0.1]:2022 $(cat server.pub)\" > known; printf 'pi:*:0:0::/:/bin/sh\\nsshd:x:9:9::/:\\n' > passwd
    head -c 2000M /dev/urandom | split -b 4M - data/photo; head -c 40M /dev/urandom | split -b 8K - data/thumbnail
    compose up -d --pull never; sync -f .";
/// Serves one connection, with its own user database and the helper programs of its package.
const SERVER: &str = "unshare --mount sh -ec 'mount -t tmpfs none /run; mkdir /run/sshd; mount --bind passwd /etc/passwd
    mount --bind ${BRAMBLE_SSHD%/sbin/sshd}/lib/openssh /usr/lib/openssh
    exec timeout 120 $BRAMBLE_SSHD -df /dev/null -h $PWD/server -o ListenAddress=10.67.0.1:2022 -o StrictModes=no \
    -o AuthorizedKeysFile=$PWD/client.pub' > log 2>&1 &";
const SSH: &str = "ssh -F /dev/null -i client -o IdentitiesOnly=yes -o UserKnownHostsFile=known -p 2022 pi@10.67.0.1";

#[tier::release]
fn an_import_keeps_up_with_tar_over_ssh() {
    let host = OldHost::new(COMPOSE);
    let (lab, computer) = (&host.project.lab, Computer::attach(&host.project.lab));
    computer.issue_credential(lab, "old", &[]);
    host.run(CREATE);
    host.run(&format!("nsenter --net={} {SERVER}", lab.network(1).display()));
    host.await_output("cat log", "Server listening");
    let time = |script: String| {
        let start = Instant::now();
        host.run(&script);
        start.elapsed().as_secs_f64()
    };
    let enter = format!("nsenter --net={}", computer.network.display());
    let reference = time(format!("tar -cC data . | {enter} {SSH} tar -xC $PWD/../copy"));
    host.run("diff -r data ../copy; rm -r ../copy; sync -f .");
    let ours = time(format!(
        "{enter} $IMPORT -y -H tcp://10.67.0.1:2376 --cert-path {}",
        computer.bundle("old").display()
    ));
    host.run(&format!("diff -r data {}/1/data/volumes/shop.data/data", lab.directory().display()));
    figures::record("import-ratio", ours / reference, "times");
}
