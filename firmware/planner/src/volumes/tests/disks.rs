//! Tasks follow their disks and shares, and never start without them.

use bramble_cluster::{Command, DISKS_LABEL, DiskCommand, DiskSpec};

use super::{Site, with};
use crate::world::id;

pub(super) fn disk(node: Option<u128>, path: &str) -> DiskSpec {
    let node = node.map(|node| (id(node), format!("pi-{node}")));
    DiskSpec { path: path.to_owned(), source: "uuid".to_owned(), node, ..DiskSpec::default() }
}

impl Site {
    pub(super) fn add_disk(&mut self, disk: DiskSpec) {
        let set = DiskCommand::Set { name: "media".to_owned(), disk: Box::new(disk), force: false };
        self.world.apply(vec![Command::Disk(set)]);
    }

    pub(super) fn set_mounted(&mut self, node: u128, is_mounted: bool) {
        let name = self.world.state.disks()["media"].mount_name("media");
        let mut description = self.world.state.node(id(node)).unwrap().description.clone();
        description.engine_labels.remove(DISKS_LABEL);
        description.engine_labels.extend(is_mounted.then(|| (DISKS_LABEL.to_owned(), name)));
        self.world.apply(vec![Command::DescribeNode { id: id(node), description }]);
        self.run();
    }
}

#[test]
fn a_task_runs_only_while_its_disk_is_mounted() {
    for source in ["/mnt/media", "/mnt/media/films:ro", "/mnt"] {
        let mut site = Site::new();
        site.add_disk(disk(Some(3), "/mnt/media"));
        let service = site.deploy(with("player", 1, &[source]));
        for _ in 0..2 {
            assert_eq!(site.nodes(service), [0], "{source}");
            site.assert_says(service, "waits for disk media");
            site.set_mounted(3, true);
            assert_eq!(site.nodes(service), [3], "{source}");
            site.set_mounted(3, false);
        }
    }
}

#[test]
fn a_node_without_its_share_keeps_the_tasks_of_its_other_data_waiting() {
    let mut site = Site::new();
    site.add_disk(disk(None, "/mnt/media"));
    site.put(2, "/opt/player");
    site.set_mounted(1, true);
    let service = site.deploy(with("player", 1, &["/opt/player", "/mnt/media:ro"]));
    assert_eq!(site.nodes(service), [0]);
    site.assert_says(service, "disk media is not mounted");
    site.set_mounted(2, true);
    assert_eq!(site.nodes(service), [2]);
}

#[test]
fn a_disk_hides_no_files_and_no_other_disk() {
    let mut site = Site::new();
    site.put(2, "/srv/photos/2026");
    site.deploy(with("album", 1, &["/srv/photos/2026"]));
    site.add_disk(disk(None, "/mnt/media"));
    let check = |path, force| site.world.state.check_disk("new", &disk(None, path), force);
    assert!(check("/srv/photos", false).unwrap_err().to_string().contains("would be hidden"));
    check("/srv/photos", true).unwrap();
    for path in ["/mnt", "/mnt/media/a", "/", "/dev/x", "mnt/a", "/mnt/a/../b", "/mnt/{{.Node.ID}}"]
    {
        check(path, true).expect_err(path);
    }
}
