//! Commands about secrets and configs.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Document, DocumentId, DocumentSpec, Outcome, Rejection, Service,
    ServiceSpec, Version, ingress::PROXY_SECRET, limits, validate,
};

impl ClusterState {
    pub(super) fn create_document(
        &mut self,
        id: DocumentId,
        spec: &DocumentSpec,
        stamp: Stamp,
    ) -> Outcome {
        validate::document_spec(spec)?;
        self.documents.check_new_of(spec.kind.kind(), id, &spec.name)?;
        self.put_document(Document {
            id,
            version: stamp.version,
            created_at: stamp.at,
            updated_at: stamp.at,
            spec: spec.clone(),
            revision: stamp.version,
            previous: None,
        })
    }

    pub(super) fn update_document(
        &mut self,
        id: DocumentId,
        version: Version,
        spec: &DocumentSpec,
        stamp: Stamp,
    ) -> Outcome {
        let mut document = self.documents.to_change(id, version)?;
        validate::document_spec(spec)?;
        let old = std::mem::replace(&mut document.spec, spec.clone());
        if old == *spec {
            return Ok(Applied::Unchanged);
        }
        let DocumentSpec { kind, name, labels: _, content, has_templates } = old;
        if (kind, &name, has_templates) != (spec.kind, &spec.name, spec.has_templates) {
            let reason = format!("only the labels and the content of a {} can change", kind.kind());
            return Err(Rejection::invalid(name, reason));
        }
        document.version = stamp.version;
        document.updated_at = stamp.at;
        let is_new_content = content != spec.content;
        if is_new_content {
            document.previous = Some((document.revision, content));
            document.revision = stamp.version;
        }
        self.put_document(document)?;
        if is_new_content {
            self.roll_out_document(id, stamp)?;
        }
        Ok(Applied::Done)
    }

    pub(super) fn remove_document(&mut self, id: DocumentId) -> Outcome {
        if let Some(Document { spec, .. }) = self.documents.all().get(&id).map(Arc::as_ref) {
            let users: Vec<&str> = self.users_of(id).map(|it| it.spec.name.as_str()).collect();
            if !users.is_empty() {
                let noun = if users.len() == 1 { "service" } else { "services" };
                let users = format!("the following {noun}: {}", users.join(", "));
                let (kind, name) = (spec.kind.kind(), spec.name.clone());
                return Err(Rejection::InUse { kind, name, users });
            }
        }
        self.documents.remove(id).map(|_| Applied::Done)
    }

    /// Checks that a service's secrets and configs exist.
    pub(super) fn check_documents(&self, spec: &ServiceSpec) -> Result<(), Rejection> {
        for file in &spec.task.container.documents {
            let document = self.documents.all().get(&file.id);
            if document.is_none_or(|document| document.spec.kind != file.kind) {
                return Err(Rejection::not_found(file.kind.kind(), &file.name));
            }
        }
        Ok(())
    }

    fn put_document(&mut self, document: Document) -> Outcome {
        let others = self.documents.all().values().filter(|other| other.id != document.id);
        let bytes: usize = others.filter(|it| it.id != PROXY_SECRET).map(|it| it.size()).sum();
        if bytes + document.size() > limits::DOCUMENTS_BYTES {
            return Err(Rejection::over(
                "total bytes of secrets and configs",
                limits::DOCUMENTS_BYTES,
            ));
        }
        self.documents.put(document);
        Ok(Applied::Done)
    }

    fn users_of(&self, id: DocumentId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.all().values().filter(move |service| {
            service.spec.task.container.documents.iter().any(|file| file.id == id)
        })
    }

    /// Starts a rolling update of the services that use a secret or config. Skips services with a
    /// reload signal, whose nodes always receive the latest content.
    fn roll_out_document(&mut self, id: DocumentId, stamp: Stamp) -> Result<(), Rejection> {
        let users: Vec<Arc<Service>> = self.users_of(id).cloned().collect();
        for service in users.iter().filter(|service| service.spec.task.reload_signal.is_none()) {
            let mut spec = service.spec.clone();
            let files = &mut Arc::make_mut(&mut spec.task).container.documents;
            for file in files.iter_mut().filter(|file| file.id == id) {
                file.revision = stamp.version;
            }
            self.update_service(service.id, Version(0), &spec, stamp)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
