//! `bramble stack update` loses no acknowledged write, whatever the new version does.

mod extended;
mod journal;

use self::journal::Journal;
use crate::project::Project;

const UPDATE: &str = "bramble stack update journal --yes --monitor 3s";
const RESTORED: &str = "the previous images and data were restored";

#[tier::core]
fn a_crashing_version_is_undone_and_a_working_one_can_be() {
    let journal = Journal::deploy(Project::new(1));
    let project = &journal.project;
    journal.publish("crashes");
    let output = journal.write_during(|| project.refused(UPDATE, RESTORED));
    assert!(output.contains("journal_app exited 3 times"), "{output}");
    assert_eq!(journal.audit(), 1);
    project.refused("bramble stack rollback journal --with-data --yes", "no checkpoint");

    let (version, earlier) = (journal.publish("works"), journal.acknowledged.lock().unwrap().len());
    journal.write_during(|| project.run(UPDATE));
    assert_eq!(journal.audit(), version);

    let newest = *journal.entries("sqlite").last().unwrap();
    project.run("docker system prune --all --force");
    project.refused("bramble stack rollback journal --with-data", "--yes");
    let output = project.run("bramble stack rollback journal --with-data --yes 2>&1");
    assert!(output.contains("added or changed, are in volume journal_data.newer-"), "{output}");
    journal.acknowledged.lock().unwrap().truncate(earlier);
    assert_eq!(journal.audit(), 1);
    assert!(!journal.entries("sqlite").contains(&newest));
    let kept = format!(
        "sqlite3 ../1/data/volumes/journal_data.newer-*/data/journal.db 'select max(entry) from v{version}'"
    );
    assert_eq!(project.run(&kept), newest.to_string());
    assert_eq!(project.run("bramble trash ls --format '{{.Cause}}'"), "rollback\nfailed-update");
    project.run("bramble trash empty --yes");
    assert_eq!(project.run(&kept), newest.to_string());
    assert_eq!(project.run("ls ../1/data/volumes | grep -c '^+' || true"), "0");
}
