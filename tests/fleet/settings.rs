//! The cluster's settings: the MQTT broker, the time zone and the check for OS updates.

use crate::{lab::all_output, project::Project, telemetry::Broker};

/// The node states that a broker has retained.
fn reports(project: &Project, arguments: &str) -> String {
    let mut client = project.lab.on_node(1, "mosquitto_sub");
    client.args(["-W", "1", "-t", "bramble/board/+/state"]).args(arguments.split(' '));
    all_output(&client.output().unwrap())
}

fn await_reports(project: &Project, arguments: &str, nodes: &[u8]) {
    project.lab.wait(&format!("nodes {nodes:?} report to {arguments}"), || {
        let states = reports(project, arguments);
        nodes.iter().all(|node| states.contains(&format!("\"hostname\":\"board{node}\"")))
    });
}

#[tier::core]
fn all_nodes_follow_the_clusters_broker_unless_their_file_names_one() {
    let project = Project::new(3);
    let (lab, login) = (&project.lab, "-h 10.67.0.3 -u home -P sesame42");
    lab.configure(2, |text| text + "\n[mqtt]\nurl = 'mqtt://10.67.0.3:1884'\n");
    lab.wait_until_ready();
    project.run("docker node demote board3 && mosquitto_passwd -b -c ../users home sesame42");
    let users = lab.directory().join("users");
    let _broker =
        Broker::with(lab, &format!("allow_anonymous false\npassword_file {}\n", users.display()));
    let daemons = [1, 3].map(|node| lab.daemon(node));
    let set = "bramble settings set mqtt.url=mqtt://10.67.0.3 mqtt.username=home";
    project.await_output(&format!("{set} mqtt.password=wrong"), "takes precedence on board2");
    let has_warning =
        || lab.get(3, "/bramble/board").unwrap()["problems"].to_string().contains("MQTT broker");
    lab.wait("the worker reports the refused login", has_warning);

    project.run("echo sesame42 | bramble settings set --password-stdin");
    await_reports(&project, login, &[1, 3]);
    let states = reports(&project, login);
    assert!(
        states.contains("\"role\":\"worker\"") && !states.contains("\"hostname\":\"board2\""),
        "{states}"
    );
    lab.wait("the warning ends", || !has_warning());
    let output = project.run("bramble settings ls && docker info -f '{{json .}}'")
        + &lab.get(3, "/bramble/settings").unwrap().to_string();
    assert!(!(output + &lab.diagnostics()).contains("sesame42"));

    project.run("bramble settings reset mqtt");
    let availability = format!("{login} -t bramble/board/+/availability");
    lab.wait("both nodes disconnect", || {
        reports(&project, &availability).matches("offline").count() >= 2
    });
    assert_eq!([1, 3].map(|node| lab.daemon(node)), daemons);
}

mod extended {
    use std::{fs, io::Cursor, process::Child};

    use bramble_update::Index;
    use minisign::KeyPair;

    use super::{Project, await_reports};
    use crate::{dashboard::browse, telemetry::MOSQUITTO};

    struct Server(Child);

    impl Drop for Server {
        fn drop(&mut self) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }

    /// Serves `index`, which the nodes trust, and invalid variants of it, on node 1's port 8000.
    fn serve_index(project: &Project, nodes: u8) -> Server {
        let KeyPair { pk, sk } =
            KeyPair::generate_unencrypted_keypair(minisign::KeyAlgorithm::Ed25519).unwrap();
        for node in 1..=nodes {
            project.write(&format!("../{node}/trust/it.pub"), &pk.to_box().unwrap().into_string());
        }
        let index = Index {
            version: "9.1.0".parse().unwrap(),
            notes: "<b>Fixes</b>".to_owned(),
            boards: [].into(),
        };
        let sign = |bytes: &[u8]| {
            Ok(minisign::sign(None, &sk, Cursor::new(bytes), None, None).unwrap().into_string())
        };
        let index = index.write(sign).unwrap();
        project.write("www/index", &index);
        project.write("www/altered", &index.replace("9.1.0", "9.2.0"));
        project.write("www/large", &(index + &" ".repeat(Index::BYTES_MAX)));
        project.write("www/portal", "<html>Sign in");
        let mut server = project.lab.on_node(1, "busybox");
        server
            .args(["httpd", "-f", "-p", "8000"])
            .current_dir(project.lab.directory().join("project/www"));
        Server(server.spawn().unwrap())
    }

