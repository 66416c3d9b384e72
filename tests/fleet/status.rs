//! Every interface shows the same problems, and metrics-only credentials read nothing else.

use std::time::Duration;

use crate::{http::first_line, lab::all_output, project::Project, telemetry::Broker};

#[tier::wide]
fn problems_appear_in_why_top_the_live_view_mqtt_and_metrics() {
    let project = Project::new(3);
    let lab = &project.lab;
    let passwords = lab.directory().join("passwords");
    project.run(&format!("mosquitto_passwd -c -b {} home right", passwords.display()));
    let _broker = Broker::with(lab, &format!("password_file {}\n", passwords.display()));
    // The leader publishes the problems, so it must be the node that reaches the broker.
    project.run("docker node demote board2");
    let mut leader = 0;
    lab.wait("the leader is the only manager", || {
        leader = lab.leader(1).unwrap_or_default();
        let managers = "docker node ls --format '{{if .ManagerStatus}}{{.Hostname}}{{end}}'";
        leader != 2 && all_output(&project.shell(managers)).trim() == format!("board{leader}")
    });
    let refused = if leader == 1 { 3 } else { 1 };
    for (node, rest) in
        [(leader, "'"), (2, ":1884'"), (refused, "'\nusername = 'home'\npassword = 'mistyped'")]
    {
        lab.configure(node, |text| format!("{text}\n[mqtt]\nurl = 'mqtt://10.67.0.3{rest}\n"));
    }
    // A restarted node can still be listed as ready, and a failed pull would use up an attempt.
    lab.wait_until_ready();
    project.run("docker service create -d --name everywhere --mode global busybox");
    project.await_output("docker service ls", "3/3");
    assert_eq!(lab.leader(1), Some(leader));
    let route = ["route", "add", "10.228.200.0/24", "via", "10.67.0.200"];
    assert!(lab.on_node(2, "ip").args(route).status().unwrap().success());
    for service in [
        "loop --restart-delay 100ms busybox sh -c 'sleep 1; exit 3'",
        "spent --restart-delay 100ms --restart-max-attempts 1 busybox sh -c 'exit 7'",
        "db --mount src=data,dst=/data -l bramble.backup=@daily -l bramble.backup.to=absent/backups: busybox",
    ] {
        project.run(&format!("docker service create -d --name {service}"));
    }
    project.await_output("docker service ps db --format '{{.CurrentState}}'", "Running");
    project.refused("bramble volume backup data --now", "absent");
    let mqtt = || {
        let arguments = ["-h", "10.67.0.3", "-C", "1", "-W", "2", "-t", "bramble/cluster/+/state"];
        all_output(&lab.on_node(3, "mosquitto_sub").args(arguments).output().unwrap())
    };
    let live = || {
        let line = first_line(&lab.socket(2), "/bramble/live", Duration::from_secs(5));
        line.unwrap_or_default()["put"]["cluster "].to_string()
    };
    for text in [
        "exits in a row, last exit code 3",
        "has used up its restart attempts (1), last exit code 7",
        "cannot connect to the MQTT broker mqtt://10.67.0.3:1884",
        "NotAuthorized",
        "volume data is not backed up",
        "overlaps 10.228.200.0/24",
    ] {
        project.await_output("bramble why", text);
        project.await_output("bramble top", text);
        lab.wait(&format!("the live view has `{text}`"), || live().contains(text));
        lab.wait(&format!("MQTT has `{text}`"), || mqtt().contains(text));
    }
    assert!(!mqtt().contains("mistyped"));
    project.await_output("bramble why loop", "loop.1  restarted on");
    let scrape =
        format!("curl -s --unix-socket {} http://node/metrics/cluster", lab.socket(1).display());
    for sample in [
        "problem{.*crash_loop.* 1",
        "problem{.*restarts_exhausted.* 1",
        "problem{.*node_warning.*board2.* 1",
        "service_crash_loop_exit_code{.*loop.* 3",
        "board_problems{.*board2.*mqtt.* 1",
        "board_problems{.*board2.*subnets.* [1-9]",
        "backup_failed{.*data.* 1",
    ] {
        project.await_output(&format!("{scrape} | grep '^bramble_{sample}$'"), "bramble_");
    }
    project.run("docker service update -d --args 'sleep 1d' loop");
    let kinds = lab.until("the crash loop ends", || {
        let state: serde_json::Value = serde_json::from_str(&mqtt()).ok()?;
        let kinds = state["problem_kinds"].to_string();
        (!kinds.contains("crash_loop") && !kinds.contains("degraded")).then_some(kinds)
    });
    assert_eq!(kinds, r#"["backup_no_target","node_warning","restarts_exhausted"]"#);
}

#[tier::wide]
fn metrics_credentials_read_nothing_else() {
    let lab = crate::lab::Lab::up(1);
    let (host, directory) = (lab.docker_host(1), lab.directory().join("scraper"));
    let credential = |arguments: &[&str]| {
        let mut command = std::process::Command::new(crate::lab::binary());
        command.env("DOCKER_HOST", &host).args(["cluster", "access"]).args(arguments);
        let output = command.current_dir(lab.directory()).output().unwrap();
        assert!(output.status.success(), "{}", all_output(&output));
        all_output(&output)
    };
    credential(&["add", "scraper", "--out", "scraper", "--metrics-only"]);
    assert!(credential(&["ls"]).contains("metrics"));
    let status = |credentials: &str, target: &str| {
        let curl = "curl -sk -m 10 --noproxy '*' -o /dev/null -w '%{http_code}'";
        let line = format!("{curl} {credentials} https://10.67.0.1:{target}");
        let output = lab.on_node(1, "sh").args(["-c", &line]).current_dir(&directory).output();
        all_output(&output.unwrap()).trim().to_owned()
    };
    let methods = [("--cert cert.pem --key key.pem", "2376"), ("-u any:$(cat token)", "7443/api")];
    for (credentials, base) in methods {
        let get = |path| status(credentials, &format!("{base}{path}"));
        lab.wait("the credentials are accepted", || get("/metrics") == "200");
        assert_eq!([get("/metrics/cluster"), get("/metrics/targets")], ["200"; 2]);
        for path in ["/services", "/v1.47/configs", "/bramble/live", "/bramble/metrics/credentials"]
        {
            assert_eq!(get(path), "403", "{base}{path}");
        }
        assert_eq!(status(credentials, "5000/v2/_catalog"), "401");
    }
    credential(&["rm", "scraper"]);
    for (credentials, base) in methods {
        lab.wait("they are revoked", || status(credentials, &format!("{base}/metrics")) != "200");
    }
}
