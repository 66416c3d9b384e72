//! Serves the dashboard's compressed assets with cache validators.

use axum::{
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};

/// An asset that `build.rs` compressed.
struct File {
    path: &'static str,
    kind: &'static str,
    tag: &'static str,
    brotli: &'static [u8],
    gzip: &'static [u8],
}

static FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/dashboard.rs"));

/// The paths of all files.
pub(super) fn paths() -> impl Iterator<Item = &'static str> {
    FILES.iter().map(|file| file.path)
}

/// The asset at a path, or 304 if the browser's copy is current.
pub(super) fn respond(path: &str, headers: &HeaderMap) -> Response {
    let Some(file) = FILES.iter().find(|file| file.path == path) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let value = |name| headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let known = [
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, file.tag),
        (header::VARY, "accept-encoding"),
    ];
    if value(header::IF_NONE_MATCH) == file.tag {
        return (StatusCode::NOT_MODIFIED, known).into_response();
    }
    let (encoding, bytes) =
        match value(header::ACCEPT_ENCODING).split(',').any(|it| it.trim() == "br") {
            true => ("br", file.brotli),
            false => ("gzip", file.gzip),
        };
    (known, [(header::CONTENT_TYPE, file.kind), (header::CONTENT_ENCODING, encoding)], bytes)
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brotli_is_for_those_who_ask_for_it() {
        for (asked, sent) in
            [("gzip, deflate, br, zstd", "br"), ("gzip", "gzip"), ("br;q=0, gzip", "gzip")]
        {
            let headers = HeaderMap::from_iter([(header::ACCEPT_ENCODING, asked.parse().unwrap())]);
            assert_eq!(respond("/main.js", &headers).headers()[header::CONTENT_ENCODING], sent);
        }
    }

    #[test]
    fn a_browser_that_has_a_file_is_not_sent_it_again() {
        let first = respond("/main.js", &HeaderMap::new());
        assert_eq!(first.status(), StatusCode::OK);
        let tag = first.headers()[header::ETAG].clone();
        let second = respond("/main.js", &HeaderMap::from_iter([(header::IF_NONE_MATCH, tag)]));
        assert_eq!(second.status(), StatusCode::NOT_MODIFIED);
        assert_eq!(respond("/../Cargo.toml", &HeaderMap::new()).status(), StatusCode::NOT_FOUND);
    }
}
