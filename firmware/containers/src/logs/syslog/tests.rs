use super::options::{LogSource, Syslog};
use crate::{LogEntry, LogStream};

fn parse(options: &str) -> Result<Syslog, String> {
    let pairs = options.split(' ').filter_map(|it| it.split_once('='));
    let source = LogSource {
        id: "0123456789abcdef".into(),
        name: "web".into(),
        image_id: "sha256:fedcba9876543210".into(),
        image_name: "nginx".into(),
    };
    Syslog::parse(&pairs.map(|(key, value)| (key.into(), value.into())).collect(), &source)
}

#[test]
fn messages_have_the_selected_format() {
    let entry = LogEntry {
        at_nanoseconds: 1_002_003_004,
        stream: LogStream::Error,
        line: b"x".into(),
        is_partial: false,
    };
    for (options, expected) in [
        ("", "<27>Jan  1 00:00:01 0123456789ab[7]: x\n"),
        ("syslog-facility=1 tag={{.ImageID}}", "<11>Jan  1 00:00:01 fedcba987654[7]: x\n"),
        (
            "syslog-format=rfc3164 syslog-facility=local0 tag={{.ImageName}}/{{.Name}}",
            "<131>Jan  1 00:00:01 pi nginx/web[7]: x\n",
        ),
        ("syslog-format=rfc5424micro tag=t", "<27>1 1970-01-01T00:00:01.002003Z pi t 7 t - x\n"),
        (
            "syslog-format=rfc5424 tag=t syslog-address=tcp+tls://[::1]",
            "40 <27>1 1970-01-01T00:00:01Z pi t 7 t - x\n",
        ),
    ] {
        let message = parse(options).unwrap().message(&entry, "pi", 7);
        assert_eq!(String::from_utf8_lossy(&message), expected);
    }
}

#[test]
fn an_invalid_option_is_named() {
    for (key, values) in [
        ("syslog-address", "nas http://nas udp:// tcp://nas:0 tcp://nas:70000 udp://::1 unix://a"),
        ("syslog-facility", "24 local8"),
        ("syslog-format", "json"),
        ("syslog-tls-key", "/key"),
        ("syslog-tls-skip-verify", "maybe"),
        ("syslog-host", "nas"),
        ("tag", "{{.Other}} {{.ID a\nb"),
    ] {
        for value in values.split(' ') {
            assert!(parse(&format!("{key}={value}")).unwrap_err().contains(key), "{value}");
        }
    }
}
