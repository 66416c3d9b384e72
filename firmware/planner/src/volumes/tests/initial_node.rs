use proptest::prelude::{ProptestConfig, proptest};

use super::{Site, id, on, with};
use crate::volumes::initial_node::{Criteria, choose};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn services_start_where_their_data_was_supplied(
        free in [0..9_u64, 0..9_u64, 0..9_u64],
        drained in 1..=3_u128,
        is_constrained in proptest::bool::ANY,
    ) {
        let mut site = Site::new();
        site.world.drain(drained);
        let db = with("db", 1, &["rows", "files"]);
        let services = [if is_constrained { on(2, db) } else { db }, with("web", 1, &["files"])];
        let free = (1..=3).map(id).zip(free).collect();
        let criteria = Criteria { services: &services, free, ..Criteria::default() };
        let chosen = choose(&site.world.state, &criteria).ok().map(|node| node.id);
        assert_eq!(chosen.is_none(), is_constrained && drained == 2);
        if let Some(node) = (1..=3).find(|number| Some(id(*number)) == chosen) {
            site.put(node, "rows");
            site.put(node, "files");
            for spec in services {
                let service = site.deploy(spec);
                assert_eq!(site.world.claims(service)[0].node, chosen);
            }
        }
    }
}
