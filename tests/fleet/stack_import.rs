//! Data that a stack brings along: supplied by mount, or imported from Debian's `dockerd`.

mod extended;
pub(crate) mod old_host;

use serde_json::{Value, json};

use crate::project::Project;

const COMPOSE: &str = "
services:
  app:
    image: busybox
    volumes: [./etc-dnsmasq.d:/conf, named:/named, /anonymous, ./app.db:/app.db, ./app.ini:/app.ini]
volumes: {named: }
";
const CURL: &str = "curl -s --noproxy '*' --unix-socket ${DOCKER_HOST#unix://}";

#[tier::core]
fn supplied_data_is_there_at_the_first_start_and_never_replaces_used_data() {
    let mut project = Project::new(2);
    project.node = 2;
    project.write("shop/compose.yaml", COMPOSE);
    project.write(
        "request",
        &json!({"Compose": COMPOSE, "Files": {"app.db": "", "app.ini": ""}}).to_string(),
    );
    project.run(
        "set -e; touch shop/app.db; mkdir old; echo row > old/file; chown -R 70:71 old; chmod 750 old
         tar -czf contents.tgz -C old .; tar -cf whole.tar old; head -c 1100 whole.tar > cut.tar
         printf 'PK\\003\\004' > old.zip",
    );
    let plan = project.run(&format!(
        "{CURL} -H 'Content-Type: application/json' -d @request 'localhost/bramble/stacks/shop?dry-run=1'"
    ));
    let plan: Value = serde_json::from_str(&plan).unwrap();
    let upload = |target: &str, file: &str, more: &str| {
        let mut volumes = plan["Data"].as_array().expect("a plan with data").iter();
        let url = volumes.find(|it| it["Mounts"][0]["Target"] == target).unwrap()["Upload"]
            .as_str()
            .unwrap();
        project.run(&format!(
            "{CURL} -o /dev/null -w '%{{http_code}}' -T {file} 'localhost{url}{more}'"
        ))
    };
    assert_eq!(upload("/app.db", "old/file", ""), "200");
    assert_eq!(upload("/named", "contents.tgz", ""), "200");
    project.run("echo edited > note; bramble volume cp note shop_named:");
    for (file, more, status) in [
        ("whole.tar", "", "200"),
        ("whole.tar", "&strip=1", "200"),
        ("cut.tar", "", "400"),
        ("old.zip", "", "400"),
        ("contents.tgz", "&strip=1", "400"),
        ("contents.tgz", "&listing=1", "412"),
    ] {
        assert_eq!(upload("/named", file, more), status, "{file}{more}");
    }
    let notes = "for id in $(bramble trash ls -q); do bramble trash cat $id:note || true; done";
    assert_eq!(project.run(notes), "edited", "the trash has the replaced upload");
    let deploy =
        "bramble stack deploy -c shop --data app:/conf=contents.tgz --data app:/app.ini=old/file";
    project.refused(&format!("{deploy} --data app:/typo=old"), "app:/anonymous");
    let output = project.run(&format!("{deploy} --data app:/anonymous=old 2>&1"));
    assert!(!output.contains("empty"), "{output}");
    project.refused(deploy, "already exists");
    assert_eq!(upload("/named", "whole.tar", ""), "409");
    let read = "cat /app.db /app.ini; for it in /conf /named /anonymous; do stat -c %u:%g:%a $it; cat $it/file; done";
    assert_eq!(
        project.run(&format!("bramble exec shop_app.1 sh -c '{read}'")),
        format!("row\nrow{}", "\n70:71:750\nrow".repeat(3))
    );
}
