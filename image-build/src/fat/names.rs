//! FAT file names: an 8.3 short name, preceded by long-name entries where needed.

use std::collections::BTreeSet;

use anyhow::{Result, bail};

/// The characters per long-name entry.
const CHARS_PER_ENTRY: usize = 13;
const ATTR_LONG_NAME: u8 = 0x0f;

/// The short names in use in a directory.
#[derive(Debug, Default)]
pub(super) struct ShortNames(BTreeSet<[u8; 11]>);

/// A volume label, padded for the directory entry and the boot sector.
pub(super) fn label(label: &str) -> [u8; 11] {
    let mut padded = [b' '; 11];
    for (to, from) in padded.iter_mut().zip(label.bytes()) {
        *to = from;
    }
    padded
}

/// The short name and the long-name entries for `name`.
pub(super) fn entries(
    name: &str,
    used_names: &mut ShortNames,
) -> Result<([u8; 11], Vec<[u8; 32]>)> {
    if name.is_empty() || name.len() > 255 || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        bail!("invalid FAT file name `{name}`");
    }
    if let Some(short) = parse_short_name(name)
        && used_names.0.insert(short)
    {
        return Ok((short, Vec::new()));
    }
    // A name that differs only in case gets no numeric suffix, so that boot code without long-name
    // support finds `bootcode.bin`.
    if let Some(short) = parse_short_name(&name.to_ascii_uppercase())
        && used_names.0.insert(short)
    {
        return Ok((short, long(name, checksum(short))));
    }
    for number in 1..=9999 {
        let short = with_numeric_tail(name, number);
        if used_names.0.insert(short) {
            return Ok((short, long(name, checksum(short))));
        }
    }
    bail!("too many names like `{name}`")
}

/// The short name, if `name` is already a valid 8.3 name.
fn parse_short_name(name: &str) -> Option<[u8; 11]> {
    let (stem, extension) = name.split_once('.').unwrap_or((name, ""));
    let fits = |part: &str, max_length: usize| {
        part.len() <= max_length && part.bytes().all(is_short_name_byte)
    };
    (!stem.is_empty() && fits(stem, 8) && fits(extension, 3)).then(|| short_name(stem, extension))
}

fn is_short_name_byte(byte: u8) -> bool {
    byte.is_ascii_uppercase() || byte.is_ascii_digit() || b"-_~".contains(&byte)
}

/// `bcm2711-rpi-4-b.dtb` with number 2 is `BCM271~2.DTB`.
fn with_numeric_tail(name: &str, number: u32) -> [u8; 11] {
    let sanitize = |part: &str| -> String {
        let upper = part.bytes().map(|byte| byte.to_ascii_uppercase());
        upper.filter(|byte| is_short_name_byte(*byte)).map(char::from).collect()
    };
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let (stem, extension) = (sanitize(stem), sanitize(extension));
    let number = format!("~{number}");
    let stem_length = stem.len().min(8 - number.len());
    short_name(&format!("{}{number}", &stem[..stem_length]), &extension[..extension.len().min(3)])
}

fn short_name(stem: &str, extension: &str) -> [u8; 11] {
    label(&format!("{stem:8}{extension}"))
}

fn checksum(short: [u8; 11]) -> u8 {
    short.iter().fold(0, |checksum: u8, byte| checksum.rotate_right(1).wrapping_add(*byte))
}

/// The entries of a long name, in reverse order.
fn long(name: &str, checksum: u8) -> Vec<[u8; 32]> {
    /// The offsets of the characters in an entry.
    const CHAR_OFFSETS: [usize; CHARS_PER_ENTRY] = [1, 3, 5, 7, 9, 14, 16, 18, 20, 22, 24, 28, 30];
    let code_units: Vec<u16> = name.encode_utf16().collect();
    let chunks = code_units.chunks(CHARS_PER_ENTRY);
    let count = chunks.len();
    let mut entries: Vec<[u8; 32]> = (1_u8..)
        .zip(chunks)
        .map(|(number, chunk)| {
            let mut entry = [0; 32];
            entry[0] = if usize::from(number) == count { number | 0x40 } else { number };
            entry[11] = ATTR_LONG_NAME;
            entry[13] = checksum;
            let padded = chunk.iter().copied().chain([0]).chain(std::iter::repeat(0xffff));
            for (offset, code_unit) in CHAR_OFFSETS.into_iter().zip(padded) {
                entry[offset..offset + 2].copy_from_slice(&code_unit.to_le_bytes());
            }
            entry
        })
        .collect();
    entries.reverse();
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_case_name_keeps_its_plain_short_name() {
        let mut used_names = ShortNames::default();
        let (short, long) = entries("bootcode.bin", &mut used_names).unwrap();
        assert_eq!((&short, long.len()), (b"BOOTCODEBIN", 1));
        let (short, _) = entries("autoboot.txt", &mut used_names).unwrap();
        assert_eq!(&short, b"AUTOBOOTTXT");
        let (short, _) = entries("bcm2711-rpi-4-b.dtb", &mut used_names).unwrap();
        assert_eq!(&short, b"BCM271~1DTB");
        let (short, long) = entries("CONFIG.TXT", &mut used_names).unwrap();
        assert_eq!((&short, long.len()), (b"CONFIG  TXT", 0));
        let (short, _) = entries("config.txt", &mut used_names).unwrap();
        assert_eq!(&short, b"CONFIG~1TXT", "two files have two short names");
    }
}
