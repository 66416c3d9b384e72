//! Help, suggestions, former names and `stack restart`.

use std::process::Command;

use crate::{
    lab::{all_output, binary},
    project::Project,
};

/// The longest list of commands under one heading, including `help`.
const MAX_LIST: usize = 11;

/// Both services record their starts. `db` is slow, and `web` stays down after a crash.
const COMPOSE: &str = "
services:
  db:
    image: busybox
    container_name: postgres
    command: sh -c 'echo opening; sleep 1; echo db >>/data/log; touch /tmp/up; sleep 1d'
    healthcheck: {test: test -e /tmp/up, interval: 200ms, retries: 300}
    volumes: [data:/data]
    deploy: {update_config: {monitor: 1s}}
  web:
    image: busybox
    command: sh -c 'echo web >>/data/log; until test -e /tmp/crash; do sleep 0.1; done; sleep 1; exit 1'
    depends_on: {db: {condition: service_healthy}}
    volumes: [data:/data]
    deploy: {update_config: {monitor: 1s}, restart_policy: {delay: 1h}}
volumes: {data: {}}
";

fn help(line: &str) -> String {
    all_output(
        &Command::new(binary()).args(line.split_whitespace()).arg("--help").output().unwrap(),
    )
}

#[tier::wide]
fn every_long_command_list_is_grouped_and_no_help_has_a_former_name() {
    assert!(help("").contains("<COMMAND>\n\nEveryday commands:\n  app "), "{}", help(""));
    let mut pending = vec![String::new()];
    while let Some(line) = pending.pop() {
        let text = help(&line);
        assert!(text.contains(&format!("Usage: bramble{line}")), "{line}: {text}");
        for word in [
            "Other commands:",
            "BOARD",
            " board",
            "--board",
            "by-hand",
            "shared-address",
            "cluster access",
            " admit ",
            "send-only",
        ] {
            assert!(!text.contains(word), "`{word}` in: {text}");
        }
        let sections = text.split("\n\n").skip_while(|it| !it.starts_with("Usage:")).skip(1);
        for section in
            sections.take_while(|it| !it.starts_with("Options:") && !it.starts_with("Arguments:"))
        {
            let names = section.lines().filter_map(|it| it.strip_prefix("  ")?.split(' ').next());
            let names = Vec::from_iter(names.filter(|name| !name.is_empty()));
            assert!(names.len() <= MAX_LIST, "group the commands of `bramble{line}`");
            pending
                .extend(names.iter().filter(|it| **it != "help").map(|it| format!("{line} {it}")));
        }
    }
}

#[tier::core]
fn former_names_are_aliases() {
    for (former, current) in [
        ("board", "hardware"),
        ("cluster access add", "cluster credential add"),
        ("node admit", "node approve"),
        ("cluster update --shared-address 10.0.0.9", "cluster update --floating-ip 10.0.0.9"),
        ("os update -b a --board b --send-only", "os update --node a --node b --stage-only"),
        ("lab up --boards 2 --by-hand", "lab up --nodes 2 --standalone"),
        ("demo --boards 2", "demo --nodes 2"),
    ] {
        assert!(!help(current).starts_with("error"), "{current}");
        assert_eq!(help(former), help(current));
    }
}

#[tier::wide]
fn a_mistyped_command_flag_or_value_gets_a_suggestion() {
    for (line, suggestion) in [
        ("stakc", "exists: 'stack'"),
        ("borad", "exists: 'hardware'"),
        ("deploy", "exists: 'stack deploy'"),
        ("delpoy", "exists: 'stack deploy'"),
        ("stack restrat", "exists: 'restart'"),
        ("volume sl", "exists: 'ls'"),
        ("stack deploy --prnue", "exists: '--prune'"),
        ("node update --availability=drian", "exists: 'drain'"),
    ] {
        assert!(help(line).contains(suggestion), "{line}: {}", help(line));
    }
}

fn shop(nodes: u8) -> Project {
    let project = Project::new(nodes);
    project.write("compose.yaml", COMPOSE);
    project.run("bramble stack deploy shop");
    project
}

#[tier::wide]
fn a_restart_revives_services_in_order_with_the_same_image_and_revision() {
    let project = shop(1);
    project.write("newer/Dockerfile", "FROM busybox\nRUN touch /newer");
    project.run("docker build -t busybox newer && bramble exec shop_web touch /tmp/crash");
    project.await_output("bramble service ps shop_web", "Failed");
    project.run("bramble stack restart shop");
    project.run("bramble stack stop shop && bramble stack restart shop");
    project.await_output("bramble exec postgres wc -l /data/log", "6");
    assert_eq!(project.run("bramble exec postgres cat /data/log"), ["db\nweb"; 3].join("\n"));
    project.run(
        "bramble exec shop_web test ! -e /newer && bramble stack diff --resolve-image never shop",
    );
    assert_eq!(project.run("bramble stack history --format '{{.Revision}}' shop"), "1");
}

