//! A stack of two services whose backups go to repositories.

use std::fs;

use crate::project::Project;

/// While `app` is busy, it adds a line to its log and then has `db` do the same. A restart ends
/// that. There is no schedule, so a test sees only its own backups.
const STACK: &str = r#"
services:
  db:
    image: busybox
    command: [nc, -ll, -p, "80", -e, sh, -c, "echo row >> /data/log; echo ok"]
    volumes: ["rows:/data"]
    deploy:
      placement: {constraints: [node.hostname==DATABASE_NODE]}
      labels:
        bramble.backup.format: repository
        DUMP_LABELS
  app:
    image: busybox
    command:
      - sh
      - -c
      - |
        until test -e /dev/shm/busy; do usleep 100000; done
        while echo file >> /data/log; do
          until nc db 80 -e grep -q ok; do usleep 200000; done
          usleep 10000
        done
    volumes: ["photos:/data"]
    deploy:
      placement: {constraints: [node.hostname==APPLICATION_NODE]}
      labels: {bramble.backup.format: repository}
volumes: {rows: {}, photos: {}}
"#;
const DUMP_LABELS: &str = r#"
        bramble.backup.command: "while test -e /data/hang; do sleep 1; done; cat /data/log"
        bramble.backup.restore: "cat > /data/log"
        bramble.backup.timeout: 1h"#;
pub(super) const PHOTO_BYTES: u64 = 1 << 20;

/// The nodes of the services and of the target.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) database: u8,
    pub(super) application: u8,
    pub(super) target: u8,
    pub(super) has_dump: bool,
}

pub(super) const ONE_NODE: Layout =
    Layout { database: 1, application: 1, target: 1, has_dump: false };
pub(super) const TWO_NODES: Layout = Layout { application: 2, ..ONE_NODE };

/// The stack `shop`. The shell sees the volumes as `rows`, `photos` and `backups`, and has the
/// original of `photos/album/photo` as `photo`.
pub(super) struct Shop<'a> {
    pub(super) project: &'a Project,
    pub(super) layout: Layout,
    pub(super) location: String,
}

impl<'a> Shop<'a> {
    pub(super) fn deploy(project: &'a Project, layout: Layout) -> Self {
        let Layout { database, application, target, has_dump } = layout;
        let stack = STACK
            .replace("DATABASE_NODE", &format!("board{database}"))
            .replace("APPLICATION_NODE", &format!("board{application}"))
            .replace("DUMP_LABELS", if has_dump { DUMP_LABELS } else { "" });
        project.write("own/compose.yml", &stack);
        project.run(&format!(
            "set -e
             bramble stack deploy -c own/compose.yml shop
             ln -sT ../{database}/data/volumes/shop_rows/data rows
             ln -sT ../{application}/data/volumes/shop_photos/data photos
             ln -sT ../{target}/data/volumes/backups/data backups
             head -c {PHOTO_BYTES} /dev/urandom > photo
             mkdir photos/album
             cp photo photos/album/
             echo first | tee rows/log photos/log"
        ));
        Self { project, layout, location: format!("board{target}/backups:") }
    }

    pub(super) fn start_writing(&self) {
        self.project.run("bramble exec shop_app touch /dev/shm/busy");
        self.await_progress();
    }

    pub(super) fn await_progress(&self) {
        let rows = || self.project.run("cat rows/log").lines().count();
        let before = rows();
        self.project.lab.wait("the application adds rows", || rows() > before + 2);
    }

    /// Returns the name of the new stack backup.
    #[track_caller]
    pub(super) fn back_up(&self) -> String {
        self.project.run(&format!("bramble stack backup shop --to {}", self.location))
    }

    /// Runs a `bramble` command that reads from the target.
    #[track_caller]
    pub(super) fn read(&self, command: &str) -> String {
        self.project.run(&format!("bramble {command} --from {}", self.location))
    }

    #[track_caller]
    pub(super) fn restore(&self, backup: &str) {
        self.read(&format!("stack restore shop --overwrite --backup {backup}"));
    }

    /// The size of both repositories.
    #[track_caller]
    pub(super) fn stored_bytes(&self) -> u64 {
        let find = "find backups/shop_rows-*.restic backups/shop_photos-*.restic \
                    -name locks -prune -o -type f -printf '%s\\n'";
        self.project.run(find).lines().map(|size| size.parse::<u64>().unwrap()).sum()
    }

    pub(super) fn is_paused(&self) -> bool {
        let markers = format!("{}/paused", self.layout.application);
        let markers = fs::read_dir(self.project.lab.directory().join(markers));
        markers.is_ok_and(|mut entries| entries.next().is_some())
    }
}

/// Requires that the two logs are from one moment after the writing started.
#[track_caller]
pub(super) fn assert_one_moment(rows: &str, files: &str) {
    let rows = rows.lines().count();
    let files = files.lines().count();
    assert!(rows > 1 && (rows..=rows + 1).contains(&files), "{rows} rows and {files} files");
}
