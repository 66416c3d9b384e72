//! Serves the dashboard's compressed assets with cache validators.
//!
//! Only gzip is embedded: every browser accepts it, and a second encoding would nearly double the
//! assets' share of the binary.

use axum::{
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};

/// An asset that `build.rs` compressed.
struct File {
    path: &'static str,
    kind: &'static str,
    tag: &'static str,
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
    let cache_headers = [(header::CACHE_CONTROL, "no-cache"), (header::ETAG, file.tag)];
    if value(header::IF_NONE_MATCH) == file.tag {
        return (StatusCode::NOT_MODIFIED, cache_headers).into_response();
    }
    (
        cache_headers,
        [(header::CONTENT_TYPE, file.kind), (header::CONTENT_ENCODING, "gzip")],
        file.gzip,
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assets_in_subdirectories_are_served_with_their_media_type() {
        for (path, kind) in [
            ("/pages/overview/applications.js", "text/javascript; charset=utf-8"),
            ("/manual/docs/walkthrough.md", "text/markdown; charset=utf-8"),
            ("/favicon.svg", "image/svg+xml"),
        ] {
            assert_eq!(respond(path, &HeaderMap::new()).headers()[header::CONTENT_TYPE], kind);
        }
        assert!(paths().all(|path| path != "/vendor/README.md"));
    }

    #[test]
    fn a_cached_asset_is_not_resent() {
        let first = respond("/main.js", &HeaderMap::new());
        assert_eq!(first.status(), StatusCode::OK);
        let tag = first.headers()[header::ETAG].clone();
        let second = respond("/main.js", &HeaderMap::from_iter([(header::IF_NONE_MATCH, tag)]));
        assert_eq!(second.status(), StatusCode::NOT_MODIFIED);
        assert_eq!(respond("/../Cargo.toml", &HeaderMap::new()).status(), StatusCode::NOT_FOUND);
    }
}
