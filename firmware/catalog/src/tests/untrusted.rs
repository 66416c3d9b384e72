//! Tests of the restrictions on untrusted stores.

use serde_json::json;

use super::*;
use crate::{ENTRIES, ENTRY_BYTES, read_details, read_index};

#[test]
fn references_to_anything_outside_the_stack_are_refused_by_name() {
    for (keys, rest, cause) in [
        ("", "include: [/etc/a.yaml]", "include:"),
        ("extends: {file: /a, service: b}", "", "web.extends"),
        ("<<: {env_file: /etc/a}", "", "web.env_file"),
        ("label_file: /etc/a", "", "web.label_file"),
        ("build: /", "", "web.build"),
        ("secrets: [s]", "secrets: {s: {file: /etc/a}}", "secrets.s.file"),
        ("secrets: [s]", "secrets: {s: {environment: HOME}}", "secrets.s.environment"),
        ("configs: [s]", "configs: {s: {external: true}}", "configs.s.external"),
        ("volumes: ['vv:/v']", "volumes: {vv: {external: {name: other}}}", "vv.external"),
        ("volumes: ['vv:/v']", "volumes: {vv: {driver_opts: {device: /}}}", "vv.driver_opts"),
        ("networks: [lan]", "networks: {lan: {driver: macvlan}}", "lan.driver"),
        ("volumes_from: ['container:other']", "", "web.volumes_from"),
        ("network_mode: 'container:other'", "", "web.network_mode"),
        ("volumes_from: [added]", "", "web.volumes_from"),
        ("network_mode: other_default", "", "web.network_mode"),
        ("volumes: ['./a/../../other:/v']", "", "outside"),
        ("volumes: ['~/.ssh:/v']", "", "outside"),
        ("volumes: ['/DATA/${X}:/v']", "", "invalid path"),
        ("volumes: ['/tmp/{{.Node.ID}}:/v']", "", "invalid path"),
        ("volumes: [{type: volume, target: '/etc:/v'}]", "", "invalid path"),
        ("devices: ['/dev/null:/a /dev/sda']", "", "invalid device"),
        ("user: '${X}'", "", "web.user"),
        ("command: \"\\ufdd0X\\ufdd0\"", "", "U+FDD0"),
        ("", "---\nservices: {web: {privileged: true}}", "one YAML document"),
        ("", &"#".repeat(ENTRY_BYTES), "more than"),
    ] {
        let error = Entry::read((single(keys) + rest).as_bytes()).expect_err(cause);
        assert!(error.to_string().contains(cause), "{cause}: {error}");
    }
}

#[test]
fn access_to_a_node_needs_consent_however_it_is_written() {
    for (keys, ids) in [
        ("privileged: '${X:-yes}'", &["privileged"][..]),
        ("cap_add: [cap_sys_admin, CHOWN]", &["capability:SYS_ADMIN"]),
        ("security_opt: ['seccomp=unconfined']", &["unconfined"]),
        ("network_mode: host, pid: host, ipc: host", &["host-ipc", "host-network", "host-pid"]),
        ("volumes: ['/var//run/docker.sock:/s:ro']", &["api-socket"]),
        ("volumes: ['/:/host:ro']", &["api-socket", "mount:/:ro"]),
        ("volumes: ['/DATA/AppData/a/../../../etc:/e']", &["mount:/etc"]),
    ] {
        let refused = convert(&single(keys), &Answers::default(), &Facts::default());
        let Err(ConvertError::ConsentRequired(missing)) = refused else { panic!("{keys}") };
        assert_eq!(Vec::from_iter(missing.iter().map(|it| it.id.as_str())), ids);
        convert(&single(keys), &allowing(ids), &Facts::default()).expect(keys);
    }
}

#[test]
fn labels_names_and_variables_reach_nothing_else() {
    let text = single(
        "labels: {bramble.ingress.public: foreign}, deploy: {labels: {bramble.devices: foreign}}, \
         logging: {driver: syslog, options: {tag: foreign}}, volumes: ['vv:/v', './.env:/e'], \
         networks: [net], environment: [USER, 'A=${HOME}', 'B=$${HOME}']",
    ) + "volumes: {vv: {name: foreign, labels: {bramble.path: foreign}}}\nnetworks: {net: {name: foreign, external: true}}";
    let mut stack = by_default(&text);
    assert!(!stack.sources.compose.contains("foreign"), "{}", stack.sources.compose);
    assert_eq!(mounted(&stack), ["app-vv:/v", "./.env-data:/e"]);
    stack.sources.environment.extend(["HOME", "USER"].map(|it| (it.into(), "root".into())));
    assert_eq!(service(&stack, "web")["environment"], json!({"A": "", "B": "${HOME}"}));
}

#[test]
fn only_the_path_that_the_administrator_named_is_bound() {
    let text = single("volumes: ['/DATA/Media:/media', '/DATA/Media/link:/link']");
    let locations = [("/DATA/Media".into(), "/mnt/films".into())].into();
    let stack =
        convert(&text, &Answers { locations, ..Answers::default() }, &Facts::default()).unwrap();
    assert_eq!(mounted(&stack), ["/mnt/films:/media", "./link:/link"]);
    assert_note(&stack, "/DATA/Media/link is kept separately");
}

#[test]
fn a_broken_listing_hides_only_itself() {
    let good = json!({"id": "org.Good", "title": "a\u{1b}\nb", "compose_url": "/a.yml", "icon": "//other/i", "architectures": ["arm64"]});
    let mut apps = vec![json!(7), good.clone(), good, json!({"id": "a/b", "compose_url": "a"})];
    apps.extend(
        ["../a", "/%2e%2e/a", "file:///a", "//host/a", "a?b", ""]
            .map(|it| json!({"id": "bad", "compose_url": it})),
    );
    let index = read_index(json!({"apps": apps}).to_string().as_bytes()).unwrap();
    let [only] = &index.listings[..] else { panic!("{index:?}") };
    assert_eq!(
        [&only.name(), &only.title, &only.icon, &only.compose_path],
        ["good", "a b", "", "a.yml"]
    );
    assert!(only.runs_on("aarch64") && !only.runs_on("x86_64"));
    assert_eq!(index.hidden.len(), 9);
    let error =
        read_index(json!({"apps": vec![0; ENTRIES + 1]}).to_string().as_bytes()).unwrap_err();
    assert!(error.to_string().contains("10000 entries"), "{error}");
    let details = read_details(
        br#"{"website": "javascript:x", "tips": {"before_install": {"en_US": "Hi"}}}"#,
    )
    .unwrap();
    assert_eq!([details.website, details.tips], ["", "Hi"]);
}
