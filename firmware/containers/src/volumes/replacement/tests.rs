use super::*;
use crate::volumes::{clean, names};

fn stage(layout: &Layout, replacement: &Replacement, text: &str) {
    replacement.begin(layout, Labels::new()).unwrap();
    fs::write(replacement.files().join("row"), text).unwrap();
}

fn row(replacement: &Replacement) -> Option<String> {
    fs::read_to_string(replacement.target.join("row")).ok()
}

#[test]
fn a_volume_is_created_or_replaced_atomically() {
    let base = tempfile::tempdir().unwrap();
    let layout = Layout::new(base.path().join("run"), base.path(), "/");
    let volume = Replacement::of_volume(&layout, "db", None).unwrap();
    for (before, after) in [(None, "first"), (Some("first"), "second")] {
        stage(&layout, &volume, "half");
        assert_eq!(names(&layout.volumes()).len(), before.iter().count());
        clean(&layout.volumes());
        assert!(!volume.staging.exists());
        assert_eq!(row(&volume).as_deref(), before);
        stage(&layout, &volume, after);
        volume.switch().and_then(|()| volume.discard()).unwrap();
        assert_eq!(row(&volume).as_deref(), Some(after));
        assert_eq!(fs::read_dir(layout.volumes()).unwrap().count(), 1);
    }
    let refused = Replacement::of_path(&layout, "/bind", base.path(), None).unwrap_err();
    assert!(refused.to_string().contains("data directory"), "{refused}");
}

#[test]
fn a_switch_and_an_undo_can_be_repeated_after_a_restart() {
    let base = tempfile::tempdir().unwrap();
    let layout = Layout::new(base.path().join("run"), base.path(), "/");
    let target = base.path().join("disk");
    fs::create_dir(&target).unwrap();
    let kinds = [
        Replacement::of_volume(&layout, "db", Some("1")).unwrap(),
        Replacement::of_path(&layout, "/bind", &base.path().join("bind"), Some("1")).unwrap(),
        Replacement { staging: target.join(HIDDEN_PREFIX), target, home: None, moved: None },
    ];
    for replacement in kinds {
        for before in [None, Some("old")] {
            for switches in 0..3 {
                stage(&layout, &replacement, "new");
                for _ in 0..switches {
                    clean(&layout.volumes());
                    replacement.switch().unwrap();
                    assert_eq!(row(&replacement).as_deref(), Some("new"));
                    replacement.clear().expect_err("that would delete the previous files");
                }
                for _ in 0..2 {
                    replacement.undo().unwrap();
                    replacement.switch().expect_err("the undo fences it");
                    assert_eq!(row(&replacement).as_deref(), before, "{replacement:?}");
                }
            }
            stage(&layout, &replacement, "old");
            replacement.switch().and_then(|()| replacement.discard()).unwrap();
            replacement.switch().expect_err("nothing is staged");
        }
    }
}
