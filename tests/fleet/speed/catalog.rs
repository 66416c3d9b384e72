//! How the time to load a store grows with its size.

use std::time::Instant;

use bramble_tests::figures::{self, median};

use crate::{
    app_store::{AppStore, listing},
    lab::Lab,
};

#[tier::release]
fn a_store_loads_in_linear_time() {
    let lab = Lab::up(1);
    let store = AppStore::start(&lab);
    let [small, large] = [300, 3_000].map(|count: usize| {
        store.write_index(&Vec::from_iter((0..count).map(|it| listing(&format!("app{it}")))));
        let load = |_| {
            let start = Instant::now();
            let catalog = lab.get(1, "/bramble/apps?refresh=1").unwrap();
            assert_eq!(catalog["Apps"].as_array().unwrap().len(), count);
            start.elapsed()
        };
        median((0..9).map(load).collect())
    });
    figures::record("catalog-load-ratio", large / small, "times");
}
