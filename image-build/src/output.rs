//! Writes output files with their checksums and signatures.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use bramble_host::disk::IMAGE_WINDOW_LOG;
use liblzma::{
    stream::{Check, Filters, LzmaOptions, Stream},
    write::XzEncoder,
};
use minisign::SecretKey;

use crate::{
    card::Card,
    firmware::is_release,
    image::{file_name, size},
    keys,
    packages::sha256,
    progress::Progress,
};

/// The zstd level for releases. Higher levels are not worth their compression time.
const LEVEL: i32 = 15;
/// The zstd level for development images.
const QUICK_LEVEL: i32 = 1;
/// The size limit of a compressed image, which users download and flash.
const IMAGE_BYTES_MAX: u64 = 64_000_000;

/// Checks that `path` is writable before the build starts.
///
/// # Errors
/// If it is not.
pub(crate) fn probe(path: &Path) -> Result<()> {
    let context = || format!("cannot write {}", path.display());
    if path.is_dir() {
        return Err(io::Error::from(io::ErrorKind::IsADirectory)).with_context(context);
    }
    let partial = with_suffix(path, ".partial");
    File::create(&partial).and_then(|_| fs::remove_file(&partial)).with_context(context)
}

/// Writes an uncompressed, sparse image.
pub(crate) fn raw(path: &Path, card: &Card) -> Result<()> {
    card.write_sparse(path)?;
    println!("{}: {}", path.display(), size(card.size()));
    Ok(())
}

/// Writes a compressed image, and signs it if there is a key. The size limit applies only to the
/// release profiles, because the others cannot meet it.
pub(crate) fn card(path: &Path, card: &Card, key: Option<&SecretKey>, profile: &str) -> Result<()> {
    write_atomically(path, |file| {
        let progress = Progress::new("compressing", card.size());
        let level = if is_release(profile) { LEVEL } else { QUICK_LEVEL };
        let mut encoder = zstd::Encoder::new(BufWriter::new(file), level)?;
        // Raspberry Pi Imager reports that the card is too small if the frame omits its size.
        encoder.set_pledged_src_size(Some(card.size()))?;
        encoder.include_checksum(true)?;
        encoder.window_log(IMAGE_WINDOW_LOG)?;
        encoder.long_distance_matching(true)?;
        card.write(&mut encoder, &progress)?;
        encoder.finish()?.flush()?;
        if is_release(profile) {
            check_size("the image", file.metadata()?.len(), IMAGE_BYTES_MAX)?;
        }
        Ok(())
    })?;
    write_sidecars(path, key)
}

/// Recompresses an image from [`card`] with xz, because balenaEtcher cannot read zstd.
pub(crate) fn xz(path: &Path, image: &Path, profile: &str) -> Result<()> {
    write_atomically(path, |file| {
        let mut options = LzmaOptions::new_preset(if is_release(profile) { 6 } else { 0 })?;
        // Reaches from slot B back to the same files in slot A.
        options.dict_size(1 << IMAGE_WINDOW_LOG);
        let stream = Stream::new_stream_encoder(Filters::new().lzma2(&options), Check::Crc64)?;
        let mut encoder = XzEncoder::new_stream(file, stream);
        zstd::stream::copy_decode(File::open(image)?, &mut encoder)?;
        encoder.finish()?;
        Ok(())
    })?;
    write_sidecars(path, None)
}

/// Enforces a size limit.
fn check_size(label: &str, bytes: u64, max: u64) -> Result<()> {
    if bytes > max {
        bail!("{label} is {}, over the limit of {}", size(bytes), size(max));
    }
    Ok(())
}

/// Writes `bytes` as they are.
pub(crate) fn plain(path: &Path, bytes: &[u8], key: Option<&SecretKey>) -> Result<()> {
    write_atomically(path, |mut file| Ok(file.write_all(bytes)?))?;
    write_sidecars(path, key)
}

/// Writes through a temporary file, so that `path` never holds a partial image.
fn write_atomically(path: &Path, write: impl FnOnce(&File) -> Result<()>) -> Result<()> {
    let partial = with_suffix(path, ".partial");
    let write_file = || -> Result<()> {
        write(&File::create(&partial)?)?;
        fs::rename(&partial, path)?;
        Ok(())
    };
    write_file().with_context(|| format!("cannot write {}", path.display()))
}

/// Writes `.sha256` for `sha256sum -c` and `.minisig` for `minisign -V`, and prints a summary.
fn write_sidecars(path: &Path, key: Option<&SecretKey>) -> Result<()> {
    let bytes = read(path)?;
    let checksum = sha256(&bytes);
    write(&with_suffix(path, ".sha256"), &format!("{checksum}  {}\n", file_name(path)))?;
    let mut lines =
        format!("{}: {}\n  sha256 {checksum}\n", path.display(), size(bytes.len() as u64));
    if let Some(signature) = sign(path, &bytes, key)? {
        lines += &format!("  signature {}\n", signature.display());
    }
    io::stdout().write_all(lines.as_bytes()).context("cannot write to standard output")
}

