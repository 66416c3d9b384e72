//! The real ntfy and Mailpit, on a computer beside the lab.

use std::{
    env, fs,
    process::{Child, Stdio},
};

use serde_json::Value;

use crate::{computer::Computer, lab::Lab, project::Project};

pub(super) const NTFY: &str = "http://10.67.0.200:2586";
/// Adds an email channel, given its server.
pub(super) const ADD_EMAIL: &str =
    "bramble notify add email --to me@example.org -u home --password-stdin";
const CERTIFICATE: &str = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                           -subj /CN=mail -keyout key.pem -out ca.pem";

pub(crate) struct Inbox {
    computer: Computer,
    servers: Vec<Child>,
}

impl Inbox {
    pub(crate) fn start(lab: &Lab) -> Self {
        let mut inbox = Self { computer: Computer::attach(lab), servers: Vec::new() };
        fs::create_dir_all(&inbox.computer.directory).unwrap();
        assert!(inbox.spawn("openssl", CERTIFICATE).wait().unwrap().success());
        fs::write(inbox.computer.directory.join("users"), "home:sesame42\n").unwrap();
        let program = env::var("BRAMBLE_NTFY").expect("BRAMBLE_NTFY: use `tests/run fleet`");
        let options = "serve --listen-http :2586 --visitor-request-limit-exempt-hosts 10.67.0.0/24";
        inbox.servers.push(inbox.spawn(&program, options));
        inbox.start_mailpit(lab, 1025, Some("--smtp-require-starttls"));
        lab.wait("ntfy listens", || inbox.get(&format!("{NTFY}/v1/health")).is_some());
        inbox
    }

    /// Starts a mail server, with its API on the next port. With TLS, it requires a login.
    pub(super) fn start_mailpit(&mut self, lab: &Lab, port: u16, tls: Option<&str>) {
        let program = env::var("BRAMBLE_MAILPIT").expect("BRAMBLE_MAILPIT: use `tests/run fleet`");
        let files = "--smtp-tls-cert ca.pem --smtp-tls-key key.pem --smtp-auth-file users";
        let options = format!(
            "--smtp 0.0.0.0:{port} --listen 0.0.0.0:{} --database {port}.db --smtp-disable-rdns \
             --disable-version-check {}",
            port + 1,
            tls.map(|mode| format!("{mode} {files}")).unwrap_or_default()
        );
        self.servers.push(self.spawn(&program, &options));
        lab.wait("Mailpit listens", || self.mailpit(port, "messages").is_some());
    }

    /// Adds a channel for each server, and sets both delays.
    pub(crate) fn subscribe(&self, project: &Project, delay: &str) {
        let ca = self.computer.directory.join("ca.pem");
        project.run(&format!(
            "bramble settings set notify.delay={delay} notify.resolve-delay={delay} \
             && bramble notify add ntfy {NTFY}/alerts --no-test \
             && echo sesame42 | {ADD_EMAIL} smtp://10.67.0.200:1025 --ca {} --no-test",
            ca.display()
        ));
    }

    /// The messages of the ntfy channel, oldest first.
    pub(crate) fn messages(&self) -> Vec<Value> {
        self.topic("alerts")
    }

    pub(super) fn topic(&self, name: &str) -> Vec<Value> {
        let lines = self.get(&format!("{NTFY}/{name}/json?poll=1")).unwrap();
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub(super) fn mailpit(&self, port: u16, path: &str) -> Option<Value> {
        let url = format!("http://10.67.0.200:{}/api/v1/{path}", port + 1);
        serde_json::from_str(&self.get(&url)?).ok()
    }

    /// The subjects that a mail server has received, oldest first.
    pub(super) fn subjects(&self, port: u16) -> Vec<String> {
        let listing = self.mailpit(port, "messages").unwrap();
        let messages = listing["messages"].as_array().unwrap().iter().rev();
        messages.map(|it| it["Subject"].as_str().unwrap().to_owned()).collect()
    }

    /// Waits for both channels, and asserts that each has exactly one title for each text.
    #[track_caller]
    pub(crate) fn expect(&self, lab: &Lab, texts: &[&str]) -> Vec<Value> {
        lab.wait(&format!("{texts:?} arrive"), || {
            std::thread::sleep(std::time::Duration::from_millis(300));
            self.messages().len().min(self.subjects(1025).len()) >= texts.len()
        });
        let messages = self.messages();
        let titles = Vec::from_iter(messages.iter().map(|it| it["title"].as_str().unwrap()));
        println!("{}", Value::from(messages.clone()));
        assert_eq!(titles.len(), texts.len());
        assert!(titles.iter().zip(texts).all(|(title, text)| title.contains(text)), "{texts:?}");
        assert_eq!(self.subjects(1025), titles);
        messages
    }

    fn get(&self, url: &str) -> Option<String> {
        let output = self.computer.command("curl").args(["-sf", "--noproxy", "*", url]).output();
        String::from_utf8(output.ok().filter(|it| it.status.success())?.stdout).ok()
    }

    fn spawn(&self, program: &str, options: &str) -> Child {
        let mut command = self.computer.command(program);
        command.args(options.split_whitespace()).current_dir(&self.computer.directory);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill().and_then(|()| server.wait());
        }
    }
}
