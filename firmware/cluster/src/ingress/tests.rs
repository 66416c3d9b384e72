use std::sync::Arc;

use proptest::prelude::{prop, proptest};

use super::{IngressCommand, IngressSettings, PROXY_SECRET, PUBLIC_LABEL, ROUTE_LABEL};
use crate::{
    ClusterState, Command, STACK_LABEL, SecretOrConfigId, ServiceSpec, StackDeployment, Timestamp,
    Version, limits,
    sample::{admission, apply_one, bootstrapped, service_id, spec},
    snapshot,
};

fn routed(number: u128, routes: &str) -> ServiceSpec {
    let mut spec = spec(&format!("app{number}"));
    spec.labels.insert(ROUTE_LABEL.to_owned(), routes.to_owned());
    spec.labels.insert(STACK_LABEL.to_owned(), "home".to_owned());
    spec
}

fn submit(state: &mut ClusterState, command: Command) -> Result<(), String> {
    let millis = 1_000 + state.version().0;
    apply_one(state, millis, command).map(drop).map_err(|error| error.to_string())
}

fn configure(state: &mut ClusterState, settings: IngressSettings) -> Result<(), String> {
    submit(state, Command::Ingress(IngressCommand::Configure(Box::new(settings))))
}

fn enabled() -> ClusterState {
    let mut state = bootstrapped();
    configure(&mut state, IngressSettings::default()).unwrap();
    state
}

fn set(state: &mut ClusterState, number: u128, routes: &str) -> Result<(), String> {
    let (id, spec) = (service_id(number), Box::new(routed(number, routes)));
    let command = match state.service(id) {
        Some(_) => Command::UpdateService { id, version: Version(0), spec },
        None => Command::CreateService { id, spec },
    };
    submit(state, command)
}

fn roll_back(state: &mut ClusterState, number: u128) -> Result<(), String> {
    let (id, version, message) = (service_id(number), Version(0), String::new());
    submit(state, Command::RollbackService { id, version, message, reason: None })
}

fn deploy(state: &mut ClusterState, services: &[(u128, &str)]) -> Result<(), String> {
    let deployment = StackDeployment {
        name: "home".to_owned(),
        planned_at: state.version(),
        services: services.iter().map(|it| (service_id(it.0), routed(it.0, it.1))).collect(),
        ..StackDeployment::default()
    };
    let plan = state.after_deployment(&deployment).map(drop).map_err(|it| it.2.to_string());
    assert_eq!(submit(state, Command::DeployStack(Box::new(deployment))), plan);
    plan
}

#[test]
fn names_are_normalized_and_private_unless_marked() {
    let public = |value: &str| -> Result<Vec<String>, String> {
        let mut spec = routed(1, " A.Example.ORG.:80 ,\nb.example.org:81,a.local:80,");
        Arc::make_mut(&mut spec.task).container.labels.insert(PUBLIC_LABEL.into(), value.into());
        let routes = spec.routes(service_id(1)).map_err(|error| error.to_string())?;
        assert_eq!(routes.len(), 3);
        Ok(routes.into_iter().filter(|it| it.is_public).map(|it| it.host).collect())
    };
    assert!(public("").unwrap().is_empty() && public("false").unwrap().is_empty());
    assert_eq!(public("true").unwrap(), ["a.example.org", "b.example.org"]);
    assert_eq!(public("B.example.org").unwrap(), ["b.example.org"]);
    assert!(public("a.local").unwrap_err().contains("always private"));
    assert!(public("yes").unwrap_err().contains("expected true, false"));
}

#[test]
fn invalid_routes_are_refused_with_their_cause() {
    let long = format!("{}.org:80", "a".repeat(64));
    let node = format!("{}.local:80", admission(1).description.hostname);
    for (routes, cause) in [
        ("photos.local", "container's port"),
        ("https://a.org:80", "scheme"),
        ("a.org:80 b.org:80", "commas"),
        ("a.org:0", "between 1 and 65535"),
        ("a.org:65536", "between 1 and 65535"),
        ("*.a.org:80", "wildcards"),
        ("bücher.org:80", "Punycode"),
        ("{env.HOME}.org:80", "only letters"),
        ("a..org:80", "1 to 63"),
        (long.as_str(), "1 to 63"),
        ("-a.org:80", "hyphen"),
        ("10.0.0.1:80", "IP address"),
        ("photos:80", "needs a domain"),
        ("Bramble.local.:80", "dashboard"),
        ("a.b.local:80", "NAME.local"),
        ("a.org:80,A.org:81", "twice"),
        (node.as_str(), "belongs to node"),
    ] {
        let error = set(&mut enabled(), 1, routes).unwrap_err();
        assert!(error.starts_with("invalid label bramble.ingress: "), "{error}");
        assert!(error.contains(cause), "{routes}: {error}");
    }
}

