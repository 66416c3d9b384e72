//! Compresses the dashboard's assets at build time, and lists them for `files.rs`.

use std::{
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use flate2::{Compression, Crc, write::GzEncoder};

const ASSETS: &str = "assets";

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed={ASSETS}");
    let out = PathBuf::from(env::var("OUT_DIR").map_err(io::Error::other)?);
    let (mut files, mut directories) = (Vec::new(), vec![String::new()]);
    while let Some(directory) = directories.pop() {
        fs::create_dir_all(out.join(format!("{ASSETS}{directory}")))?;
        for entry in fs::read_dir(format!("{ASSETS}{directory}"))? {
            let entry = entry?;
            let path = format!("{directory}/{}", entry.file_name().display());
            if entry.file_type()?.is_dir() {
                directories.push(path);
            } else if let Some(kind) = media_type(&path) {
                files.push(compress(&path, kind, &out)?);
            }
        }
    }
    files.sort();
    fs::write(out.join("dashboard.rs"), format!("&[{}]", files.join(",\n")))
}

/// `None` for files that are not served, such as licences and type declarations.
fn media_type(path: &str) -> Option<&'static str> {
    match path.rsplit('.').next()? {
        "js" | "mjs" => Some("text/javascript; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "svg" => Some("image/svg+xml"),
        "wasm" => Some("application/wasm"),
        _ => None,
    }
}

/// Writes the compressed asset below `out`, and returns the source of its `File`.
fn compress(path: &str, kind: &str, out: &Path) -> io::Result<String> {
    let content = fs::read(format!("{ASSETS}{path}"))?;
    let (mut gzip, mut checksum) = (GzEncoder::new(Vec::new(), Compression::best()), Crc::new());
    gzip.write_all(&content)?;
    checksum.update(&content);
    let name = format!("{ASSETS}{path}.gz");
    fs::write(out.join(&name), gzip.finish()?)?;
    let tag = format!("W/\"{:x}-{:x}\"", checksum.amount(), checksum.sum());
    Ok(format!(
        "File {{ path: {path:?}, kind: {kind:?}, tag: {tag:?}, gzip: include_bytes!({name:?}) }}"
    ))
}
