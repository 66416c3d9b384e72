//! Parses paths below `/v2/`. Repository names contain slashes, so a path is parsed from its end.

use bramble_cluster::ImageName;

use crate::error::{Code, ErrorResponse};

/// The resource of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target<'a> {
    /// All repositories.
    Catalog,
    Tags {
        repository: &'a str,
    },
    Referrers {
        repository: &'a str,
        subject: &'a str,
    },
    /// A manifest, by its tag or digest.
    Manifest {
        repository: &'a str,
        reference: &'a str,
    },
    Blob {
        repository: &'a str,
        digest: &'a str,
    },
    /// The endpoint that starts uploads.
    Uploads {
        repository: &'a str,
    },
    /// An upload in progress.
    Upload {
        repository: &'a str,
        id: &'a str,
    },
}

impl<'a> Target<'a> {
    /// Parses a path.
    pub(super) fn parse(path: &'a str) -> Result<Self, ErrorResponse> {
        let unknown = || ErrorResponse::new(Code::NameInvalid, format!("/v2/{path} not found"));
        if path == "_catalog" {
            return Ok(Self::Catalog);
        }
        let (before, last) = path.rsplit_once('/').ok_or_else(unknown)?;
        let (repository, target) = if let Some(repository) = before.strip_suffix("/blobs/uploads") {
            let target = match last {
                "" => Self::Uploads { repository },
                id => Self::Upload { repository, id },
            };
            (repository, target)
        } else {
            let (repository, kind) = before.rsplit_once('/').ok_or_else(unknown)?;
            let target = match kind {
                "tags" if last == "list" => Self::Tags { repository },
                "referrers" => Self::Referrers { repository, subject: last },
                "manifests" => Self::Manifest { repository, reference: last },
                "blobs" if last == "uploads" => Self::Uploads { repository },
                "blobs" => Self::Blob { repository, digest: last },
                _ => return Err(unknown()),
            };
            (repository, target)
        };
        let name = ImageName::own(repository, "latest");
        name.map_err(|error| ErrorResponse::new(Code::NameInvalid, error))?;
        Ok(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repository_names_may_contain_route_keywords() {
        for (path, target) in [
            ("_catalog", Target::Catalog),
            ("a/tags/list", Target::Tags { repository: "a" }),
            ("a/b/manifests/1.0", Target::Manifest { repository: "a/b", reference: "1.0" }),
            ("manifests/manifests/x", Target::Manifest { repository: "manifests", reference: "x" }),
            ("a/blobs/sha256:0", Target::Blob { repository: "a", digest: "sha256:0" }),
            ("a/blobs/uploads/", Target::Uploads { repository: "a" }),
            ("a/blobs/uploads", Target::Uploads { repository: "a" }),
            ("a/blobs/uploads/7", Target::Upload { repository: "a", id: "7" }),
            ("a/referrers/s", Target::Referrers { repository: "a", subject: "s" }),
        ] {
            assert_eq!(Target::parse(path), Ok(target), "{path}");
        }
        for path in ["", "a", "a/b", "A/tags/list", "/tags/list", "a/../b/manifests/1", "a/tags/x"]
        {
            assert!(Target::parse(path).is_err(), "{path}");
        }
    }
}
