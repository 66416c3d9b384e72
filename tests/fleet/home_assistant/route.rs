//! A real Home Assistant on the host network is reachable through its route on every node.

use std::{env, path::Path};

use crate::ingress::fixture::{FLOATING, Home};

const MANUAL: &str = include_str!("../../../docs/ingress.md");
const URL: &str = "http://homeassistant.local/auth/providers";

#[tier::deep]
fn home_assistant_accepts_every_proxy_when_configured_as_in_the_manual() {
    let python = env::var("BRAMBLE_HOME_ASSISTANT").expect("use `tests/run home-assistant`");
    let installation = Path::new(&python).ancestors().nth(2).unwrap().to_str().unwrap();
    let home = Home::new(3);
    let project = &home.project;
    project.write("config/serve.py", include_str!("../../home_assistant/serve.py"));
    project.write("config/configuration.yaml", "http: {}");
    let paths =
        [installation, "/usr", "/lib", "/lib64"].into_iter().filter(|it| Path::new(it).exists());
    let mounts = Vec::from_iter(paths.map(|it| format!("--mount type=bind,src={it},dst={it},ro")));
    project.run(&format!(
        "docker service create -d --name ha --network host --constraint node.hostname==board2 \
         -l bramble.ingress=homeassistant.local:8123 --mount type=bind,src=$PWD/config,dst=/config \
         {} busybox {python} /config/serve.py",
        mounts.join(" ")
    ));
    project.await_output("docker service logs ha", "started");
    home.await_page(1, URL, "[400]");

    let settings = MANUAL
        .split("```")
        .filter_map(|block| block.strip_prefix("yaml\n"))
        .find(|it| it.starts_with("http:"))
        .unwrap();
    let source = project.run("bramble ingress ls --format {{.ProxySource}}");
    assert!(settings.contains(&format!("[{source}]")), "the manual lacks the default, {source}");
    project.write("config/configuration.yaml", settings);
    project.run("docker service update -d --force ha");
    home.floating_ip_holder();
    for host in [1, 2, 3, FLOATING] {
        home.await_page(host, URL, "Home Assistant Local");
    }
    let header = ["-H", "X-Forwarded-For: 192.168.1.5"];
    let direct = home.get(2, "http://homeassistant.local:8123/auth/providers", &header);
    assert!(direct.ends_with("[400]"), "{direct}");
}
