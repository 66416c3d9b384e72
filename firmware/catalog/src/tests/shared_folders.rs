//! The paths below `/DATA`.

use super::{by_default, convert, entry, mounted, single};
use crate::{Answers, Conversion, Facts, Origin, private_directories, share_directories, update};

const MOUNTS: &str = "volumes: ['/DATA/Downloads:/in', '/DATA/Downloads/watch:/watch', \
    '/DATA/media/TV Shows:/tv', '/DATA/Gallery/cats:/cats', '/DATA/Music:/music', '/DATA/Other:/other']";

fn with(names: &[&str]) -> Facts {
    Facts {
        shared_folders: names.iter().map(|name| (*name).to_owned()).collect(),
        ..Facts::default()
    }
}

#[test]
fn a_path_is_shared_once_its_shared_folder_has_a_location() {
    let facts = with(&["Downloads", "Media", "Music"]);
    let stack = convert(&single(MOUNTS), &Answers::default(), &facts).unwrap();
    let expected = [
        "/bramble-shared/Downloads:/in",
        "/bramble-shared/Downloads/watch:/watch",
        "/bramble-shared/Media/TV Shows:/tv",
        "./cats:/cats",
        "/bramble-shared/Music:/music",
        "./other:/other",
    ];
    assert_eq!(mounted(&stack), expected);

    let text = single("volumes: ['/DATA:/all', '/DATA/Gallery:/photos', '/DATA/Other:/other']");
    let stack = convert(&text, &Answers::default(), &with(&["Downloads", "Media", "Photos"]));
    let expected = ["/bramble-shared:/all", "/bramble-shared/Photos:/photos", "./other:/other"];
    assert_eq!(mounted(&stack.unwrap()), expected);
}

#[test]
fn an_update_keeps_private_directories_and_a_move_keeps_the_edits() {
    let text = single(MOUNTS);
    let facts = with(&["Downloads", "Media", "Photos"]);
    let upgrade = |current: &Conversion| {
        let answers = Answers::default();
        update(&entry(&text), "photos", Origin::default(), &current.sources, &answers, &facts)
            .unwrap()
    };
    let mut stack = by_default(&text);
    stack.sources.compose = stack.sources.compose.replace("./cats:", "/mnt/cats:") + "# mine\n";
    assert_eq!(mounted(&upgrade(&stack)), mounted(&stack));

    let directories = private_directories(&stack.sources, &facts);
    let targets = Vec::from_iter(directories.iter().map(|directory| directory.target.as_str()));
    assert_eq!(targets, ["/in", "/watch", "/tv"]);
    stack.sources = share_directories(&stack.sources, &directories).unwrap();
    assert!(stack.sources.compose.ends_with("# mine\n"));
    assert_eq!(mounted(&stack)[2..4], ["/bramble-shared/Media/TV Shows:/tv", "/mnt/cats:/cats"]);
    assert_eq!(mounted(&upgrade(&stack)), mounted(&stack));
    assert_eq!(private_directories(&stack.sources, &facts), []);
}
