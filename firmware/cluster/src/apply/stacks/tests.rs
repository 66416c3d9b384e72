use crate::{
    ClusterState, Command, Outcome, PortConfig, PortProtocol, PublishMode, Rejection, STACK_LABEL,
    StackDeployment, limits,
    sample::{apply_one, bootstrapped, service_id, spec},
    snapshot,
};

/// A stack whose services are given by number and published port.
fn stack(state: &ClusterState, name: &str, services: &[(u128, u16)]) -> StackDeployment {
    let service = |&(number, published): &(u128, u16)| {
        let mut spec = spec(&format!("{name}_s.{number}"));
        spec.labels.insert(STACK_LABEL.to_owned(), name.to_owned());
        spec.endpoint.ports = vec![PortConfig {
            name: String::new(),
            protocol: PortProtocol::Tcp,
            target: 80,
            published,
            mode: PublishMode::Ingress,
            host_ips: Vec::new(),
        }];
        (service_id(number), spec)
    };
    let removed = state.services_of(name).map(|it| it.id);
    StackDeployment {
        name: name.to_owned(),
        planned_at: state.version(),
        services: services.iter().map(service).collect(),
        removed_services: removed
            .filter(|id| services.iter().all(|it| service_id(it.0) != *id))
            .collect(),
        content: format!("{services:?}").into_bytes().into(),
        ..StackDeployment::default()
    }
}

fn submit(state: &mut ClusterState, deployment: StackDeployment) -> Outcome {
    apply_one(state, 2_000, Command::DeployStack(Box::new(deployment)))
}

fn deploy(state: &mut ClusterState, name: &str, services: &[(u128, u16)]) -> Outcome {
    submit(state, stack(state, name, services))
}

fn revisions(state: &ClusterState, name: &str) -> Vec<u64> {
    state.stacks()[name].revisions.iter().map(|it| it.number).collect()
}

#[test]
fn a_refused_deployment_changes_nothing() {
    let mut state = bootstrapped();
    deploy(&mut state, "other", &[(11, 81)]).unwrap();
    deploy(&mut state, "blog", &[(12, 82)]).unwrap();
    let before = state.clone();
    let outcome = deploy(&mut state, "blog", &[(13, 83), (14, 81)]);
    assert!(matches!(outcome, Err(Rejection::PortTaken { .. })), "{outcome:?}");
    assert_eq!(ClusterState { version: before.version, ..state }, before);
}

#[test]
fn ports_move_between_the_services_of_a_stack() {
    let mut state = bootstrapped();
    deploy(&mut state, "blog", &[(11, 81), (12, 82)]).unwrap();
    let before = state.service(service_id(12)).unwrap().spec.clone();
    deploy(&mut state, "blog", &[(11, 82), (12, 81)]).unwrap();
    assert_eq!(state.service(service_id(12)).unwrap().previous_spec.as_deref(), Some(&before));
    deploy(&mut state, "blog", &[(13, 81)]).unwrap();
    assert_eq!(revisions(&state, "blog"), [1, 2, 3]);
}

#[test]
fn the_second_of_two_concurrent_deployments_is_refused() {
    let mut state = bootstrapped();
    let late = stack(&state, "blog", &[(12, 82)]);
    deploy(&mut state, "blog", &[(11, 81)]).unwrap();
    assert!(matches!(submit(&mut state, late), Err(Rejection::Stale { .. })));
}

#[test]
fn ten_revisions_survive_a_snapshot_and_go_with_the_last_service() {
    let mut state = bootstrapped();
    for port in (1..=12).chain([12]) {
        deploy(&mut state, "blog", &[(11, port)]).unwrap();
    }
    assert_eq!(revisions(&state, "blog"), Vec::from_iter(3..=12));
    assert_eq!(snapshot::decode(&snapshot::encode(&state)).unwrap(), state);
    apply_one(&mut state, 3_000, Command::RemoveService { id: service_id(11) }).unwrap();
    assert!(state.stacks().is_empty());
}

#[test]
fn a_large_stack_loses_its_own_history_first() {
    let mut state = bootstrapped();
    for port in 1..=5 {
        deploy(&mut state, "small", &[(11, port.into())]).unwrap();
        let content = vec![port; limits::STACK_REVISION_BYTES].into();
        let large = StackDeployment { content, ..stack(&state, "large", &[(12, 80)]) };
        submit(&mut state, large).unwrap();
    }
    assert_eq!(revisions(&state, "small"), [1, 2, 3, 4, 5]);
    assert_eq!(revisions(&state, "large"), [3, 4, 5]);
}
