use bramble_config::TEMPLATE;
use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

use super::*;

fn settings(text: &str) -> Settings {
    Settings::parse(text.as_bytes()).expect("valid input")
}

#[test]
fn a_commented_example_is_replaced() {
    let mut settings = settings(TEMPLATE);
    settings.set("cluster", "key", "ab".into()).expect("set the key");
    settings.set("network", "vlan", 7.into()).expect("set the key");
    let expected =
        TEMPLATE.replacen("#key = \"\"", "key = \"ab\"", 1).replacen("#vlan = 10", "vlan = 7", 1);
    assert_eq!(settings.text(), expected);
    settings.set("cluster", "key", "cd".into()).expect("set the key");
    assert_eq!(settings.text(), expected.replace("key = \"ab\"", "key = \"cd\""));
}

#[test]
fn an_edit_preserves_all_other_text() {
    let mut settings = settings(
        "# mine\r\n[mqtt] # the broker\r\nurl = 'mqtt://h' # here\r\npassword = \"a\"\r\n\r\n[odd]\r\nx = 1\r\n\n\n",
    );
    settings.set("mqtt", "url", "mqtt://i".into()).expect("set the key");
    settings.set("mqtt", "username", "m\"e\\".into()).expect("set the key");
    settings.set("wifi", "ssid", "home".into()).expect("set the key");
    settings.unset("mqtt", "password").expect("unset the key");
    settings.unset("mqtt", "ca").expect("unset an absent key");
    assert_eq!(
        settings.text(),
        "# mine\r\n[mqtt] # the broker\r\nusername = \"m\\\"e\\\\\"\r\nurl = \"mqtt://i\" # here\r\n\r\n[odd]\r\nx = 1\r\n\r\n[wifi]\r\nssid = \"home\"\r\n"
    );
}

#[test]
fn lists_and_labels_are_written_on_one_line() {
    let mut settings = settings("[board]\ninterfaces = [\n  \"eth0\",\n]\n");
    let list = |items: &[&str]| {
        Value::from(items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>())
    };
    settings.set("board", "interfaces", list(&["a", "b"])).expect("set the key");
    let labels = Table::from_iter([("room".to_owned(), "attic".into())]);
    settings.set("board", "labels", labels.into()).expect("set the key");
    assert_eq!(
        settings.text(),
        "[board]\nlabels = { room = \"attic\" }\ninterfaces = [\"a\", \"b\"]\n"
    );
}

#[test]
fn a_failed_edit_changes_nothing() {
    for text in
        ["cluster = { join = [] }\n", "cluster.join = []\n", "x = \"\"\"\n[cluster]\n\"\"\"\n"]
    {
        let mut settings = settings(text);
        let before = settings.clone();
        if let Err(error) = settings.set("cluster", "key", "ab".into()) {
            assert!(error.to_string().contains("manually"), "{error}");
            assert_eq!(settings, before);
        } else {
            assert_eq!(settings.get("cluster", "key"), Some(&"ab".into()), "{text}");
        }
    }
}

#[test]
fn a_syntax_error_has_its_line_and_cause() {
    let error =
        Settings::parse(b"[wifi]\n\npassword = \"hunter2\\pass\"").expect_err("invalid escape");
    let error = error.to_string();
    assert!(error.contains("line 3: a backslash") && !error.contains("hunter2"), "{error}");
}

#[test]
fn a_file_from_notepad_is_edited_as_utf8() {
    let text = "\u{feff}# Küche\r\n[wifi]\r\nssid\u{a0}= “Café”\r\n\r\n";
    let file: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut settings = Settings::parse(&file).expect("read the file");
    settings.set("wifi", "hidden", true.into()).expect("set the key");
    assert_eq!(settings.text(), "# Küche\r\n[wifi]\r\nhidden = true\r\nssid = \"Café\"\r\n");
}

proptest! {
    #[test]
    fn any_text_survives_being_set(text: String, text_after: String) {
        let mut settings = settings(TEMPLATE);
        settings.set("wifi", "ssid", text.clone().into()).expect("set the key");
        settings.set("wifi", "password", text_after.clone().into()).expect("set the key");
        let read: Table = settings.text().parse().expect("valid input");
        prop_assert_eq!(read["wifi"]["ssid"].as_str(), Some(text.as_str()));
        prop_assert_eq!(read["wifi"]["password"].as_str(), Some(text_after.as_str()));
        settings.unset("wifi", "ssid").expect("unset the key");
        settings.unset("wifi", "password").expect("unset the key");
        prop_assert!(settings.text().lines().count() + 2 == TEMPLATE.lines().count());
    }

    #[test]
    fn any_bytes_are_read_without_panic(bytes: Vec<u8>) {
        if let Ok(mut settings) = Settings::parse(&bytes) {
            let _ = settings.set("cluster", "key", "ab".into());
        }
    }
}
