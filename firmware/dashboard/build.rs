//! Compresses the dashboard's assets and the manual at build time, and lists them for `files.rs`.

use std::{
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use flate2::{Compression, Crc, write::GzEncoder};

/// The directories that are served, each with the path that it has in the dashboard.
const SOURCES: [Source; 3] = [
    Source { directory: "assets", path: "" },
    Source { directory: "../../docs", path: "/manual/docs" },
    Source { directory: "../../hardware", path: "/manual/hardware" },
];
/// Text files that no page shows.
const SKIPPED: [&str; 2] = ["/manual/docs/design", "/vendor/README.md"];

struct Source {
    directory: &'static str,
    path: &'static str,
}

fn main() -> io::Result<()> {
    let out = PathBuf::from(env::var("OUT_DIR").map_err(io::Error::other)?);
    let mut files = Vec::new();
    for Source { directory, path } in SOURCES {
        println!("cargo:rerun-if-changed={directory}");
        collect(Path::new(directory), path, &out, &mut files)?;
    }
    files.sort();
    fs::write(out.join("dashboard.rs"), format!("&[{}]", files.join(",\n")))
}

fn collect(directory: &Path, served: &str, out: &Path, files: &mut Vec<String>) -> io::Result<()> {
    fs::create_dir_all(out.join(format!("assets{served}")))?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = format!("{served}/{}", entry.file_name().display());
        if SKIPPED.contains(&path.as_str()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), &path, out, files)?;
        } else if let Some(kind) = media_type(&path) {
            files.push(compress(&fs::read(entry.path())?, &path, kind, out)?);
        }
    }
    Ok(())
}

/// `None` for files that are not served, such as licences and type declarations.
fn media_type(path: &str) -> Option<&'static str> {
    match path.rsplit('.').next()? {
        "js" | "mjs" => Some("text/javascript; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "md" => Some("text/markdown; charset=utf-8"),
        "png" => Some("image/png"),
        "svg" => Some("image/svg+xml"),
        "wasm" => Some("application/wasm"),
        _ => None,
    }
}

/// Writes the compressed asset below `out`, and returns the source of its `File`.
fn compress(content: &[u8], path: &str, kind: &str, out: &Path) -> io::Result<String> {
    let (mut gzip, mut checksum) = (GzEncoder::new(Vec::new(), Compression::best()), Crc::new());
    gzip.write_all(content)?;
    checksum.update(content);
    let name = format!("assets{path}.gz");
    fs::write(out.join(&name), gzip.finish()?)?;
    let tag = format!("W/\"{:x}-{:x}\"", checksum.amount(), checksum.sum());
    Ok(format!(
        "File {{ path: {path:?}, kind: {kind:?}, tag: {tag:?}, gzip: include_bytes!({name:?}) }}"
    ))
}
