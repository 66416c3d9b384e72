//! Commands about secrets and configs.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Outcome, Rejection, SecretOrConfig, SecretOrConfigId,
    SecretOrConfigSpec, Service, ServiceSpec, Version, ingress::PROXY_SECRET, limits, validate,
};

impl ClusterState {
    pub(super) fn create_secret_or_config(
        &mut self,
        id: SecretOrConfigId,
        spec: &SecretOrConfigSpec,
        stamp: Stamp,
    ) -> Outcome {
        validate::secret_or_config_spec(spec)?;
        self.secrets_and_configs.check_new_of(spec.kind.kind(), id, &spec.name)?;
        self.put_secret_or_config(SecretOrConfig {
            id,
            version: stamp.version,
            created_at: stamp.at,
            updated_at: stamp.at,
            spec: spec.clone(),
            revision: stamp.version,
            previous: None,
        })
    }

    pub(super) fn update_secret_or_config(
        &mut self,
        id: SecretOrConfigId,
        version: Version,
        spec: &SecretOrConfigSpec,
        stamp: Stamp,
    ) -> Outcome {
        let mut object = self.secrets_and_configs.clone_for_update(id, version)?;
        validate::secret_or_config_spec(spec)?;
        let old = std::mem::replace(&mut object.spec, spec.clone());
        if old == *spec {
            return Ok(Applied::Unchanged);
        }
        let SecretOrConfigSpec { kind, name, labels: _, content, has_templates } = old;
        if (kind, &name, has_templates) != (spec.kind, &spec.name, spec.has_templates) {
            let reason = format!("only the labels and the content of a {} can change", kind.kind());
            return Err(Rejection::invalid(name, reason));
        }
        object.version = stamp.version;
        object.updated_at = stamp.at;
        let is_new_content = content != spec.content;
        if is_new_content {
            object.previous = Some((object.revision, content));
            object.revision = stamp.version;
        }
        self.put_secret_or_config(object)?;
        if is_new_content {
            self.roll_out_secret_or_config(id, stamp)?;
        }
        Ok(Applied::Done)
    }

    pub(super) fn remove_secret_or_config(&mut self, id: SecretOrConfigId) -> Outcome {
        if let Some(SecretOrConfig { spec, .. }) =
            self.secrets_and_configs.all().get(&id).map(Arc::as_ref)
        {
            let users: Vec<&str> = self.users_of(id).map(|it| it.spec.name.as_str()).collect();
            if !users.is_empty() {
                let noun = if users.len() == 1 { "service" } else { "services" };
                let users = format!("the following {noun}: {}", users.join(", "));
                let (kind, name) = (spec.kind.kind(), spec.name.clone());
                return Err(Rejection::InUse { kind, name, users });
            }
        }
        self.secrets_and_configs.remove(id).map(|_| Applied::Done)
    }

    /// Checks that a service's secrets and configs exist.
    pub(super) fn check_secrets_and_configs(&self, spec: &ServiceSpec) -> Result<(), Rejection> {
        for file in &spec.task.container.secrets_and_configs {
            let object = self.secrets_and_configs.all().get(&file.id);
            if object.is_none_or(|object| object.spec.kind != file.kind) {
                return Err(Rejection::not_found(file.kind.kind(), &file.name));
            }
        }
        Ok(())
    }

    fn put_secret_or_config(&mut self, object: SecretOrConfig) -> Outcome {
        let others = self.secrets_and_configs.all().values().filter(|other| other.id != object.id);
        let bytes: usize = others.filter(|it| it.id != PROXY_SECRET).map(|it| it.size()).sum();
        if bytes + object.size() > limits::SECRETS_AND_CONFIGS_BYTES {
            return Err(Rejection::over_limit(
                "total bytes of secrets and configs",
                limits::SECRETS_AND_CONFIGS_BYTES,
            ));
        }
        self.secrets_and_configs.put(object);
        Ok(Applied::Done)
    }

    fn users_of(&self, id: SecretOrConfigId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.all().values().filter(move |service| {
            service.spec.task.container.secrets_and_configs.iter().any(|file| file.id == id)
        })
    }

    /// Starts a rolling update of the services that use a secret or config. Skips services with a
    /// reload signal, whose nodes always receive the latest content.
    fn roll_out_secret_or_config(
        &mut self,
        id: SecretOrConfigId,
        stamp: Stamp,
    ) -> Result<(), Rejection> {
        let users: Vec<Arc<Service>> = self.users_of(id).cloned().collect();
        for service in users.iter().filter(|service| service.spec.task.reload_signal.is_none()) {
            let mut spec = service.spec.clone();
            let files = &mut Arc::make_mut(&mut spec.task).container.secrets_and_configs;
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
