//! Encrypted backups, and their restore on a new cluster.

mod extended {
    use std::path::Path;

    use crate::project::Project;

    /// Every private value starts with `canary.`, which no Base64 text contains by chance.
    const STACK: &str = "
services:
  app:
    image: busybox
    environment: {PASSWORD: canary.variable}
    volumes: ['data:/data', './site:/site:ro']
    secrets: [token]
    deploy: {labels: {bramble.backup.format: repository}}
volumes: {data: {labels: {note: canary.label}}}
secrets: {token: {file: token}}
";
    const ADVICE: &str = "bramble protection unlock --key-file";

    /// A cluster whose shell sees `disk` under that name.
    fn cluster(disk: &Path) -> Project {
        let project = Project::new(1);
        project.run(&format!("ln -s {} disk", disk.display()));
        project
    }

    /// Backs up to `fresh` with the key, and to `used` before and after the key is set. Returns the
    /// name of the backup from before.
    fn back_up(disk: &Path) -> String {
        let project = cluster(disk);
        let save = |directory: &str| {
            project.run(&format!("bramble stack backup shop --to {}/{directory}", disk.display()))
        };
        project.write("own/compose.yml", STACK);
        project.write("own/site/index", "canary.page\n");
        project.write("own/token", "canary.secret\n");
        project.run("mkdir disk/fresh disk/used && bramble stack deploy -c own/compose.yml shop");
        project.run("bramble exec shop_app sh -c 'echo canary.early > /data/row'");
        let early = save("used");
        project.run("grep -F canary.variable disk/used/*.stack.json");
        assert!(project.run("bramble protection ls 2>&1").contains("are not encrypted"));

        project.run("bramble cluster recovery-key disk/key");
        project.run("bramble protection encrypt --key-file disk/key");
        assert!(project.run("bramble protection ls 2>&1").contains("are encrypted"));
        project.run("bramble exec shop_app sh -c 'echo canary.row > /data/row'");
        save("used");
        save("fresh");
        let leaks = "grep -rlF -e canary. -e blobs/sha256 -f disk/key disk/fresh disk/used/*.json";
        assert_eq!(project.run(&format!("{leaks}; test $? -lt 2")), "");
        // Compression alone could hide the values.
        assert_eq!(project.run("find disk/fresh -name '*.zst' -o -name '*.oci.tar'"), "");
        early
    }

    #[tier::deep]
    fn a_new_cluster_restores_encrypted_backups_only_with_their_key() {
        let directory = tempfile::tempdir().unwrap();
        let early = back_up(directory.path());
        let project = cluster(directory.path());
        let disk = directory.path().display();
        let restore = format!("bramble stack restore shop --from {disk}/fresh");
        let restore_volume =
            format!("bramble volume restore shop_data --latest --from {disk}/used");
        project.refused(&restore, ADVICE);
        project.run("bramble cluster recovery-key wrong");
        project.run("bramble protection unlock --key-file wrong");
        project.refused(&restore, ADVICE);
        project.refused(&restore_volume, ADVICE);
        assert_eq!(project.run("docker service ls -q"), "");

        project.run("bramble protection unlock --key-file disk/key");
        let file = project.run(&format!("bramble volume backups -q --from {disk}/fresh"));
        project.run(&format!("bramble volume restore copy --backup {file} --from {disk}/fresh"));
        assert_eq!(
            project.run("docker run --rm -v copy:/data busybox cat /data/row"),
            "canary.row"
        );
        project.run(&restore);
        let read = "echo $PASSWORD $(cat /data/row /site/index /run/secrets/token)";
        let restored = project.run(&format!("bramble exec shop_app sh -c '{read}'"));
        assert_eq!(restored, "canary.variable canary.row canary.page canary.secret");
        let options = format!("--overwrite --from {disk}/used --backup {early}");
        project.run(&format!("bramble stack restore shop {options}"));
        assert_eq!(project.run("bramble exec shop_app cat /data/row"), "canary.early");
    }
}