mod extended {
    use super::{COMPOSE, all_output, shop};

    #[tier::deep]
    fn a_restart_does_not_disturb_an_operation() {
        for (command, message) in
            [("deploy --rollback", "still being deployed"), ("update --yes", "operation")]
        {
            let project = shop(1);
            project
                .write("compose.yaml", &COMPOSE.replace("opening; sleep 1", "opening; sleep 1d"));
            project.run(&format!("bramble stack {command} -c compose.yaml --detach shop"));
            project.refused("bramble stack restart shop", message);
        }
    }

    #[tier::deep]
    fn familiar_names_are_accepted_and_mistyped_ones_get_a_suggestion() {
        let mut project = shop(2);
        project.run("bramble ingress config --image busybox");
        project.run("bramble service update -d --label-add bramble.ingress=shop.local:80 shop_web");
        project.run("echo x | bramble secret create token && echo x | bramble config create site");
        project.run(
            "bramble cluster credential add laptop --out laptop && bramble node rename self attic",
        );
        for node in [1, 2] {
            project.node = node;
            project.run(
                "bramble exec postgres test -e /tmp/up && bramble logs postgres | grep opening",
            );
        }
        project.await_output("bramble why shop_data", "Volume shop_data is ready on");
        project.await_output("bramble why shop.local", "Route shop.local to shop_web:80 is");
        project.refused("bramble stack deploy other.yml", "use `-c other.yml`");
        let mistyped = "bramble why absent.$(docker service ps -q shop_web | head -c 3)";
        project.refused(mistyped, "absent.");
        let mut failures = Vec::new();
        for (commands, typo, meant) in [
            (
                "stack restart,stack stop,stack rm,stack ps,stack services,stack logs",
                "shpo",
                "shop",
            ),
            (
                "stack history,stack rollback,stack export,stack update,stack updates",
                "shpo",
                "shop",
            ),
            (
                "stack backup,stack protect,stack checkpoint,stack auto-update,why,logs",
                "Shop",
                "shop",
            ),
            ("service ps,service inspect,service restart,service rm,logs,why", "web", "shop_web"),
            ("logs,why,task inspect", "shop_wbe.1", "shop_web.1"),
            ("logs,why", "postgers", "postgres"),
            (
                "volume inspect,volume rm,volume backup,volume replicate,why",
                "shop_dta",
                "shop_data",
            ),
            (
                "node inspect,node ps,node logs,volume ls --node,rehearse --lose,why",
                "atic",
                "attic",
            ),
            ("volume move shop_data,image ls --node", "atic", "attic"),
            ("why", "shop.locl", "shop.local"),
            ("network inspect,network rm", "shop_defualt", "shop_default"),
            ("secret rm", "tokne", "token"),
            ("config inspect", "stie", "site"),
            ("image inspect", "busybx", "busybox:latest"),
            ("cluster credential rm", "labtop", "laptop"),
        ] {
            for command in commands.split(',') {
                let output = all_output(&project.shell(&format!("bramble {command} {typo}")));
                if !output.contains(&format!("Did you mean `{meant}`?")) {
                    failures.push(format!("{command}: {output}"));
                }
            }
        }
        assert!(failures.is_empty(), "{failures:#?}");
        project.refused("bramble stack restart shop_web", "bramble service restart shop_web");
        project.refused("bramble settings set timezone=UTC", "`timezone`");
        project.refused("bramble exec postgers true", "Did you mean `postgres`?");
        for line in ["bramble why unrelated", "docker service rm shop_wbe"] {
            assert!(!project.refused(line, "not found").contains("Did you mean"));
        }
    }
}

#[tier::wide]
fn a_closed_pipe_does_not_interrupt_a_deployment() {
    let project = Project::new(1);
    project.write("compose.yaml", "services: {app: {image: busybox, hostname: 'app${UNSET}'}}");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut deploy = project.command("bramble");
    deploy.args(["stack", "deploy", "shop"]).stdout(writer.try_clone().unwrap()).stderr(writer);
    assert!(deploy.status().unwrap().success());
    assert_eq!(project.run("bramble exec shop_app hostname"), "app");
}
