use std::io::{self, Read, Write};

use bramble_cluster::{ClusterContent, ClusterId, Digest, Image, Timestamp, Version, format};
use ring::digest::{SHA256, digest};
use serde::Serialize;

use crate::{
    BackupWriter, Contents, KeyError, Manifest, ReadError, RecoveryKey, decode_state,
    encryption::{decrypt, encrypt},
    read_backup,
    state::frame,
};

const CHUNK_BYTES: usize = 64 * 1_024;
const SEALED_BYTES: usize = CHUNK_BYTES + 16;
const KEY: &str = include_str!("../../../tests/fixtures/cluster-backup-1.txt");

fn key() -> RecoveryKey {
    KEY.parse().unwrap()
}

fn contents() -> Contents {
    Contents { manifest: Manifest::default(), state: b"a secret".to_vec() }
}

/// An OCI archive that has `data` under the digest of `original`.
fn image(original: &[u8], data: &[u8]) -> Vec<u8> {
    let digest = Digest::from_bytes(digest(&SHA256, original).as_ref().try_into().unwrap());
    let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(data.len() as u64);
    archive.append_data(&mut header, format!("blobs/sha256/{}", digest.hex()), data).unwrap();
    archive.into_inner().unwrap()
}

/// The sizes of a file's blobs.
fn read(key: &RecoveryKey, file: &[u8]) -> Result<Vec<u64>, ReadError> {
    let mut sizes = Vec::new();
    let stage = |blob: &mut dyn Read| io::copy(blob, &mut io::sink()).map(|size| sizes.push(size));
    assert_eq!(read_backup::<ReadError>(key, file, |_| Ok(()), stage)?.state, contents().state);
    Ok(sizes)
}

#[test]
fn a_key_is_read_as_people_save_and_type_it() {
    let (text, other) = (key().expose(), RecoveryKey::generate().unwrap().expose());
    for variant in [
        format!("\u{feff}# old: {other}\r\n  {text}\r\n\r\n"),
        format!("export BRAMBLE_RECOVERY_KEY=\"{text}\" # home"),
        format!("Recovery key (2026): “{text}”\nagain: {text}"),
        text.to_lowercase().replace('-', " "),
        text.replace('-', ""),
        text.replace('-', "\u{a0}–\n"),
        text.replace('0', "O").replace('1', "l").replace('V', "u"),
    ] {
        let wide = Vec::from_iter(format!("\u{feff}{variant}").encode_utf16());
        let little = wide.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big = wide.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for bytes in [variant.clone().into_bytes(), little, big] {
            assert_eq!(RecoveryKey::from_file_contents(&bytes), Ok(key()), "{variant}");
        }
    }
    assert_eq!(format!("{text}\n{other}").parse::<RecoveryKey>(), Err(KeyError::Ambiguous));
    for (index, old) in text.char_indices() {
        let typo =
            [&text[..index], if old == 'X' { "Y" } else { "X" }, &text[index + 1..]].concat();
        assert_eq!(typo.parse::<RecoveryKey>(), Err(KeyError::Invalid));
    }
    assert_eq!(format!("{:?}", key()), "RecoveryKey(..)");
}

#[test]
fn a_stream_round_trips_at_chunk_boundaries() {
    for length in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES] {
        let (mut file, mut plain) = (Vec::new(), Vec::new());
        let mut encryptor = encrypt(&key(), &mut file).unwrap();
        encryptor.write_all(&vec![7; length]).unwrap();
        encryptor.finish().unwrap();
        decrypt(&key(), &file[..]).unwrap().read_to_end(&mut plain).unwrap();
        assert_eq!(plain, vec![7; length]);
    }
}

#[test]
fn a_wrong_key_damage_and_truncation_are_refused() {
    const HEADER_BYTES: usize = 166;
    let (mut file, blob) = (Vec::new(), vec![1; 150_000]);
    let mut writer = BackupWriter::new(&key(), &contents(), &mut file).unwrap();
    for _ in 0..2 {
        writer.add_image(&image(&blob, &blob)[..]).unwrap();
    }
    writer.finish().unwrap();
    assert_eq!(read(&key(), &file).unwrap(), [150_000]);
    assert!(matches!(read(&RecoveryKey::generate().unwrap(), &file), Err(ReadError::WrongKey)));
    assert!(matches!(read(&key(), &[&file[..], b"\n"].concat()), Err(ReadError::Damaged)));

    let boundaries = (0..3).map(|chunk| HEADER_BYTES + chunk * SEALED_BYTES);
    for index in (0..HEADER_BYTES).chain(boundaries).chain([100_000, file.len() - 1]) {
        let mut flipped = file.clone();
        flipped[index] ^= 1;
        for damaged in [&flipped[..], &file[..index]] {
            let error = read(&key(), damaged).unwrap_err();
            assert!(
                index < HEADER_BYTES || matches!(error, ReadError::Damaged),
                "{index}: {error}"
            );
        }
    }
}

#[test]
fn a_corrupt_blob_fails_the_backup_and_leaves_no_valid_file() {
    let mut file = Vec::new();
    let mut writer = BackupWriter::new(&key(), &contents(), &mut file).unwrap();
    assert!(writer.add_image(&image(b"layer", b"lager")[..]).is_err());
    drop(writer);
    assert!(matches!(read(&key(), &file), Err(ReadError::Damaged)));
}

#[test]
fn a_newer_format_or_field_is_refused() {
    #[derive(Serialize)]
    struct Later {
        cluster: ClusterId,
        version: Version,
        taken_at: Timestamp,
        content: ClusterContent,
        images: Vec<Image>,
        replicated: std::collections::BTreeMap<String, u64>,
        addition: u8,
    }
    let state = |addition| {
        let (cluster, version, taken_at) =
            (ClusterId::from_random(1), Version(1), Timestamp::default());
        let (content, images) = (ClusterContent::default(), Vec::new());
        frame(&format::encode(&Later {
            cluster,
            version,
            taken_at,
            content,
            images,
            replicated: [].into(),
            addition,
        }))
    };
    assert_eq!(decode_state(&state(0)).unwrap().version, Version(1));
    assert!(matches!(decode_state(&state(1)), Err(ReadError::Newer)));

    let mut file = Vec::new();
    BackupWriter::with_format(2, &key(), &contents(), &mut file).unwrap().finish().unwrap();
    assert!(matches!(read(&key(), &file), Err(ReadError::Newer)));
}

#[test]
fn an_endless_or_expensive_header_is_refused() {
    let endless = b"age-encryption.org/v1\n-> scrypt ".chain(io::repeat(b'A'));
    assert!(matches!(decrypt(&key(), endless), Err(ReadError::Damaged)));
    assert!(matches!(decrypt(&key(), io::repeat(0)), Err(ReadError::NotABackup)));

    let mut file = encrypt(&key(), Vec::new()).unwrap().finish().unwrap();
    let work_factor = file.windows(4).position(|text| text == b" 10\n").unwrap();
    file[work_factor + 1] = b'4';
    assert!(matches!(decrypt(&key(), &file[..]), Err(ReadError::Damaged)));
}
