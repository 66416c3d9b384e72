use super::{Backend, destination, only_in};

#[test]
fn only_changed_slots_are_sent() {
    let [a, b] = [1, 2].map(|last| Backend { ip: [10, 0, 0, last].into(), port: 80 });
    let slots = |targets, other| only_in(targets, other).map(|it| it.0).collect::<Vec<_>>();
    let (both, one) = ([a, b, a, b], [a; 4]);
    assert_eq!(slots(&both, &one), [1, 3]);
    assert_eq!(slots(&both, &[]), [0, 1, 2, 3]);
    assert!(slots(&[], &both).is_empty() && slots(&both, &both).is_empty());
}

#[test]
fn dnat_from_registers_can_be_built() {
    for is_ipv4 in [true, false] {
        assert!(destination(is_ipv4, true).is_some() && destination(is_ipv4, false).is_some());
    }
}
