//! Reads sections of 64-bit little-endian ELF files.

use anyhow::{Context, Result, bail};

/// The tag of a dynamic entry that names a shared library.
const DT_NEEDED: usize = 1;
const DYNAMIC_ENTRY_BYTES: usize = 16;

/// The path of a program's dynamic loader. `None` for a static program.
pub(crate) fn interpreter(elf: &[u8]) -> Result<Option<&str>> {
    section(elf, ".interp")?.map(|path| read_string(path, 0)).transpose()
}

/// The names of the shared libraries that the file links to directly.
pub(crate) fn needed(elf: &[u8]) -> Result<Vec<&str>> {
    let Some(dynamic) = section(elf, ".dynamic")? else { return Ok(Vec::new()) };
    let strings = section(elf, ".dynstr")?.context("section .dynstr is missing")?;
    let mut names = Vec::new();
    for entry in dynamic.as_chunks::<DYNAMIC_ENTRY_BYTES>().0 {
        if read_u64(entry, 0)? == DT_NEEDED {
            names.push(read_string(strings, read_u64(entry, 8)?)?);
        }
    }
    Ok(names)
}

/// The content of the section called `name`.
pub(crate) fn section<'a>(elf: &'a [u8], name: &str) -> Result<Option<&'a [u8]>> {
    if !elf.starts_with(b"\x7fELF\x02\x01") {
        bail!("not a 64-bit little-endian ELF file");
    }
    let headers = read_u64(elf, 0x28)?;
    let size = usize::from(read_u16(elf, 0x3a)?);
    let count = read_u16(elf, 0x3c)?;
    let names = read_u16(elf, 0x3e)?;
    let header = |index: u16| -> Result<&[u8]> {
        let offset = headers + usize::from(index) * size;
        elf.get(offset..offset + size).context("the file is truncated")
    };
    let content = |header: &[u8]| -> Result<&'a [u8]> {
        let (offset, size) = (read_u64(header, 0x18)?, read_u64(header, 0x20)?);
        elf.get(offset..offset + size).context("the file is truncated")
    };
    let names = content(header(names)?)?;
    for index in 0..count {
        let header = header(index)?;
        if read_string(names, u32::from_le_bytes(read_array(header, 0)?) as usize)? == name {
            return content(header).map(Some);
        }
    }
    Ok(None)
}

fn read_string(table: &[u8], offset: usize) -> Result<&str> {
    let bytes = table.get(offset..).context("the file is truncated")?;
    Ok(std::ffi::CStr::from_bytes_until_nul(bytes)?.to_str()?)
}

fn read_array<const N: usize>(bytes: &[u8], offset: usize) -> Result<[u8; N]> {
    let bytes = bytes.get(offset..offset + N).context("the file is truncated")?;
    Ok(bytes.try_into()?)
}

fn read_u16(bytes: &[u8], offset: usize) -> Result<u16> {
    Ok(u16::from_le_bytes(read_array(bytes, offset)?))
}

fn read_u64(bytes: &[u8], offset: usize) -> Result<usize> {
    Ok(usize::try_from(u64::from_le_bytes(read_array(bytes, offset)?))?)
}
