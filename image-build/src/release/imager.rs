//! The OS list for Raspberry Pi Imager.

use std::{fs::File, io, os::unix::ffi::OsStrExt, path::Path};

use anyhow::{Context, Result};
use jiff::{Timestamp, tz::TimeZone};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use ring::digest::{self, SHA256};
use serde_json::json;

use crate::{image::file_name, output};

/// The icon in Imager's list.
const ICON: &str = include_str!("imager/bramble.svg");
/// The icon's file.
const ICON_NAME: &str = "bramble.svg";
/// Imager's tags for the supported boards.
const DEVICES: [&str; 3] = ["pi5-64bit", "pi4-64bit", "pi3-64bit"];
/// The list under a name that opens in Imager with a double click.
pub(crate) const MANIFEST: &str = "bramble.rpi-imager-manifest";
/// The bytes to escape in the path of a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_');

/// Writes the list and its icon beside `image`, and returns their names. Without a base `url`, the
/// list refers to the local files.
pub(crate) fn write(
    image: &Path,
    url: Option<&str>,
    version: &str,
    created_at: Timestamp,
) -> Result<[&'static str; 3]> {
    let directory = image.with_file_name(".").canonicalize()?;
    let local = format!("file://{}", percent_encode(directory.as_os_str().as_bytes(), ESCAPED));
    let list = os_list(image, url.unwrap_or(&local), version, created_at)?;
    let files = [(ICON_NAME, ICON), (MANIFEST, &list), ("os_list.json", &list)];
    for (name, text) in files {
        output::write(&directory.join(name), text)?;
    }
    Ok(files.map(|(name, _)| name))
}

/// Generates a list with this one image. `url` is the base URL for downloads.
fn os_list(image: &Path, url: &str, version: &str, created_at: Timestamp) -> Result<String> {
    let context = || format!("cannot read {}", image.display());
    let compressed = hash_stream(File::open(image).with_context(context)?).with_context(context)?;
    let decoder = zstd::Decoder::new(File::open(image).with_context(context)?);
    let extracted = decoder.and_then(hash_stream).with_context(context)?;
    let url = url.trim_end_matches('/');
    // Imager starts with a device selection, and cannot continue if there is no device.
    let boards = json!([{
        "name": "Raspberry Pi 3, 4, 5 or Zero 2 W",
        "description": "One image for all supported models; the Pi 5 is experimental",
        "icon": format!("{url}/{ICON_NAME}"),
        "tags": DEVICES,
    }]);
    let list = json!({"imager": {"devices": boards}, "os_list": [{
        "name": format!("Bramble {version}"),
        "description": "Runs your containers on a cluster of Raspberry Pis",
        "icon": format!("{url}/{ICON_NAME}"),
        "url": format!("{url}/{}", file_name(image)),
        "extract_size": extracted.bytes,
        "extract_sha256": extracted.sha256,
        "image_download_size": compressed.bytes,
        "image_download_sha256": compressed.sha256,
        "release_date": created_at.to_zoned_datetime(TimeZone::UTC).date().to_string(),
        "devices": DEVICES,
        "architecture": "armv8",
        // Makes Imager ask for a hostname and Wi-Fi, and save them in a script that the node
        // parses.
        "init_format": "systemd",
    }]});
    Ok(serde_json::to_string_pretty(&list)? + "\n")
}

struct FileDigest {
    bytes: u64,
    sha256: String,
}

fn hash_stream(mut from: impl io::Read) -> io::Result<FileDigest> {
    let mut context = digest::Context::new(&SHA256);
    let (mut bytes, mut chunk) = (0, vec![0; 1 << 20]);
    loop {
        let length = from.read(&mut chunk)?;
        if length == 0 {
            return Ok(FileDigest { bytes, sha256: hex::encode(context.finish()) });
        }
        bytes += length as u64;
        context.update(&chunk[..length]);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::Value;

    use super::*;
    use crate::packages::sha256;

    #[test]
    fn a_local_manifest_has_an_escaped_file_url() {
        let directory = tempfile::Builder::new().suffix("my #1").tempdir().unwrap();
        let image = directory.path().join("card.img.zst");
        fs::write(&image, zstd::encode_all(&[7][..], 1).unwrap()).unwrap();
        write(&image, None, "1.2.3", Timestamp::UNIX_EPOCH).unwrap();
        let list = fs::read(directory.path().join(MANIFEST)).unwrap();
        let list: Value = serde_json::from_slice(&list).unwrap();
        let url = list["os_list"][0]["url"].as_str().unwrap();
        assert!(url.starts_with("file:///") && url.ends_with("my%20%231/card.img.zst"), "{url}");
    }

    #[test]
    fn the_list_has_the_images_url_and_checksums() {
        let directory = tempfile::tempdir().unwrap();
        let image = directory.path().join("card.img.zst");
        let compressed = zstd::encode_all(&[7; 5_000][..], 1).unwrap();
        fs::write(&image, &compressed).unwrap();
        let created_at = Timestamp::from_second(1_700_000_000).unwrap();
        let list = os_list(&image, "https://example.org/v1/", "1.2.3", created_at).unwrap();
        let list: Value = serde_json::from_str(&list).unwrap();
        let entry = &list["os_list"][0];
        assert_eq!(list["imager"]["devices"][0]["tags"], entry["devices"], "a board to choose");
        assert_eq!(entry["url"], "https://example.org/v1/card.img.zst");
        assert_eq!(entry["extract_size"], 5_000);
        assert_eq!(entry["extract_sha256"], sha256(&[7; 5_000]));
        assert_eq!(entry["image_download_size"], compressed.len());
        assert_eq!(entry["image_download_sha256"], sha256(&compressed));
        assert_eq!(entry["release_date"], "2023-11-14");
    }
}
