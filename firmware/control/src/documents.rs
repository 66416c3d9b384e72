//! Secrets and configs. No operation returns the content of a secret.

use bramble_api_types::document::{Comparison, Document, DocumentCreated, DocumentSpec};
use bramble_cluster::{Command, DocumentId, DocumentKind, Version, ingress::PROXY_SECRET};

use crate::{Control, ControlError, filters::Filters, lookup, random::random};

/// Lists secrets or configs.
pub fn list(control: &Control, kind: DocumentKind, filters: &Filters) -> Vec<Document> {
    let state = control.cluster.state();
    let documents = state.documents().values().filter(|document| {
        let name = &document.spec.name;
        document.spec.kind == kind
            && filters.admits("id", |value| lookup::begins(document.id, value))
            && filters.admits("name", |value| name.contains(value))
            && filters.admits("names", |value| name.starts_with(value))
            && filters.admits_labels("label", &document.spec.labels)
    });
    documents.map(|document| Document::from_cluster(document)).collect()
}

/// Creates a secret or config.
pub async fn create(
    control: &Control,
    kind: DocumentKind,
    spec: DocumentSpec,
) -> Result<DocumentCreated, ControlError> {
    let spec = Box::new(spec.into_cluster(kind, None)?);
    let id = DocumentId::from_random(u128::from_le_bytes(random()?));
    control.cluster.change(Command::CreateDocument { id, spec }).await?;
    Ok(DocumentCreated { id: id.to_string() })
}

/// Updates the labels and, unlike Docker, the content. Services that use it get the new content.
pub async fn update(
    control: &Control,
    kind: DocumentKind,
    name: &str,
    version: Version,
    spec: DocumentSpec,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let document = lookup::document(&state, kind, name)?;
    if document.id == PROXY_SECRET {
        return Err(crate::ingress::managed(&document.spec.name));
    }
    if spec.name != document.spec.name {
        let message = "rpc error: code = InvalidArgument desc = only updates to Labels are allowed";
        return Err(ControlError::BadRequest(message.to_owned()));
    }
    let spec = Box::new(spec.into_cluster(kind, Some(&document.spec))?);
    control
        .cluster
        .change(Command::UpdateDocument { id: document.id, version, spec })
        .await
        .map(drop)
}

/// Whether a secret has the given content. Only a client that could mount the secret may call this.
pub fn compare(
    control: &Control,
    name: &str,
    spec: DocumentSpec,
) -> Result<Comparison, ControlError> {
    let state = control.cluster.state();
    let secret = lookup::document(&state, DocumentKind::Secret, name)?;
    let given = spec.into_cluster(DocumentKind::Secret, None)?;
    Ok(Comparison { is_same: given.content == secret.spec.content })
}

/// Removes a secret or config.
pub async fn remove(control: &Control, kind: DocumentKind, name: &str) -> Result<(), ControlError> {
    let id = lookup::document(&control.cluster.state(), kind, name)?.id;
    control.cluster.change(Command::RemoveDocument { id }).await.map(drop)
}
