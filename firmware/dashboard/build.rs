//! Compresses the dashboard's assets at build time, and lists them for `files.rs`.

use std::{env, fs, io, io::Write, path::PathBuf};

use brotli::{BrotliCompress, enc::BrotliEncoderParams};
use flate2::{Compression, Crc, write::GzEncoder};

const ASSETS: &str = "assets";

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed={ASSETS}");
    let mut files = Vec::new();
    for folder in ["", "/vendor"] {
        for entry in fs::read_dir(format!("{ASSETS}{folder}"))? {
            let path = format!("{folder}/{}", entry?.file_name().display());
            let kind = match path.rsplit('.').next() {
                Some("js" | "mjs") => "text/javascript; charset=utf-8",
                Some("css") => "text/css; charset=utf-8",
                Some("wasm") => "application/wasm",
                _ => continue,
            };
            files.push(file(&path, kind)?);
        }
    }
    files.sort();
    let out = PathBuf::from(env::var("OUT_DIR").map_err(io::Error::other)?);
    fs::write(out.join("dashboard.rs"), format!("&[{}]", files.join(",\n")))
}

/// A `File`, as source.
fn file(path: &str, kind: &str) -> io::Result<String> {
    let content = fs::read(format!("{ASSETS}{path}"))?;
    let (mut brotli, mut gzip, mut sum) =
        (Vec::new(), GzEncoder::new(Vec::new(), Compression::best()), Crc::new());
    BrotliCompress(
        &mut &content[..],
        &mut brotli,
        &BrotliEncoderParams { lgwin: 18, ..Default::default() },
    )?;
    gzip.write_all(&content)?;
    sum.update(&content);
    let tag = format!("W/\"{:x}-{:x}\"", sum.amount(), sum.sum());
    Ok(format!(
        "File {{ path: {path:?}, kind: {kind:?}, tag: {tag:?}, brotli: b\"{}\", gzip: b\"{}\" }}",
        brotli.escape_ascii(),
        gzip.finish()?.escape_ascii()
    ))
}
