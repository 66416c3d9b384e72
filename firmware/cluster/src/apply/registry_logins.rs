//! Commands about registry logins.

use std::sync::Arc;

use super::Stamp;
use crate::{
    Applied, ClusterState, Content, Outcome, Rejection, Service, ServiceSpec, limits,
    state::registry_login::RegistryLogin,
};

impl ClusterState {
    pub(super) fn set_registry_login(
        &mut self,
        registry: &str,
        credentials: &Content,
        replaces: &[Content],
        stamp: Stamp,
    ) -> Outcome {
        if credentials.len() > limits::LOGIN_BYTES {
            return Err(Rejection::over_limit("bytes in a registry login", limits::LOGIN_BYTES));
        }
        let logins = &mut self.registry_logins;
        if logins.len() >= limits::REGISTRY_LOGINS && !logins.contains_key(registry) {
            return Err(Rejection::over_limit("registry logins", limits::REGISTRY_LOGINS));
        }
        let login = RegistryLogin {
            registry: registry.to_owned(),
            credentials: credentials.clone(),
            updated_at: stamp.at,
        };
        logins.insert(registry.to_owned(), Arc::new(login));
        let is_replaced = |spec: &ServiceSpec| {
            replaces.contains(&spec.registry_login) && spec.registry().as_deref() == Some(registry)
        };
        // Versions stay: clients never see credentials, and no task needs to restart.
        for before in self.services().clone().values() {
            let mut service = Service::clone(before);
            if is_replaced(&service.spec) {
                service.spec.registry_login = Content::default();
            }
            if let Some(previous) = service.previous_spec.as_mut().filter(|it| is_replaced(it)) {
                previous.registry_login = Content::default();
            }
            if service != **before {
                self.services.put(service);
            }
        }
        Ok(Applied::Done)
    }

    pub(super) fn remove_registry_login(&mut self, registry: &str) -> Applied {
        self.registry_logins.remove(registry).map_or(Applied::Unchanged, |_| Applied::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command,
        sample::{apply_one, bootstrapped, service_id, spec},
        snapshot,
    };

    fn set(registry: &str, credentials: &[u8]) -> Command {
        let (registry, credentials) = (registry.to_owned(), credentials.to_vec().into());
        Command::SetRegistryLogin { registry, credentials, replaces: vec![b"old".to_vec().into()] }
    }

    #[test]
    fn a_login_applies_only_to_its_registry_and_replaces_only_the_named_credentials() {
        for (image, own, expected) in [
            ("nas.home/app", "", "new"),
            ("NAS.home/app", "old", "new"),
            ("nas.home/app", "other", "other"),
            ("nas.home:5000/app", "", ""),
            ("ghcr.io/nas.home/app", "old", "old"),
        ] {
            let (mut state, mut spec, id) = (bootstrapped(), Box::new(spec("app")), service_id(8));
            Arc::make_mut(&mut spec.task).container.image.name = image.to_owned();
            spec.registry_login = own.as_bytes().to_vec().into();
            apply_one(&mut state, 1_000, Command::CreateService { id, spec }).unwrap();
            apply_one(&mut state, 2_000, set("nas.home", b"new")).unwrap();
            let state = snapshot::decode(&snapshot::encode(&state)).unwrap();
            assert_eq!(
                &*state.login_for(&state.service(id).unwrap().spec),
                expected.as_bytes(),
                "{image}"
            );
        }
    }

    #[test]
    fn logins_are_limited_and_can_be_replaced_at_the_limit() {
        let mut state = bootstrapped();
        assert!(
            apply_one(&mut state, 1_000, set("nas:0", &vec![0; limits::LOGIN_BYTES + 1])).is_err()
        );
        for port in 0..=limits::REGISTRY_LOGINS {
            let outcome = apply_one(&mut state, 1_000, set(&format!("nas:{port}"), b"a"));
            assert_eq!(outcome.is_ok(), port < limits::REGISTRY_LOGINS);
        }
        apply_one(&mut state, 1_000, set("nas:0", b"b")).unwrap();
    }
}
