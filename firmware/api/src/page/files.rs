//! The dashboard's files, as browsers get them: small, and once.

use std::{io::Write, sync::OnceLock};

use axum::{
    body::Bytes,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use flate2::{Compression, write::GzEncoder};
use ring::digest::{SHA256, digest};

const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

/// A file of the page.
struct File {
    path: &'static str,
    kind: &'static str,
    content: &'static [u8],
}

macro_rules! files {
    ($($path:literal = $kind:ident),+ $(,)?) => {
        &[$(File {
            path: $path,
            kind: $kind,
            content: include_bytes!(concat!("../dashboard", $path)),
        }),+]
    };
}

const FILES: &[File] = files! {
    "/style.css" = STYLE,
    "/main.js" = SCRIPT,
    "/state.js" = SCRIPT,
    "/shelf.js" = SCRIPT,
    "/service.js" = SCRIPT,
    "/board.js" = SCRIPT,
    "/deploy.js" = SCRIPT,
    "/accesses.js" = SCRIPT,
    "/answers.js" = SCRIPT,
    "/terminal.js" = SCRIPT,
    "/view.js" = SCRIPT,
    "/vendor/preact.mjs" = SCRIPT,
    "/vendor/htm.module.js" = SCRIPT,
    "/vendor/wasm-bridge.js" = SCRIPT,
    "/vendor/wasm-inline.js" = SCRIPT,
    "/vendor/input.js" = SCRIPT,
    "/vendor/hyperlink.js" = SCRIPT,
};

/// A file as it is sent: compressed when the first browser asks, since most boards are never asked.
struct Packed {
    bytes: Bytes,
    tag: HeaderValue,
}

static PACKED: [OnceLock<Option<Packed>>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];

/// The paths of all files.
pub(super) fn paths() -> impl Iterator<Item = &'static str> {
    FILES.iter().map(|file| file.path)
}

/// The file of a path. A browser that has it already is told so.
pub(super) fn answer(path: &str, headers: &HeaderMap) -> Response {
    let Some(number) = FILES.iter().position(|file| file.path == path) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let file = &FILES[number];
    let Some(packed) = PACKED[number].get_or_init(|| pack(file.content)) else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let known = [
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (header::ETAG, packed.tag.clone()),
    ];
    if headers.get(header::IF_NONE_MATCH) == Some(&packed.tag) {
        return (StatusCode::NOT_MODIFIED, known).into_response();
    }
    let sent = [
        (header::CONTENT_TYPE, HeaderValue::from_static(file.kind)),
        (header::CONTENT_ENCODING, HeaderValue::from_static("gzip")),
    ];
    (known, sent, packed.bytes.clone()).into_response()
}

fn pack(content: &[u8]) -> Option<Packed> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::best());
    packer.write_all(content).ok()?;
    let tag = format!("\"{}\"", hex::encode(&digest(&SHA256, content).as_ref()[..12]));
    Some(Packed { bytes: packer.finish().ok()?.into(), tag: tag.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_of_the_dashboard_is_less_than_sixty_kilobytes() {
        let packed = FILES.iter().map(|file| pack(file.content).expect("it is packed").bytes.len());
        assert!(packed.sum::<usize>() < 60_000);
    }

    #[test]
    fn a_browser_that_has_a_file_is_not_sent_it_again() {
        let first = answer("/main.js", &HeaderMap::new());
        assert_eq!(first.status(), StatusCode::OK);
        let tag = first.headers()[header::ETAG].clone();
        let second = answer("/main.js", &HeaderMap::from_iter([(header::IF_NONE_MATCH, tag)]));
        assert_eq!(second.status(), StatusCode::NOT_MODIFIED);
        assert_eq!(answer("/../Cargo.toml", &HeaderMap::new()).status(), StatusCode::NOT_FOUND);
    }
}