/// Writes a detached signature if there is a key, and returns its path.
pub(crate) fn sign(path: &Path, bytes: &[u8], key: Option<&SecretKey>) -> Result<Option<PathBuf>> {
    let signature = with_suffix(path, ".minisig");
    let Some(key) = key else {
        // A stale signature is worse than none.
        if signature.exists() {
            fs::remove_file(&signature)
                .with_context(|| format!("cannot remove {}", signature.display()))?;
        }
        return Ok(None);
    };
    let comment = format!("Bramble image\tfile:{}\thashed", file_name(path));
    let signed = keys::sign(key, bytes, &comment)
        .with_context(|| format!("cannot sign {}", path.display()))?;
    write(&signature, &signed)?;
    Ok(Some(signature))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Read};

    use bramble_images::zstd_decoder;
    use minisign::{KeyPair, PublicKey};

    use super::*;

    fn sample_card() -> Card {
        let word = |offset: u32| offset.wrapping_mul(0x9e37_79b9).to_le_bytes();
        let noise: Vec<u8> = (0..1_u32 << 18).flat_map(word).collect();
        Card { boot: noise.clone(), slot_a: noise.clone(), slot_b: noise.clone(), data: noise }
    }

    #[test]
    fn an_unwritable_path_is_rejected_early() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("card.img");
        probe(&path).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "no file is left");
        for path in [directory.path().to_owned(), path.join("in/no/folder")] {
            let error = probe(&path).unwrap_err().to_string();
            assert_eq!(error, format!("cannot write {}", path.display()));
        }
    }

    #[test]
    fn flashing_tools_can_read_the_image() {
        let directory = tempfile::tempdir().unwrap();
        let (plain, out) =
            (directory.path().join("card.img"), directory.path().join("card.img.zst"));
        raw(&plain, &sample_card()).unwrap();
        card(&out, &sample_card(), None, "release").unwrap();
        let mut image = Vec::new();
        let file = BufReader::new(File::open(&out).unwrap());
        zstd_decoder(file, IMAGE_WINDOW_LOG).unwrap().read_to_end(&mut image).unwrap();
        assert!(image == fs::read(&plain).unwrap());
        // Decode with the default window limit, as third-party tools do.
        image.clear();
        let mut decoder = zstd::Decoder::new(File::open(&out).unwrap()).unwrap();
        decoder.read_to_end(&mut image).unwrap();
        assert!(image == fs::read(&plain).unwrap());

        let frame_size = zstd::zstd_safe::get_frame_content_size(&fs::read(&out).unwrap()).unwrap();
        assert_eq!(frame_size, Some(image.len() as u64), "Imager needs the size");

        let for_etcher = directory.path().join("card.img.xz");
        xz(&for_etcher, &out, "release").unwrap();
        assert!(image == liblzma::decode_all(File::open(for_etcher).unwrap()).unwrap());
    }

    #[test]
    fn a_signature_is_written_and_a_stale_one_removed() {
        let directory = tempfile::tempdir().unwrap();
        let out = directory.path().join("slot.img");
        let pair = KeyPair::generate_unencrypted_keypair(minisign::KeyAlgorithm::Ed25519).unwrap();
        plain(&out, b"a slot", Some(&pair.sk)).unwrap();
        let text = fs::read_to_string(with_suffix(&out, ".minisig")).unwrap();
        let public = pair.pk.to_box().unwrap().into_string();
        let key = PublicKey::from_box(minisign::PublicKeyBox::from_string(&public).unwrap());
        let signature = minisign::SignatureBox::from_string(&text).unwrap();
        let is_valid = |bytes: &[u8]| {
            let bytes = io::Cursor::new(bytes);
            minisign::verify(key.as_ref().unwrap(), &signature, bytes, true, false, false).is_ok()
        };
        assert!(is_valid(b"a slot") && !is_valid(b"another"));
        assert!(signature.trusted_comment().unwrap().contains("file:slot.img"));
        plain(&out, b"a slot of tomorrow", None).unwrap();
        assert!(!with_suffix(&out, ".minisig").exists(), "the signature is stale");
    }

    #[test]
    fn an_oversized_image_is_rejected() {
        check_size("it", 64_000_000, IMAGE_BYTES_MAX).unwrap();
        let error = check_size("it", 64_100_000, IMAGE_BYTES_MAX).unwrap_err().to_string();
        assert_eq!(error, "it is 64.1 MB, over the limit of 64.0 MB");
    }
}
