//! A stack backup holds one moment of an application, and failures leave it running.

mod faults;

use std::fs;

use serde_json::Value;

use crate::project::Project;

/// `app` adds a file and then has `db` add its row. The slow dump would expose a missing pause.
const STACK: &str = r#"
x-schedule: &schedule
  bramble.backup: "@yearly"
  bramble.backup.to: "board1/backups:"
  bramble.backup.keep: "2"
services:
  db:
    image: busybox
    command: [nc, -ll, -p, "80", -e, sh, -c, "echo row >> /db/rows; echo ok"]
    volumes: ["rows:/db"]
    deploy:
      placement: {constraints: [node.hostname==DATABASE_NODE]}
      labels:
        <<: *schedule
        bramble.backup.command: "while test -e /db/hang; do sleep 1; done | cat; sleep 1; echo; cat /db/rows; sleep 1"
        bramble.backup.restore: "tail -n +2 > /db/rows"
        bramble.backup.timeout: 8s
  app:
    image: busybox
    command: [sh, -c, "while echo file >> /photos/list; do until nc db 80 -e grep -q ok; do sleep 1; done; usleep 100000; done"]
    volumes: ["photos:/photos", "./pages:/pages:ro"]
    secrets: [token]
    deploy:
      placement: {constraints: [node.hostname==APPLICATION_NODE]}
      labels: *schedule
volumes: {rows: {}, photos: {}}
secrets: {token: {file: token}}
"#;
const TARGET: &str = "../1/data/volumes/backups/data";

/// The stack `shop`, and the nodes of its services.
pub(crate) struct Shop<'a> {
    project: &'a Project,
    database: u8,
    application: u8,
}

impl<'a> Shop<'a> {
    pub(crate) fn deploy(project: &'a Project, database: u8, application: u8) -> Self {
        let stack = STACK.replace("DATABASE_NODE", &format!("board{database}"));
        project.write(
            "shop/compose.yml",
            &stack.replace("APPLICATION_NODE", &format!("board{application}")),
        );
        project.write("shop/pages/index", "welcome");
        project.write("shop/token", "secret");
        project.run("bramble stack deploy -c shop/compose.yml shop");
        let shop = Self { project, database, application };
        shop.await_progress();
        shop
    }

    pub(crate) fn set_hanging(&self, is_hanging: bool) {
        let command = if is_hanging { "touch" } else { "rm" };
        self.project
            .run(&format!("{command} ../{}/data/volumes/shop_rows/data/hang", self.database));
    }

    pub(crate) fn await_progress(&self) {
        let lab = &self.project.lab;
        let rows =
            lab.directory().join(format!("{}/data/volumes/shop_rows/data/rows", self.database));
        let size = || fs::metadata(&rows).map_or(0, |file| file.len());
        let before = size();
        lab.wait("the application adds rows", || size() > before + 8);
    }

    fn is_paused(&self) -> bool {
        let marks = self.project.lab.directory().join(format!("{}/paused", self.application));
        fs::read_dir(marks).is_ok_and(|mut entries| entries.next().is_some())
    }
}

fn manifest(project: &Project, backup: &str) -> Value {
    serde_json::from_str(&project.run(&format!("cat {TARGET}/{backup}.stack.json"))).unwrap()
}

fn file_of(manifest: &Value, volume: &str) -> String {
    let mut volumes = manifest["Contents"]["Volumes"].as_array().unwrap().iter();
    let entry = volumes.find(|entry| entry["Name"] == volume).unwrap();
    format!("{TARGET}/{}", entry["File"].as_str().unwrap())
}

/// The decompressed contents of a file, as text.
fn read(project: &Project, path: &str) -> String {
    let file = fs::File::open(project.run(&format!("realpath {path}"))).unwrap();
    std::io::read_to_string(bramble_images::decompressed(file).unwrap()).unwrap()
}

#[track_caller]
fn assert_consistent(project: &Project, backup: &str) {
    let manifest = manifest(project, backup);
    let count = |volume, line| read(project, &file_of(&manifest, volume)).matches(line).count();
    let (rows, files) = (count("shop_rows", "row\n"), count("shop_photos", "file\n"));
    assert!(rows > 0 && (rows..=rows + 1).contains(&files), "{rows} rows and {files} files");
}