#[test]
fn a_name_has_one_owner_and_can_move_within_a_deployment() {
    let mut state = enabled();
    deploy(&mut state, &[(1, "a.org:80"), (2, "b.org:80")]).unwrap();
    let error = set(&mut state, 3, "A.org.:81").unwrap_err();
    assert!(error.ends_with("a.org is already routed to service app1"), "{error}");
    deploy(&mut state, &[(1, "c.org:80"), (2, "c.org:80")]).unwrap_err();
    deploy(&mut state, &[(1, "b.org:80"), (2, "a.org:80")]).unwrap();
    assert_eq!(state.routes()[0].service, service_id(2));
    assert!(roll_back(&mut state, 1).unwrap_err().contains("already routed"));
}

#[test]
fn entries_from_before_ingress_replay_unchecked() {
    let mut state = bootstrapped();
    let services = [(2, "a.org:80"), (1, "a.org:81"), (3, "nonsense")];
    for (number, routes) in services {
        set(&mut state, number, routes).unwrap();
    }
    configure(&mut state, IngressSettings::default()).unwrap();
    assert_eq!(Vec::from_iter(state.routes().iter().map(|it| it.service)), [service_id(2)]);
    deploy(&mut state, &services).expect("unchanged labels block no update");
}

#[test]
fn the_number_of_routes_is_limited() {
    let mut state = enabled();
    let routes: String = (0..limits::ROUTES).map(|it| it.to_string() + ".org:80,").collect();
    set(&mut state, 1, &routes).unwrap();
    assert!(set(&mut state, 2, "more.org:80").unwrap_err().contains("limit"));
}

#[test]
fn the_proxy_secret_is_outside_the_quota_of_users() {
    let mut state = enabled();
    let content = vec![1; limits::SECRETS_AND_CONFIGS_BYTES + 1].into();
    submit(&mut state, Command::Ingress(IngressCommand::Publish(content))).unwrap();
    let mut spec = Box::new(state.secrets_and_configs()[&PROXY_SECRET].spec.clone());
    (spec.name, spec.content) = ("password".to_owned(), vec![1].into());
    submit(
        &mut state,
        Command::CreateSecretOrConfig { id: SecretOrConfigId::from_random(1), spec },
    )
    .unwrap();
}

#[test]
fn settings_are_checked_and_survive_snapshots_and_backups() {
    let (mut state, default) = (bootstrapped(), IngressSettings::default);
    for invalid in [
        IngressSettings { image: "not an image".to_owned(), ..default() },
        IngressSettings { http_port: 0, ..default() },
        IngressSettings { http_port: 443, ..default() },
        IngressSettings { https_port: 7443, ..default() },
        IngressSettings { trusted: vec!["0.0.0.0/0".parse().unwrap()], ..default() },
    ] {
        configure(&mut state, invalid).unwrap_err();
    }
    configure(&mut state, IngressSettings { http_port: 8080, ..default() }).unwrap();
    submit(&mut state, Command::Ingress(IngressCommand::Enable(Box::default()))).unwrap();
    set(&mut state, 1, "a.org:80").unwrap();
    assert_eq!(snapshot::decode(&snapshot::encode(&state)).unwrap(), state);
    let mut blank = bootstrapped();
    submit(&mut blank, Command::RemoveService { id: service_id(7) }).unwrap();
    for step in state.backup(Timestamp::default()).unwrap().steps() {
        submit(&mut blank, Command::Restore { id: 1, step }).unwrap();
    }
    assert_eq!((blank.ingress_settings().http_port, blank.routes()), (8080, state.routes()));
}

proptest! {
    #[test]
    fn accepted_names_are_plain(label in "([aB1.{}*\"é-]{0,4}\\.org:8,?){1,2}|\\PC{0,100}") {
        for route in routed(1, &label).routes(service_id(1)).unwrap_or_default() {
            assert!(route.host.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-')));
        }
    }

    #[test]
    fn no_history_routes_a_name_twice(
        steps in prop::collection::vec((0..3_u8, 1..4_u128, "[a-dA]\\.org:80", "[a-d]\\.org:81"), 0..30)
    ) {
        let mut state = enabled();
        for (kind, number, first, second) in steps {
            let before = state.routes();
            let outcome = match kind {
                0 => set(&mut state, number, &first),
                1 => roll_back(&mut state, number),
                _ => deploy(&mut state, &[(number, first.as_str()), (number + 1, second.as_str())]),
            };
            assert!(outcome.is_ok() || state.routes() == before);
            assert_eq!(state.routes().len(), state.routed_services().count());
        }
    }
}
