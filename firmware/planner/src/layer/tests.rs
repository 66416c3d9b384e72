//! Tests of the rule for data in writable layers.

use std::path::Path;

use bramble_cluster::{ContainerSpec, STACK_LABEL};

use super::{DISPOSABLE_LABEL, KEPT_WEIGHT, Layer, Piles, weight};

/// The paths with data among small files. A pattern with `#` stands for ten of them.
fn data(patterns: &str, disposable: &str) -> String {
    let mut container = ContainerSpec::default();
    container.labels.insert(STACK_LABEL.to_owned(), "shop".to_owned());
    container.labels.insert(DISPOSABLE_LABEL.to_owned(), disposable.to_owned());
    let layer = Layer::new("shop_app", &container);
    let mut piles = Piles::default();
    for pattern in patterns.split(' ') {
        let count = if pattern.contains('#') { 10 } else { 1 };
        for number in 0..count {
            let name = pattern.replace('#', &number.to_string());
            let file = Path::new(&name);
            if !file.ancestors().any(|path| layer.ignores(path, path != file)) {
                piles.add(file, 100);
            }
        }
    }
    piles.data().join(" ")
}

#[test]
fn photos_uploads_and_databases_are_found_with_their_directories() {
    assert_eq!(data("/photos/#.jpg", ""), "/photos");
    assert_eq!(data("/app/uploads/#/original /app/settings.yml", ""), "/app/uploads");
    assert_eq!(data("/var/lib/wiki/pages.db /var/lib/other/state", ""), "/var/lib/wiki");
    assert_eq!(data("/notes.sqlite /wiki.js/a.JPG", ""), "/notes.sqlite /wiki.js");
    assert_eq!(data("/usr/share/nginx/html/#.png", ""), "/usr/share/nginx/html");
}

#[test]
fn the_files_of_an_ordinary_start_are_not_data() {
    let files = "/tmp/#.jpg /run/# /var/cache/nginx/# /var/log/# /app/#.pid /app/out.log.# \
        /app/__pycache__/# /root/.cache/#.db /usr/lib/# /usr/share/doc/#.pdf /var/lib/dpkg/# \
        /app/node_modules/#/package.json /etc/ssl/# /app/#.conf /app/config.json /started-#";
    assert_eq!(data(files, ""), "");
}

#[test]
fn the_label_covers_only_the_paths_that_it_names() {
    assert_eq!(data("/photos/#.jpg /photo/#.jpg /small/#.jpg", "/photo, /small/,"), "/photos");
    assert_eq!(data("/photos/#.jpg", "/"), "");
}

#[test]
fn doubtful_files_are_kept_without_a_warning() {
    let files = "/usr/lib/unifi/data/a.db /etc/pihole/a.db /photos/temp/a.jpg \
        /usr/share/app/data/a.db /data/dump.rdb /data/db.json /notes/diary.md";
    for file in files.split(' ').map(Path::new) {
        assert!(!Layer::default().discards(file));
        assert_eq!(weight(file, 49_000), KEPT_WEIGHT);
    }
    assert_eq!(data(files, ""), "");
    assert!(weight(Path::new("/started"), 30) < KEPT_WEIGHT);
}