#[tier::core]
fn rows_and_files_on_two_nodes_agree_and_only_complete_backups_are_listed() {
    let project = Project::new(2);
    let shop = Shop::deploy(&project, 1, 2);
    project.refused("bramble stack backup nothing", "not found");
    project.refused("bramble stack backup shop --to /no/such/disk", "mounted");
    let first = project.run("bramble stack backup shop");
    assert_consistent(&project, &first);
    let saved = manifest(&project, &first);
    assert!(file_of(&saved, "shop_rows").ends_with(".dump.zst"));
    assert_eq!(saved["Spec"]["Secrets"][0]["Data"], "c2VjcmV0");
    assert_eq!(project.run(&format!("stat -c %a {TARGET}/*.json | uniq")), "600");

    project.run("for run in 1 2 3; do bramble volume backup shop_photos --now || exit; done");
    assert_consistent(&project, &first);
    shop.set_hanging(true);
    project.refused("bramble stack backup shop", "wrote nothing for 8s");
    shop.await_progress();
    project.await_output("echo left: $(bramble exec shop_db ps | grep -c ' cat$')", "left: 0");
    shop.set_hanging(false);
    let newest = || project.run("bramble stack backups shop -q | head -1");
    assert_eq!(newest(), first);

    let client = project.run("bramble stack backup shop > /dev/null 2>&1 & echo $!");
    project.lab.wait("the application is paused", || shop.is_paused());
    project.run(&format!("kill {client}"));
    project.lab.wait("the backup outlives its client", || newest() != first);
    let second = newest();
    assert_consistent(&project, &second);

    project.run("bramble stack stop shop");
    project.lab.wait("the database stops", || project.lab.container_processes(1).is_empty());
    assert!(
        !project.lab.get(1, "/bramble/storage").unwrap().to_string().contains(r#""IsDumped":true"#)
    );
    project.refused("bramble volume backup shop_rows --to rows.dump.zst", "is saved as files");
    let third = project.run("bramble stack backup shop");
    let rows = file_of(&manifest(&project, &third), "shop_rows");
    assert!(rows.ends_with(".tar.zst") && read(&project, &rows).contains("row\n"));
    project.run("bramble stack rm shop");
    let list = "bramble stack backups --from board1/backups: -q";
    assert_eq!(project.run(list), format!("{third}\n{second}"));
    assert_eq!(project.run(&format!("ls {TARGET}/image-* | wc -l")), "2");
    assert_eq!(project.run("bramble volume backups shop_photos -q | wc -l"), "2");
    project.run(&format!("truncate -s -1 {rows}"));
    assert_eq!(project.run(list), second);
}

#[tier::core]
fn a_dump_never_replaces_files_that_it_cannot_restore() {
    let (project, disk) = (Project::new(1), tempfile::tempdir().unwrap());
    let file = disk.path().join("settings").display().to_string();
    fs::write(&file, "").unwrap();
    let stack = format!(
        "version: '3.8'
services:
  app:
    image: busybox
    command: sh -c 'echo precious > /photos/a; echo edited > /file; sleep 1d'
    volumes: ['photos:/photos', '{file}:/file']
  db:
    image: busybox
    command: sh -c 'echo committed > /db/a; sleep 1d'
    volumes: ['rows:/db', 'photos:/photos:ro']
    deploy: {{labels: {{bramble.backup.command: echo dumped}}}}
volumes: {{rows: {{}}, photos: {{}}}}"
    );
    project.write("plain.yml", &stack);
    project.run("docker stack deploy --resolve-image never -c plain.yml shop");
    project.await_output(
        &format!("cat {file} ../1/data/volumes/shop_rows/data/a"),
        "edited\ncommitted",
    );
    assert_eq!(project.run("bramble volume backup shop_photos --to - | tar xO"), "precious");
    assert_eq!(project.run(&format!("bramble volume backup {file} --to - | tar t")), "settings");
    project.refused("bramble stack backup shop", "--to");
    let saved = manifest(&project, &project.run("bramble stack backup shop --to backups:"));
    for (volume, text) in
        [("shop_photos", "precious"), ("shop_rows", "committed"), (&file, "edited")]
    {
        assert!(read(&project, &file_of(&saved, volume)).contains(text), "{volume}");
    }
    assert_eq!(read(&project, &format!("{TARGET}/*.dump.zst")), "dumped\n");
    project.run(
        "docker service update -q --label-add bramble.backup.command=false \
         --label-add bramble.backup=@yearly --label-add bramble.backup.to=other: shop_db",
    );
    project.refused("bramble volume backup shop_rows --now", "its files were saved, but");
    assert!(project.run("bramble volume backups shop_rows -q --from other:").ends_with(".tar.zst"));
    assert_eq!(
        saved["Spec"]["Services"][0]["TaskTemplate"]["Networks"][0]["Target"],
        "shop_default"
    );
}
