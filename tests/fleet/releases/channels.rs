//! Notification channels with credentials, and servers on the lab's LAN that check them.

use std::{
    env, fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Child, Stdio},
    thread,
    time::Duration,
};

use bramble_tests::traffic::on;

use crate::{computer::Computer, lab::Lab, project::Project};

const ADD: &str = r#"set -e
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mail \
        -days 36500 -keyout disk/mail.key -out disk/mail.pem
    add='bramble notify add --no-test --password-stdin'
    echo tk_sesame | $add ntfy http://10.67.0.200:2586/alerts
    echo sesame42 | $add webhook http://10.67.0.200:2586/hook -u home --template '{"kind":"{{event}}"}'
    echo sesame42 | $add email smtp://10.67.0.200:1025 -u home --to me@example.org --ca disk/mail.pem
    bramble notify add --no-test ping http://10.67.0.200:2586/alive"#;
/// The texts that the request of each HTTP channel contains.
const REQUESTS: [&[&str]; 3] = [
    &["alerts", "Bearer tk_sesame"],
    &["POST /hook ", "Basic aG9tZTpzZXNhbWU0Mg==", r#"{"kind":"test"}"#],
    &[" /alive "],
];
const MAILPIT: &str = "--smtp 10.67.0.200:1025 --listen 127.0.0.1:1026 --database mail.db \
    --smtp-disable-rdns --disable-version-check --smtp-require-starttls --smtp-auth-file users \
    --smtp-tls-cert mail.pem --smtp-tls-key mail.key --smtp-allowed-recipients ^me@example.org$";

/// Adds a channel of each kind, and writes the mail server's certificate and key to `disk/`.
pub(super) fn add(project: &Project) {
    project.run(ADD);
}

/// Checks that every channel logs in and delivers. `directory` has the files that [`add`] wrote.
pub(super) fn assert_deliver(lab: &Lab, directory: &Path) {
    assert_eq!(lab.bramble(&["notify", "ls", "-q"]), "email\nntfy\nping\nwebhook\n");
    let _mail = MailServer::start(lab, directory);
    let binding = on(&Computer::attach(lab).network, || TcpListener::bind("10.67.0.200:2586"));
    let listener = binding.join().unwrap().unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut requests = Vec::new();
    thread::scope(|scope| {
        let test = scope.spawn(|| lab.bramble(&["notify", "test"]));
        lab.wait("the test messages are sent", || {
            requests.extend(listener.accept().and_then(|(stream, _)| answer(&stream)));
            test.is_finished()
        });
    });
    // Messages about the outage may have arrived too.
    for texts in REQUESTS {
        let is_match = |request: &String| texts.iter().all(|text| request.contains(text));
        assert!(requests.iter().any(is_match), "no request has {texts:?}: {requests:#?}");
    }
}

/// Accepts an HTTP request, and returns its head and body.
fn answer(mut stream: &TcpStream) -> io::Result<String> {
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut reader = BufReader::new(stream);
    let mut request = String::new();
    while reader.read_line(&mut request)? > "\r\n".len() {}
    let head = request.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut request)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
    Ok(request)
}

/// Mailpit, which accepts only the channel's login and recipient.
struct MailServer(Child);

impl MailServer {
    fn start(lab: &Lab, directory: &Path) -> Self {
        fs::write(directory.join("users"), "home:sesame42\n").unwrap();
        let computer = Computer::attach(lab);
        let program = env::var("BRAMBLE_MAILPIT").expect("tests/run sets BRAMBLE_MAILPIT");
        let mut command = computer.command(&program);
        command.args(MAILPIT.split_whitespace()).current_dir(directory).stdout(Stdio::null());
        let server = Self(command.spawn().unwrap());
        lab.wait("Mailpit listens", || {
            on(&computer.network, || TcpStream::connect("10.67.0.200:1025").is_ok()).join().unwrap()
        });
        server
    }
}

impl Drop for MailServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
