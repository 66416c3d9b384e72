//! Off-site backups with the restic release of the default image.

mod faults;
mod groups;
mod rest;
pub(crate) mod server;
pub(crate) mod site;

use rustix::fs::{XattrFlags, getxattr, setxattr};

use self::site::{REPOSITORY, Site};

const STACK: &str = "
services:
  app:
    image: shop
    volumes: ['data:/data', './config:/config']
    secrets: [token]
volumes: {data: {}}
secrets: {token: {file: token}}
";
const FILL: &str = "cd /data; mkdir empty; head -c 2000000 /dev/urandom > photo; echo x > 'é [*]'
    ln photo link; ln -s nowhere dangling; mkfifo pipe; chown -h 70:71 . photo dangling
    chmod 4750 photo; chmod 710 .; echo edited > /config/settings";
const DESCRIBE: &str = "find /data /config -exec stat -c '%N %u:%g %a %h %F' {} + | sort
    stat -c %y /data/photo; sha256sum /data/photo; cat /config/settings /run/secrets/token /built";

/// Deploys and fills the stack `shop`, and returns a description of its data.
fn deploy_shop(site: &Site) -> String {
    let project = &site.project;
    project.write("own/Dockerfile", "FROM busybox\nRUN echo here > /built\n");
    project.write("own/compose.yml", STACK);
    project.write("own/config/settings", "delivered\n");
    project.write("own/token", "secret\n");
    project.run("docker build -t shop own && docker rmi busybox base && bramble stack deploy -c own/compose.yml shop");
    site.exec("shop_app", FILL);
    let photo = site.file("shop_app", "shop_data", "photo");
    setxattr(photo, "user.album", b"summer\0\xff", XattrFlags::empty()).unwrap();
    site.exec("shop_app", DESCRIBE)
}

fn assert_shop(site: &Site, expected: &str) {
    assert_eq!(site.exec("shop_app", DESCRIBE), expected);
    let (photo, mut value) = (site.file("shop_app", "shop_data", "photo"), [0; 16]);
    let length = getxattr(photo, "user.album", &mut value[..]).unwrap();
    assert_eq!(&value[..length], b"summer\0\xff");
}

fn offsite(verb: &str) -> String {
    format!("bramble offsite {verb} {REPOSITORY} --key-file disk/key")
}

#[tier::core]
fn the_address_the_credentials_and_the_key_restore_a_destroyed_cluster() {
    let disk = tempfile::tempdir().unwrap();
    let old = Site::new(1, disk.path());
    let expected = deploy_shop(&old);
    old.project.run(&offsite("enable"));
    old.project.run("docker volume create later && docker image prune -af");
    let rehearsal = old.project.run("bramble rehearse --lose board1");
    let line = |name: &str| rehearsal.lines().rfind(|line| line.contains(name)).unwrap();
    assert!(line("shop_data").contains(" in sftp:"), "{rehearsal}");
    assert!(line("later").contains("no known backup"), "{rehearsal}");
    assert!(old.project.run("docker image ls").contains("restic"));
    drop(old);

    let new = Site::new(1, disk.path());
    new.project.run("bramble cluster recovery-key wrong");
    let wrong = format!("bramble offsite restore {REPOSITORY} --key-file wrong");
    new.project.refused(&wrong, "the recovery key does not open this repository");
    assert_eq!(new.project.run("docker service ls -q; docker volume ls -q"), "");
    new.project.run(&offsite("restore"));
    assert_shop(&new, &expected);
}
