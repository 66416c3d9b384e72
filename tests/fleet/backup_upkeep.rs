//! Repositories are verified, repaired and pruned.

use std::fs;

use crate::project::Project;

const PROBLEMS: &str = "bramble problems 2>&1 || true";
const BACK_UP: &str = "bramble volume backup photos --now";

/// Starts the service `app`, whose volume `photos` is backed up to a repository in `target`.
fn start_app(project: &Project, target: &str) {
    project.run(&format!(
        "docker service create --detach --name app --stop-signal KILL --mount src=photos,dst=/data \
         --label bramble.backup=@yearly --label bramble.backup.to={target} \
         --label bramble.backup.format=repository --label bramble.backup.keep=5,12m \
         busybox sleep 9999"
    ));
    project.await_output("bramble exec app echo is-up", "is-up");
}

/// Replaces the photo, and returns its checksum.
fn write_photo(project: &Project, bytes: u64) -> String {
    let script = format!("head -c {bytes} /dev/urandom > /data/cat.jpg; md5sum /data/cat.jpg");
    project.run(&format!("bramble exec app sh -c '{script}'"))
}

fn restored_checksum(project: &Project, backup: &str) -> String {
    project.run(&format!("bramble volume restore copy --backup {backup}"));
    project.run("docker run --rm -v copy:/data busybox md5sum /data/cat.jpg")
}

fn newest_backup(project: &Project) -> String {
    project.run("bramble volume backups -q photos | head -n 1")
}

#[tier::core]
fn damage_is_reported_until_a_backup_has_repaired_it() {
    let project = Project::new(1);
    start_app(&project, "vault:");
    let checksum = write_photo(&project, 300_000);
    project.run(BACK_UP);
    let old = newest_backup(&project);
    let vault = project.lab.directory().join("1/data/volumes/vault/data");
    let pack = project.run(&format!("find {} -type f -size +200k", vault.display()));
    let mut bytes = fs::read(&pack).unwrap();
    bytes[1_000] ^= 1;
    fs::write(&pack, bytes).unwrap();

    project.refused("bramble volume verify-backups photos", "damaged file: /cat.jpg");
    project.await_output(PROBLEMS, "/cat.jpg");
    assert!(project.run(PROBLEMS).contains(&old));
    project.run(BACK_UP);
    project.lab.wait("the problem ends", || !project.run(PROBLEMS).contains("damaged"));
    assert_eq!(restored_checksum(&project, &old), checksum);
    project.run("bramble volume verify-backups photos");
}

#[tier::core]
fn irreparable_damage_is_reported_until_it_is_accepted() {
    let project = Project::new(1);
    start_app(&project, "vault:");
    let lose_photo = "find ../1/data/volumes/vault/data -type f -size +200k -delete";
    write_photo(&project, 300_000);
    project.run(BACK_UP);
    let old = newest_backup(&project);
    project.run(lose_photo);
    let checksum = write_photo(&project, 300_000);
    project.run(BACK_UP);
    project.refused("bramble volume verify-backups photos", "--accept");

    let remedy = "bramble volume verify-backups --accept photos";
    project.await_output(PROBLEMS, remedy);
    project.run(remedy);
    project.lab.wait("the problem ends", || !project.run(PROBLEMS).contains("damaged"));
    assert!(project.run("bramble volume verify-backups photos").contains(&old));
    assert_eq!(restored_checksum(&project, &newest_backup(&project)), checksum);

    project.run(lose_photo);
    project.refused("bramble volume verify-backups photos", "damaged file: /cat.jpg");
}

mod extended {
    use super::{BACK_UP, PROBLEMS, newest_backup, restored_checksum, start_app, write_photo};
    use crate::project::Project;

    #[tier::deep]
    fn a_small_target_is_verified_and_gives_up_its_oldest_backups() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().display().to_string();
        let project = Project::new(1);
        let on_node = format!("nsenter --mount --target {}", project.lab.supervisor(1));
        project.run(&format!("{on_node} mount -t tmpfs -o size=32m none {target}"));
        start_app(&project, &target);
        let mut backups = Vec::new();
        // Two photos leave less than the reserve and the margin, which are 4.8 MiB. Only the monthly
        // tier keeps the first one.
        for number in 0..6 {
            if number < 2 {
                write_photo(&project, 14_400_000);
            }
            project.run(BACK_UP);
            backups.push(newest_backup(&project));
        }
        project.await_output(PROBLEMS, "Old backups of photos were given up");
        let health = format!("{on_node} sh -c 'cat {target}/*.restic/bramble/health.json'");
        project.await_output(&health, "\"verified_at\":1");
        let free = format!("{on_node} df --output=avail -k {target} | tail -n 1");
        project.lab.wait("there is room", || project.run(&free).parse::<u64>().unwrap() > 7_500);

        let listed = project.run("bramble volume backups -q photos");
        assert!(!listed.contains(&backups[0]), "{listed}");
        assert!(backups[3..].iter().all(|backup| listed.contains(backup)), "{listed}");
        let checksum = write_photo(&project, 3_600_000);
        project.run(BACK_UP);
        assert_eq!(restored_checksum(&project, &newest_backup(&project)), checksum);
        project.run("bramble volume verify-backups photos");
    }
}
