//! The conversion rules.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::json;

use super::*;

#[test]
fn an_entry_becomes_a_readable_stack() {
    let stack = by_default(PHOTOS);
    assert_eq!(
        mounted(&stack),
        ["./pg:/var/lib/postgresql/data", "./pb_data:/data", "./media:/media"]
    );
    assert_eq!(stack.url.as_deref(), Some("http://photos.local"));
    assert_eq!(crate::origin(&stack.sources).unwrap().version, "1.0");
    assert_eq!(crate::passwords(&stack.sources), stack.passwords);
    for line in [
        "      - ./pb_data:/data",
        "      TZ: UTC",
        "      POSTGRES_PASSWORD: ${STACK_POSTGRES_PASSWORD}",
        "        bramble.ingress: photos.local:3000",
        "        bramble.directory-mode: \"777\"",
    ] {
        assert!(stack.sources.compose.lines().any(|it| it == line), "{}", stack.sources.compose);
    }
}

#[test]
fn a_password_changes_for_server_and_client_but_users_and_hosts_do_not() {
    let stack = by_default(PHOTOS);
    let (password, db) = (&stack.passwords["POSTGRES_PASSWORD"], service(&stack, "db"));
    assert_eq!((stack.passwords.len(), password.len()), (1, 24));
    assert_eq!(
        db["environment"],
        json!({"POSTGRES_USER": "postgres", "POSTGRES_PASSWORD": password})
    );
    assert_eq!(db["healthcheck"]["test"][1], "pg_isready -U postgres");
    assert_eq!(db["networks"]["default"]["aliases"], json!(["postgres"]));
    let url = format!("postgres://postgres:{password}@postgres/postgres");
    assert_eq!(service(&stack, "web")["environment"]["DATABASE_URL"], url);
    let other = convert(PHOTOS, &Answers::default(), &Facts { seed: [1; 32], ..Facts::default() });
    assert_ne!(other.unwrap().passwords, stack.passwords);
}

#[test]
fn passwords_are_found_in_commands_and_configs() {
    let text = single(
        r#"environment: ['DB_PASS="pass"'], configs: [init.js], command: [run, --requirepass, pass, -ppass, -u, pass, passive]"#,
    ) + "configs: {init.js: {content: 'user: \"pass\", pwd: \"pass\", $host'}}";
    let stack = convert(&text, &setting("DB_PASS", "new"), &Facts::default()).unwrap();
    let web = service(&stack, "web");
    assert_eq!(
        web["command"],
        json!(["run", "--requirepass", "new", "-pnew", "-u", "pass", "passive"])
    );
    assert_eq!(web["configs"][0]["target"], "/init.js");
    let config =
        &load(&stack.sources).unwrap().json["configs"][scalar(&web["configs"][0]["source"])];
    assert_eq!(config["content"], "user: \"pass\", pwd: \"new\", $host");
    let error = convert(&text, &setting("DB_PASS", "a\"b"), &Facts::default()).unwrap_err();
    assert!(matches!(error, ConvertError::InvalidAnswer { .. }), "{error}");
}

#[test]
fn generated_keys_keep_their_format() {
    let (hex, padded) = ("ab".repeat(32), BASE64_STANDARD.encode([9; 64]));
    let keys = by_default(&single(&format!(
        "environment: {{APP_KEY: 'base64:abc', AES_KEY: {hex}, JWT_SECRET: '{padded}', ENCRYPTION_KEY: ''}}"
    ))).passwords;
    assert_eq!(BASE64_STANDARD.decode(&keys["APP_KEY"][7..]).unwrap().len(), 32);
    assert_eq!(BASE64_STANDARD.decode(&keys["JWT_SECRET"]).unwrap().len(), 64);
    for id in ["AES_KEY", "ENCRYPTION_KEY"] {
        assert_eq!(hex::decode(&keys[id]).unwrap().len(), 32);
    }
    assert!(keys["AES_KEY"] != hex && keys["JWT_SECRET"] != padded);
}

#[test]
fn values_that_cannot_be_generated_are_kept() {
    let values = json!({
        "SMTP_PASSWORD": "mail", "MAPS_API_KEY": "abc", "PASSWORD_HASH": "$2b$12$abCd.e",
        "RANDOM_ROOT_PASSWORD": "yes", "ADMIN_PASSWORD": "", "TLS_KEY": "/tls.key", "S3_SECRET": "minio",
    });
    let stack = by_default(&single(&format!("environment: {values}, command: login minio minio")));
    assert_eq!(service(&stack, "web")["environment"], values);
    let built_in = by_default(&PHOTOS.replace(":postgres@", "@"));
    assert_note(&built_in, "POSTGRES_PASSWORD keeps the entry's value");
}

