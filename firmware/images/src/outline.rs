//! A registry's view of a manifest: its type and its references, with any digest algorithm.
//! [`crate::import`] decides whether it is a runnable image.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ContentDigest, DocumentError, Limits, manifest::check_count};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// The configuration media types of runnable images.
const IMAGE_CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

/// The fields of a manifest or index that a registry needs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outline {
    media_type: Option<String>,
    artifact_type: Option<String>,
    config: Option<Part>,
    layers: Option<Vec<Part>>,
    manifests: Option<Vec<Part>>,
    subject: Option<Part>,
    annotations: Option<BTreeMap<String, String>>,
}

/// A descriptor in a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Part {
    #[serde(default)]
    media_type: String,
    digest: String,
    pub(crate) size: u64,
}

/// An entry in the referrers API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Referrer {
    /// The manifest's media type.
    pub media_type: String,
    /// The manifest's digest, as it was pushed.
    pub digest: String,
    /// The manifest's size, in bytes.
    pub size: u64,
    /// The manifest's artifact type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// The manifest's annotations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

impl Part {
    pub(crate) fn digest(&self) -> Result<ContentDigest, DocumentError> {
        self.digest.parse().map_err(|_| DocumentError::BadDigest { text: self.digest.clone() })
    }

    /// Whether the layer is non-distributable, as in some Windows base images.
    pub(crate) fn is_foreign(&self) -> bool {
        self.media_type.contains("nondistributable") || self.media_type.contains("foreign")
    }
}

impl Outline {
    pub(crate) fn parse(bytes: &[u8], limits: &Limits) -> Result<Self, DocumentError> {
        let outline: Self = serde_json::from_slice(bytes)?;
        if outline.manifests.is_none() && outline.config.is_none() {
            return Err(DocumentError::UnknownStructure);
        }
        check_count(
            "number of manifests in an index",
            outline.manifests().len(),
            limits.manifests,
        )?;
        check_count("number of layers in an image", outline.layers().len(), limits.layers)?;
        Ok(outline)
    }

    /// The manifests of an index.
    pub(crate) fn manifests(&self) -> &[Part] {
        self.manifests.as_deref().unwrap_or_default()
    }

    /// The layers of a manifest.
    pub(crate) fn layers(&self) -> &[Part] {
        self.layers.as_deref().unwrap_or_default()
    }

    /// The blobs of a manifest: its configuration and its layers.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Part> {
        self.config.iter().chain(self.layers())
    }

    /// The digest of the manifest that this one refers to.
    pub(crate) fn subject(&self) -> Option<&str> {
        self.subject.as_ref().map(|subject| subject.digest.as_str())
    }

    /// Whether this is a runnable image.
    pub(crate) fn is_image(&self) -> bool {
        let kind = self.config.as_ref().map(|config| config.media_type.as_str());
        kind.is_some_and(|kind| IMAGE_CONFIGS.contains(&kind))
    }

    /// The declared media type, or one inferred from the structure.
    pub(crate) fn media_type(&self) -> &str {
        let shape = if self.manifests.is_some() { INDEX } else { MANIFEST };
        self.media_type.as_deref().unwrap_or(shape)
    }

    /// This manifest's entry in its subject's referrers list.
    pub(crate) fn referrer(&self, digest: &ContentDigest, size: u64) -> Referrer {
        let config = self.config.as_ref().map(|config| config.media_type.clone());
        let own = self.artifact_type.clone().filter(|own| !own.is_empty());
        Referrer {
            media_type: self.media_type().to_owned(),
            digest: digest.to_string(),
            size,
            artifact_type: own.or(config),
            annotations: self.annotations.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::vec,
        prelude::{any, proptest},
        sample::Index,
    };

    use super::*;
    use crate::{ImageConfig, manifest};

    /// A manifest, an index and a configuration with every field that is parsed.
    const DOCUMENTS: [&str; 3] = [
        r#"{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa","size":7},"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar+gzip","digest":"sha256:bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb","size":9}],"annotations":{"a":"b"}}"#,
        r#"{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"sha256:cccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccccc","size":5,"platform":{"os":"linux","architecture":"arm","variant":"v7"}}],"subject":{"digest":"x","size":1}}"#,
        r#"{"os":"linux","architecture":"arm64","created":"2026-01-01T00:00:00Z","rootfs":{"type":"layers","diff_ids":["sha256:dddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddd"]},"config":{"Env":["A=b"],"Cmd":["/a"],"Healthcheck":{"Test":["CMD","x"],"Interval":5}},"history":[{"created_by":"x","empty_layer":true}]}"#,
    ];
    /// Fragments to splice into the documents.
    const PARTS: [&str; 12] = [
        "",
        "null",
        "[]",
        "{}",
        "-1",
        "1e999",
        "\"",
        "}",
        "[[[[[[",
        "\\u0000",
        "18446744073709551616",
        "é",
    ];

    proptest! {
        #[test]
        fn corrupt_documents_do_not_panic(
            changes in vec((any::<Index>(), 0..40_usize, any::<Index>()), 1..5),
        ) {
            for document in DOCUMENTS {
                let mut bytes = document.as_bytes().to_vec();
                for (index, length, part) in &changes {
                    let begin = index.index(bytes.len());
                    let end = (begin + length).min(bytes.len());
                    bytes.splice(begin..end, part.get(&PARTS).bytes());
                    bytes.push(b' ');
                }
                let limits = Limits::default();
                if let Ok(outline) = Outline::parse(&bytes, &limits) {
                    let _ = (outline.media_type(), outline.is_image(), outline.subject());
                    outline.blobs().chain(outline.manifests()).for_each(|part| drop(part.digest()));
                }
                let _ = ImageConfig::parse(&bytes);
                if let Ok(manifest::Document::Index(manifests)) = manifest::parse(&bytes, &limits) {
                    let _ = manifest::choose(&manifests, &manifest::native_platform());
                }
            }
        }
    }

    fn parse(text: &str) -> Result<Outline, DocumentError> {
        Outline::parse(text.as_bytes(), &Limits::default())
    }

    #[test]
    fn the_media_type_is_declared_or_inferred() {
        let index = parse(r#"{"manifests":[]}"#).unwrap();
        assert_eq!((index.media_type(), index.is_image()), (INDEX, false));
        let text = r#"{"mediaType":"x/y","config":{"mediaType":"c","digest":"d","size":1},
            "subject":{"digest":"s","size":2},"annotations":{"a":"b"}}"#;
        let manifest = parse(text).unwrap();
        assert_eq!((manifest.media_type(), manifest.subject()), ("x/y", Some("s")));
        let referrer = manifest.referrer(&ContentDigest::Sha512("sha512:0".to_owned()), 9);
        assert_eq!((referrer.artifact_type.as_deref(), referrer.size), (Some("c"), 9));
        assert!(manifest.blobs().all(|blob| blob.digest().is_err()));
    }

    #[test]
    fn invalid_manifests_are_rejected() {
        for text in ["", "{}", "[]", r#"{"layers":[]}"#, r#"{"manifests":7}"#] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
