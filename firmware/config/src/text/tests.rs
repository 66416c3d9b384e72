use proptest::{
    prelude::{ProptestConfig, prop_assert, prop_assert_eq, proptest},
    test_runner::RngSeed,
};

use crate::{Config, TEMPLATE, parse_file, with_admin_password};

const SAMPLE: &str = "# Zoë’s node\n[board]\nhostname = \"pi-1\"\nlabels = { room = \"Küche\", \
    disk = \"ssd\" }\n[wifi]\nssid = \"Café €\" # at home\npassword = 'back\\slash'\n[owner]\n\
    password = \"open sesame\"\n[time]\nservers = [\n\"a.example\",\n]\n";

fn strict(bytes: &[u8]) -> Result<Config, String> {
    let file = tempfile::NamedTempFile::new().expect("create the file");
    std::fs::write(file.path(), bytes).expect("write the file");
    Config::read(file.path()).map_err(|error| error.to_string())
}

fn sample() -> Config {
    toml::from_str(SAMPLE).expect("valid TOML")
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

fn windows_1252(text: &str) -> Vec<u8> {
    let byte = |character| match character {
        '€' => 0x80,
        '‘' => 0x91,
        '’' => 0x92,
        '“' => 0x93,
        '”' => 0x94,
        other => u8::try_from(other).expect("a Latin-1 character"),
    };
    text.chars().map(byte).collect()
}

/// `text` with each line ending, encoding and padding.
fn saved(text: &str) -> Vec<Vec<u8>> {
    let mut files = Vec::new();
    for ending in ["\n", "\r\n", "\r"] {
        let text = text.replace('\n', ending);
        files.push(windows_1252(&text));
        for text in [format!("\u{feff}{text}"), text] {
            files.extend([utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes)]);
            files.push(text.into_bytes());
        }
    }
    let paddings: [&[u8]; 6] = [b"", b"\n", b"\0", b"\x1a", &[b'\n'; 601], &[0; 600]];
    files.iter().flat_map(|file| paddings.map(|padding| [file, padding].concat())).collect()
}

/// `SAMPLE` with the punctuation that editors substitute.
fn typed() -> [String; 5] {
    [
        SAMPLE.to_owned(),
        SAMPLE.replace("= \"", "= “").replace('"', "”").replace("'back\\slash'", "‘back\\slash’"),
        SAMPLE.replace("sesame\"", "sesame”"),
        SAMPLE.replace("\"open", "“open"),
        SAMPLE.replace(" = ", "\u{a0}=\u{a0}").replace("]\n", "]\u{a0}\n"),
    ]
}

#[test]
fn every_encoding_gives_the_same_settings() {
    let invisible = SAMPLE.replace('\n', "\u{200b}\n\u{feff}").replace(" = ", "\u{202f}= ");
    for file in typed().iter().flat_map(|text| saved(text)).chain([invisible.into_bytes()]) {
        assert_eq!(strict(&file), Ok(sample()), "{}", file.escape_ascii());
        assert_eq!(Config::read_lenient(&file), (sample(), Vec::new()));
    }
}