#[test]
fn answers_are_checked() {
    let (text, facts) =
        (single("environment: {A: '${SITE:?}', B: '${LEVEL:-info}'}"), Facts::default());
    let missing = convert(&text, &Answers::default(), &facts);
    assert_eq!(missing, Err(ConvertError::MissingAnswer { id: "SITE".into() }));
    let stack = convert(&text, &setting("SITE", "a b"), &facts).unwrap();
    assert_eq!(service(&stack, "web")["environment"], json!({"A": "a b", "B": "info"}));
    let at = |path: &str| Answers {
        locations: [("/DATA/Media".into(), path.into())].into(),
        ..Answers::default()
    };
    let host = Answers { host: Some("a.local:1,b.local".into()), ..Answers::default() };
    for answers in [setting("TYPO", "x"), at("films"), at("./../x"), at("/a:/b"), at("./"), host] {
        assert!(matches!(
            convert(PHOTOS, &answers, &facts),
            Err(ConvertError::InvalidAnswer { .. })
        ));
    }
    assert_eq!(
        mounted(&convert(PHOTOS, &at("/mnt/my $films/"), &facts).unwrap())[2],
        "/mnt/my $films:/media"
    );
}

#[test]
fn nested_paths_stay_nested_and_distinct_ones_stay_apart() {
    let stack = by_default(&single(
        "volumes: ['/DATA/AppData/a:/a', '/DATA/AppData/a/x:/x', '/DATA/AppData/b:/b', '/DATA:/all', \
         '/DATA/TV Shows:/tv', './app.db:/app.db', './app.ini:/app.ini', '/etc/timezone:/etc/timezone']",
    ));
    let expected = [
        "./data:/a",
        "./data/x:/x",
        "./data-2:/b",
        "./data-3:/all",
        "./data-3/TV Shows:/tv",
        "./app.db:/app.db",
    ];
    assert_eq!(mounted(&stack), expected);
    assert_eq!(stack.sources.attributes["app.db"].mode, "666");
    assert_note(&stack, "/app.ini is not mounted");
}

#[test]
fn a_second_instance_gets_its_own_ports_and_name() {
    let text = single(
        "ports: ['53:53', '53:53/udp', '8080:443', '8081:444'], environment: {URL: 'http://[YOUR_IP]:8080/a'}",
    ) + "x-casaos: {port_map: 8080, index: admin}";
    let facts = Facts {
        ports: [53, 8080].into(),
        hosts: ["photos.local".into()].into(),
        ..Facts::default()
    };
    let stack = convert(&text, &Answers::default(), &facts).unwrap();
    assert_eq!(published(&stack), ["8053:53", "8082:443", "8081:444", "8053:53"]);
    assert_eq!(stack.url.as_deref(), Some("http://photos-2.local/admin"));
    let web = service(&stack, "web");
    assert_eq!(web["environment"]["URL"], "http://photos-2.local/a");
    assert_eq!(web["deploy"]["labels"]["bramble.ingress.upstream-tls"], "true");
}

#[test]
fn devices_need_consent_and_one_node_that_has_them() {
    let text = single("devices: [/dev/a, /dev/b, /dev/c, /dev/d]");
    let devices = vec![["/dev/a".into(), "/dev/b".into()].into(), ["/dev/c".into()].into()];
    let stack =
        convert(&text, &allowing(&["device:/dev/a"]), &Facts { devices, ..Facts::default() })
            .unwrap();
    for reason in [
        "b is left out, because you",
        "c is left out, because the other",
        "d is left out, because no node",
    ] {
        assert_note(&stack, reason);
    }
    let unplugged = upgrade(&stack.sources, &text, &Answers::default()).unwrap();
    let expected = json!([{"source": "/dev/a", "target": "/dev/a", "permissions": "rwm"}]);
    assert_eq!(service(&unplugged, "web")["devices"], expected);
}

#[test]
fn files_from_windows_give_the_same_stack() {
    let text = format!("\u{feff}{}", PHOTOS.replace('\n', "\r\n"));
    for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
        assert_eq!(Entry::read(&bytes).unwrap().document, entry(PHOTOS).document);
    }
}

#[test]
fn a_new_port_names_the_nodes_on_which_it_was_not_checked() {
    let facts = Facts { unanswered: vec!["attic".to_owned()], ..Facts::default() };
    let answers = Answers::default();
    let is_named = |stack: &Conversion| stack.notes.concat().contains("attic did not answer");
    let stack = convert(PHOTOS, &answers, &facts).unwrap();
    assert_eq!(published(&stack), published(&by_default(PHOTOS)));
    assert!(is_named(&stack), "{:?}", stack.notes);
    let updated =
        update(&entry(PHOTOS), "photos", Origin::default(), &stack.sources, &answers, &facts);
    assert!(!is_named(&updated.unwrap()), "the update selects no port");
}