    #[tier::deep]
    fn the_leader_retries_and_verifies_the_update_index() {
        let project = Project::new(2);
        project.refused("bramble os check", "no update index is set");
        for node in 1..=2 {
            let channel = project.lab.directory().join(format!("{node}/channel"));
            fs::write(channel, "http://10.67.0.1:8000/index\n").unwrap();
        }
        let set = "bramble settings set updates.url=http://10.67.0.1:8000";
        project.run(&format!("{set}/index"));
        project.await_output("bramble os check --cached", "cannot reach the server");
        let _server = serve_index(&project, 2);
        project.await_output("bramble os check --cached", "9.1.0");
        for (file, error) in [
            ("altered", "not signed"),
            ("large", "larger than"),
            ("portal", "not a Bramble"),
            ("none", "status 404"),
        ] {
            project.refused(&format!("{set}/{file} && bramble os check"), error);
            assert!(project.lab.get(2, "/bramble/os/updates").unwrap()["version"].is_null());
        }
        project.run("bramble settings set updates.url= updates.check=false");
        project.await_output("bramble os check --cached", "8000/index");
        assert!(project.run("sleep 3 && bramble os check --cached").contains("unknown"));
        assert!(project.run("bramble os check").contains("9.1.0"));
    }

    #[tier::deep]
    fn jobs_and_backups_follow_the_clusters_time_zone() {
        let project = Project::new(1);
        project.refused("bramble settings set time.zone=Mars/Olympus", "IANA name");
        assert_eq!(
            project.run("bramble settings set time.zone=asia/tokyo"),
            "time.zone=Asia/Tokyo"
        );
        // After the first backup, which starts within a minute.
        let cron = project.run("TZ=JST-9 date -d '+135 seconds' '+%M %H * * *'");
        project.run(&format!(
            "docker volume create --label 'bramble.backup={cron}' --label bramble.backup.to=store: data &&
             docker volume create store && docker run --rm -v data:/data busybox touch /data/file &&
             bramble service create -d --name job --mode replicated-job --schedule '{cron}' busybox true"
        ));
        let backups = "docker run --rm -v store:/store busybox find /store -name '*.tar*' | wc -l";
        project.await_output("docker service ps job", "Complete");
        project.await_output(backups, "2");
        project.run("bramble settings set time.zone=Asia/Shanghai");
        project.await_output("bramble why job", "runs again in 24 h");
        assert_eq!(project.run("docker service ps -q job | wc -l"), "1");
    }

    #[tier::deep]
    fn the_dashboard_sets_the_zone_the_builtin_broker_and_the_index() {
        let project = Project::new(2);
        project.run(MOSQUITTO);
        let _server = serve_index(&project, 2);
        browse(&project.lab, "cluster_settings.py", &[]);
        await_reports(&project, "-h 10.67.0.2 -u home -P sesame42", &[1, 2]);
        project.run("bramble settings set mqtt.password=changed43");
        await_reports(&project, "-h 10.67.0.2 -u home -P changed43", &[1, 2]);

        project.lab.configure(2, |text| {
            text + "\n[mqtt]\nbroker = 'builtin'\nusername = 'a'\npassword = 'b'\n"
        });
        project.await_output("bramble settings ls", "takes precedence on board2");
        project.refused("bramble settings set mqtt.password=other", "board2 already configures");
    }
}