#[test]
fn a_rejected_line_is_named_with_its_cause_and_without_its_value() {
    for (value, cause) in [
        (&br#""hunter2\pass""#[..], "single quotes"),
        (br#""hunter2pass\""#, "single quotes"),
        (br#""C:\Users\hunter2""#, "single quotes"),
        ("“hunter2\\pass”".as_bytes(), "single quotes"),
        ("“hunter2’s pass”".as_bytes(), "straight quotes"),
        ("“hunter2—pass”".as_bytes(), "straight quotes"),
        ("“hunter2pass” #more”".as_bytes(), "straight quotes"),
        ("“hunter2pass".as_bytes(), "straight quotes"),
        (b"\"hunter2\xc3\xa4\xffpass\"", "invalid byte"),
        (b"\"hunter2\x81pass\"", "invalid byte"),
        (b"\"hunter2\0pass\"", "invalid byte"),
    ] {
        let file = [b"[owner]\npassword = ", value, b"\n[board]\nhostname = \"pi-1\"\n"].concat();
        let error = strict(&file).expect_err("invalid input");
        assert!(error.contains("line 2: ") && error.contains(cause), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
        let (config, problems) = Config::read_lenient(&file);
        assert_eq!((config.board.hostname.as_deref(), config.owner.password), (Some("pi-1"), None));
        assert!(problems.len() == 1 && error.ends_with(&problems[0]), "{problems:?}");
    }
}

#[test]
fn other_formats_are_named() {
    let noise: Vec<u8> = (0..=255).cycle().take(3000).collect();
    for (file, cause) in [
        (&b"{\\rtf1\\ansi\n\\f0 [board]\\\nhostname = \"a\"}"[..], "Make Plain Text"),
        (b"\xff\xfe\0\0#\0\0\0", "UTF-32"),
        (b"```toml\n[board]\n```\n", "code fence"),
        (&noise, "save bramble.toml as UTF-8"),
        (b"[wifi]\nssid = 'a'\npassword = \"my\\new password\"", "single quotes"),
    ] {
        assert!(strict(file).expect_err(cause).contains(cause), "{cause}");
        assert!(Config::read_lenient(file).1[0].contains(cause), "{cause}");
    }
}

#[test]
fn a_secret_in_windows_1252_is_never_guessed_silently() {
    let file = windows_1252("[owner]\npassword = \"Passwört\"\n[mqtt]\npassword = \"Größe\"\n");
    assert!(
        strict(&file).expect_err("ambiguous input").contains("line 2: the secret has non-ASCII")
    );
    let (config, problems) = Config::read_lenient(&file);
    assert_eq!(config.owner.password.expect("the setting is accepted").text(), "Passwört");
    assert!(problems[0].contains("Windows-1252"), "{problems:?}");
    let hashed = with_admin_password(&file, "the-hash").expect("replace the value");
    assert!(Config::read_lenient(&hashed).1[0].starts_with("line 4: the secret"));
}

#[test]
fn a_bad_byte_in_a_comment_or_header_loses_no_setting() {
    let (before, after) = SAMPLE.split_once("[wifi]").expect("a header");
    let with = |header: &[u8]| [before.as_bytes(), header, after.as_bytes()].concat();
    assert_eq!(strict(&with(b"[wifi] # \xff\0")), Ok(sample()));
    for header in [&b"\xff[wifi]"[..], b"[w\xfffi]", b"[wifi]\xe4", b"[wifi\0 # x"] {
        let (config, problems) = Config::read_lenient(&with(header));
        assert_eq!(config, sample());
        assert!(problems.len() == 1 && problems[0].starts_with("line 5: invalid byte"));
    }
}

#[test]
fn a_lost_byte_in_utf16_costs_only_its_line() {
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let mut file = utf16(&format!("\u{feff}{SAMPLE}"), bytes);
        file.remove(2 * SAMPLE.find("pi-1").expect("the hostname") - 2);
        let (mut config, problems) = Config::read_lenient(&file);
        assert_eq!(config.board.hostname.replace("pi-1".to_owned()), None);
        assert_eq!(config, sample());
        assert!(problems.len() == 1 && problems[0].starts_with("line 3: invalid byte"));
    }
}

#[test]
fn the_hash_replaces_only_the_password_in_every_encoding() {
    let hash = "$hash$of$the$password";
    let invalid = format!("{SAMPLE}garbage\n");
    for text in typed().iter().chain([&invalid, &SAMPLE.replace("[time]", "#")]) {
        let (before, after) = text.split_once("open sesame").expect("the password");
        let (mut before, mut after) = (before.chars(), after.chars());
        before.next_back();
        after.next();
        let expected = format!("{}\"{hash}\"{}", before.as_str(), after.as_str());
        for (file, expected) in saved(text).iter().zip(saved(&expected)) {
            assert_eq!(with_admin_password(file, hash), Some(expected));
        }
    }
    let last = |value| utf16(&format!("[owner]\npassword = {value}"), u16::to_le_bytes);
    assert_eq!(with_admin_password(&last("'12345678'"), "hash"), Some(last("\"hash\"    ")));
    let twice = b"[owner]\npassword = 'one one one'\npassword = 'two two two'\n";
    assert_eq!(with_admin_password(twice, hash), None);
}

#[test]
fn the_template_is_unchanged() {
    assert_eq!(parse_file(TEMPLATE.as_bytes()).expect("valid TOML").0, TEMPLATE);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 400,
        rng_seed: RngSeed::Fixed(1252),
        ..ProptestConfig::default()
    })]

    #[test]
    fn valid_toml_is_unchanged(
        quote in "\"|'|\"\"\"|\'\'\'",
        value in "[a#=, “”‘’—\u{a0}\u{200b}\u{feff}😀]{0,6}[\"'\\\\\n]{0,2}[n“”’ \u{a0}]{0,4}",
        comment in "[a\"'“’\u{a0}]{0,4}",
    ) {
        let text = format!("password = {quote}{value}{quote} #{comment}\nb = '“'\n");
        let parsed = parse_file(text.as_bytes());
        if let Ok(table) = text.parse::<toml::Table>() {
            prop_assert_eq!(&parsed, &Ok((text.clone(), table)));
            prop_assert_eq!(parse_file(&utf16(&text, u16::to_be_bytes)), parsed);
        }
    }

    #[test]
    fn one_inserted_byte_costs_at_most_one_setting(at in 0..SAMPLE.len(), byte in 0x80_u8..) {
        let mut file = SAMPLE.as_bytes().to_vec();
        file.insert(at, byte);
        let ((config, problems), all) = (Config::read_lenient(&file), sample());
        let kept = [
            config.board.hostname == all.board.hostname,
            config.board.labels == all.board.labels,
            config.wifi == all.wifi,
            config.owner == all.owner,
            config.time == all.time,
        ];
        let lost = kept.iter().filter(|is_kept| !**is_kept).count();
        prop_assert!(lost <= problems.len().min(1), "{kept:?} {problems:?}");
    }
}
