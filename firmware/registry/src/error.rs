//! Errors, with the codes of the distribution specification.

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bramble_images::{BlobError, DeleteError, PushManifestError, UploadError};
use serde_json::json;

/// An error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    BlobUnknown,
    /// A chunk is out of order.
    BlobUploadInvalid,
    BlobUploadUnknown,
    DigestInvalid,
    ManifestBlobUnknown,
    ManifestInvalid,
    ManifestUnknown,
    NameInvalid,
    SizeInvalid,
    Unauthorized,
    Denied,
    Unsupported,
    TooManyRequests,
    /// An internal error.
    Unknown,
}

/// An error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ErrorResponse {
    pub(super) code: Code,
    pub(super) message: String,
}

impl ErrorResponse {
    pub(super) fn new(code: Code, message: impl ToString) -> Self {
        Self { code, message: message.to_string() }
    }
}

impl Code {
    const fn status_and_name(self) -> (StatusCode, &'static str) {
        match self {
            Self::BlobUnknown => (StatusCode::NOT_FOUND, "BLOB_UNKNOWN"),
            Self::BlobUploadInvalid => (StatusCode::RANGE_NOT_SATISFIABLE, "BLOB_UPLOAD_INVALID"),
            Self::BlobUploadUnknown => (StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN"),
            Self::DigestInvalid => (StatusCode::BAD_REQUEST, "DIGEST_INVALID"),
            Self::ManifestBlobUnknown => (StatusCode::BAD_REQUEST, "MANIFEST_BLOB_UNKNOWN"),
            Self::ManifestInvalid => (StatusCode::BAD_REQUEST, "MANIFEST_INVALID"),
            Self::ManifestUnknown => (StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN"),
            Self::NameInvalid => (StatusCode::BAD_REQUEST, "NAME_INVALID"),
            Self::SizeInvalid => (StatusCode::PAYLOAD_TOO_LARGE, "SIZE_INVALID"),
            Self::Unauthorized => (StatusCode::UNAUTHORIZED, "UNAUTHORIZED"),
            Self::Denied => (StatusCode::FORBIDDEN, "DENIED"),
            Self::Unsupported => (StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED"),
            Self::TooManyRequests => (StatusCode::TOO_MANY_REQUESTS, "TOOMANYREQUESTS"),
            Self::Unknown => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN"),
        }
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let (status, code) = self.code.status_and_name();
        (status, Json(json!({"errors": [{"code": code, "message": self.message}]}))).into_response()
    }
}

impl From<BlobError> for ErrorResponse {
    fn from(error: BlobError) -> Self {
        let code = match &error {
            BlobError::Missing { .. } => Code::BlobUnknown,
            BlobError::OverLimit(_) => Code::SizeInvalid,
            _ => Code::Unknown,
        };
        Self::new(code, bramble_cluster::chain(&error))
    }
}

impl From<UploadError> for ErrorResponse {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Blob(error) => error.into(),
            UploadError::WrongDigest { .. } => Self::new(Code::DigestInvalid, error),
        }
    }
}

impl From<PushManifestError> for ErrorResponse {
    fn from(error: PushManifestError) -> Self {
        let code = match &error {
            PushManifestError::Name(_) => Code::NameInvalid,
            PushManifestError::Document(_)
            | PushManifestError::Load(_)
            | PushManifestError::OverLimit(_) => Code::ManifestInvalid,
            PushManifestError::WrongDigest { .. } => Code::DigestInvalid,
            PushManifestError::Missing { .. } => Code::ManifestBlobUnknown,
            PushManifestError::Blob(_) | PushManifestError::Index(_) => Code::Unknown,
        };
        Self::new(code, bramble_cluster::chain(&error))
    }
}

impl From<DeleteError> for ErrorResponse {
    fn from(error: DeleteError) -> Self {
        let code = match &error {
            DeleteError::Referenced { .. } => Code::Unsupported,
            DeleteError::Index(_) => Code::Unknown,
        };
        Self::new(code, bramble_cluster::chain(&error))
    }
}
