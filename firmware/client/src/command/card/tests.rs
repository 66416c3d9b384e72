use std::process::Command;

use clap::Parser;

use super::*;

#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    card: Card,
}

fn card(file: &Path, arguments: &[&str]) -> Result<()> {
    let name = file.to_str().context("non-UTF-8 path")?;
    let line = ["card", name].into_iter().chain(arguments.iter().copied());
    Line::try_parse_from(line)?.card.run()
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// A card image with one partition, as the image builder makes it, but smaller.
fn image(directory: &Path) -> Result<PathBuf> {
    const START: u64 = 8_192 * 512;
    const LENGTH: u64 = 34 << 20;
    let (volume, image, toml) =
        (directory.join("p1"), directory.join("card.img"), directory.join("template"));
    File::create(&volume)?.set_len(LENGTH)?;
    let mut text = TEMPLATE.as_bytes().to_vec();
    text.resize(16 << 10, b'\n');
    fs::write(&toml, text)?;
    run(Command::new("mkfs.fat").args(["-F", "32", "-n", "BRAMBLE"]).arg(&volume))?;
    run(Command::new("mcopy").arg("-i").args([&volume, &toml]).arg("::bramble.toml"))?;
    let mut bytes = vec![0; usize::try_from(START)?];
    bytes[450] = 0x0c;
    bytes[454..458].copy_from_slice(&8_192_u32.to_le_bytes());
    bytes[458..462].copy_from_slice(&u32::try_from(LENGTH / 512)?.to_le_bytes());
    bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
    bytes.extend(fs::read(&volume)?);
    bytes.extend([9; 4_096]);
    fs::write(&image, bytes)?;
    Ok(image)
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_copy_is_made_only_of_an_image_that_a_trusted_key_signed() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (image, copy) = (image(directory.path())?, directory.path().join("copy.img"));
    let copy_name = copy.to_str().context("non-UTF-8 path")?;
    for (name, is_signer) in [("theirs.pub", true), ("others.pub", false)] {
        let pair =
            minisign::KeyPair::generate_unencrypted_keypair(minisign::KeyAlgorithm::Ed25519)?;
        let key = directory.path().join(name);
        fs::write(&key, pair.pk.to_box()?.into_string())?;
        if is_signer {
            let signed = minisign::sign(None, &pair.sk, File::open(&image)?, None, None)?;
            fs::write(crate::card::signature::path_for(&image), signed.into_string())?;
        }
        let key = key.to_str().context("non-UTF-8 path")?;
        let result = card(&image, &["--trust", key, "--out", copy_name]);
        assert_eq!(result.is_ok(), is_signer, "{result:?}");
        assert_eq!(copy.exists(), is_signer);
        let _ = fs::remove_file(&copy);
    }
    Ok(())
}

fn config(image: &Path) -> Result<(Config, String)> {
    let content = Medium::open(image, false)?.read_settings()?;
    let text = String::from_utf8(content)?;
    let (config, problems) = Config::read_lenient(&text);
    anyhow::ensure!(problems.is_empty(), "{problems:?}");
    Ok((config, text))
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn an_image_is_changed_in_place_with_its_checksum() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let image = image(directory.path())?;
    checksum::write_file(&image)?;
    let before = fs::metadata(&image)?.len();
    let (key, wifi) = (directory.path().join("key"), directory.path().join("wifi"));
    fs::write(&key, format!("{}\n", "ab".repeat(32)))?;
    fs::write(&wifi, "very secret\n")?;
    let key = format!("@{}", key.display());
    card(
        &image,
        &[
            "--key",
            &key,
            "--hostname",
            "pi-1",
            "--label",
            "room=attic",
            "--address",
            "10.0.0.2/24",
            "--gateway",
            "10.0.0.1",
            "--wifi",
            "home",
            "--wifi-password-file",
            wifi.to_str().context("non-UTF-8 path")?,
            "--mqtt",
            "mqtt://broker",
            "--time-server",
            "ntp",
        ],
    )?;
    let (config, text) = config(&image)?;
    assert_eq!(text.len(), 16 << 10);
    assert!(text.starts_with("# Bramble node configuration."));
    assert_eq!(config.cluster.key.map(|key| key.bytes()), Some([0xab; 32]));
    assert_eq!(config.board.hostname.as_deref(), Some("pi-1"));
    assert_eq!(config.board.labels["room"], "attic");
    assert!(config.network.address.is_some() && config.network.gateway.is_some());
    assert_eq!(config.wifi.and_then(|wifi| wifi.password).as_deref(), Some("very secret"));
    assert_eq!(fs::metadata(&image)?.len(), before);
    assert!(checksum::verify(&image, |_| {})?);
    card(&image, &["--address", "dhcp", "--wifi-open", "--unset", "mqtt.url"])?;
    let (config, _) = self::config(&image)?;
    assert!(config.network.address.is_none() && config.mqtt.is_none());
    assert!(config.wifi.is_some_and(|wifi| wifi.password.is_none()));
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn an_invalid_value_changes_nothing() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let image = image(directory.path())?;
    let before = fs::read(&image)?;
    for arguments in [
        ["--hostname", "pi 1"],
        ["--key", "cafe"],
        ["--token", "BRMTKN-1-x"],
        ["--address", "10.0.0.2"],
        ["--vlan", "5000"],
        ["--mqtt", "http://broker"],
        ["--unset", "hostname"],
    ] {
        let error = card(&image, &arguments).expect_err("invalid input");
        assert!(!format!("{error:#}").contains("cafe"), "{error:#}");
    }
    assert!(card(&image, &[]).is_err());
    assert!(fs::read(&image)? == before);
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_copy_is_changed_and_the_image_is_not() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let image = image(directory.path())?;
    let (before, out) = (fs::read(&image)?, directory.path().join("out.img"));
    let arguments = ["--key", "new", "--out", out.to_str().context("non-UTF-8 path")?];
    card(&image, &arguments)?;
    assert!(fs::read(&image)? == before);
    assert!(config(&out)?.0.cluster.key.is_some());
    assert_eq!(fs::metadata(&out)?.len(), before.len() as u64);
    assert!(card(&image, &["--out", image.to_str().context("non-UTF-8 path")?]).is_err());
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_compressed_image_requires_an_output_path() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let image = image(directory.path())?;
    let compressed = directory.path().join("card.img.zst");
    let level = ruzstd::encoding::CompressionLevel::Fastest;
    let bytes = ruzstd::encoding::compress_to_vec(&*fs::read(&image)?, level);
    fs::write(&compressed, bytes)?;
    let error = card(&compressed, &["--hostname", "pi-1"]).expect_err("compressed image");
    assert!(error.to_string().contains("--out"), "{error}");
    let out = directory.path().join("out.img");
    card(&compressed, &["--hostname", "pi-1", "--out", out.to_str().context("non-UTF-8 path")?])?;
    assert_eq!(config(&out)?.0.board.hostname.as_deref(), Some("pi-1"));
    assert_eq!(fs::metadata(&out)?.len(), fs::metadata(&image)?.len());
    Ok(())
}

#[test]
fn a_standalone_settings_file_is_edited() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("BRAMBLE.TOML");
    fs::write(&file, "garbage\n")?;
    let error = card(&file, &["--hostname", "pi-1"]).expect_err("invalid TOML");
    assert!(format!("{error:#}").contains("--reset"), "{error:#}");
    card(&file, &["--hostname", "pi-1", "--reset"])?;
    assert!(fs::read_to_string(&file)?.contains("\nhostname = \"pi-1\"\n"));
    Ok(())
}

#[test]
fn secrets_are_not_shown() -> Result<()> {
    let text = "[cluster]\nkey = \"hunter2\"\n[wifi]\nssid = \"home\"\npassword = \"hunter2\"\n";
    let settings = Settings::parse(text.as_bytes())?;
    let json = redacted(&settings).to_string();
    assert!(!json.contains("hunter2") && json.contains("home"), "{json}");
    let table = table(&settings).render(&ListFormat::default())?;
    assert!(!table.contains("hunter2") && table.contains("(set)"), "{table}");
    Ok(())
}
