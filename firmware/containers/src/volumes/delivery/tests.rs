use std::os::unix::fs::{MetadataExt, symlink};

use super::*;
use crate::deletion::unlink;

struct Volume(tempfile::TempDir);

fn put(root: &Path, files: &[(&str, &str)]) {
    fs::create_dir_all(root).unwrap();
    for (path, text) in files {
        fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        fs::write(root.join(path), text).unwrap();
    }
}

impl Volume {
    fn new() -> Self {
        let volume = Self(tempfile::tempdir().unwrap());
        put(&volume.files(), &[]);
        volume
    }

    fn files(&self) -> PathBuf {
        self.0.path().join("data")
    }

    /// Returns the skipped paths.
    fn deliver(&self, image: &str, files: &[(&str, &str)]) -> Vec<String> {
        let content = self.0.path().join(image);
        put(&content, files);
        deliver(self.0.path(), &self.files(), image, &content).unwrap();
        Record::read(self.0.path()).skipped.iter().map(|it| it.display().to_string()).collect()
    }

    fn contents(&self) -> String {
        let read = |path: &PathBuf| {
            let text = fs::read_to_string(self.files().join(path)).ok()?;
            Some(format!("{}={text}", path.display()))
        };
        paths(&self.files()).unwrap().iter().filter_map(read).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn changed_files_are_delivered_and_service_writes_are_kept() {
    let volume = Volume::new();
    volume.deliver("one", &[("a", "1"), ("b", "1"), ("gone", "1"), ("key", "1"), ("old", "1")]);
    put(&volume.files(), &[("b", "service")]);
    unlink(&volume.files().join("gone"), Reason::Scratch).unwrap();
    let second = [("a", "2"), ("b", "2"), ("gone", "1"), ("key", ""), ("new/c", "2")];
    assert_eq!(volume.deliver("two", &second), ["b", "key"]);
    assert_eq!(volume.contents(), "a=2 b=service key=1 new/c=2 old=1");
}

#[test]
fn a_stale_copy_is_not_mixed_into_a_live_database() {
    let volume = Volume::new();
    volume.deliver("one", &[("conf", "1"), ("control", "\0a"), ("table", "\0a")]);
    put(&volume.files(), &[("control", "\0live")]);
    let stale = [("conf", "2"), ("control", "\0b"), ("table", "\0b"), ("wal/1", "\0"), ("pid", "")];
    volume.deliver("two", &stale);
    assert_eq!(volume.contents(), "conf=2 control=\0live table=\0a");

    let volume = Volume::new();
    volume.deliver("one", &[("db", "\0a")]);
    put(&volume.files(), &[("db-wal", "\0live")]);
    assert_eq!(volume.deliver("two", &[("db", "\0b")]), ["db"]);
}

#[test]
fn modes_and_links_are_delivered() {
    let volume = Volume::new();
    for (image, mode) in [("one", 0o600), ("two", 0o755)] {
        let content = volume.0.path().join(image);
        put(&content, &[("run", "x")]);
        fs::set_permissions(content.join("run"), fs::Permissions::from_mode(mode)).unwrap();
        symlink(image, content.join("link")).unwrap();
        assert!(volume.deliver(image, &[]).is_empty());
        assert_eq!(volume.files().join("run").metadata().unwrap().mode() & 0o777, mode);
        assert_eq!(fs::read_link(volume.files().join("link")).unwrap(), Path::new(image));
    }
}

#[test]
fn a_link_in_the_volume_is_not_followed() {
    let (volume, outside) = (Volume::new(), tempfile::tempdir().unwrap());
    symlink(outside.path(), volume.files().join("conf")).unwrap();
    assert_eq!(volume.deliver("one", &[("conf/a", "1")]), ["conf", "conf/a"]);
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
}

#[test]
fn an_interrupted_delivery_is_completed_and_a_damaged_record_loses_nothing() {
    let volume = Volume::new();
    let status = |image| status(volume.0.path(), &volume.files(), image).unwrap();
    put(&volume.files(), &[("a", "\0"), (".bramble-delivery/1", "half")]);
    assert_eq!(status("one"), DeliveryStatus::Required);
    volume.deliver("one", &[("a", "\0"), ("b", "1"), ("c", "1")]);
    assert_eq!([status("one"), status("two")], [DeliveryStatus::Current, DeliveryStatus::Outdated]);
    put(volume.0.path(), &[(RECORD, "{"), ("data/c", "service")]);
    assert_eq!(volume.deliver("two", &[("b", "2"), ("c", "2")]), ["c"]);
    assert_eq!(volume.contents(), "a=\0 b=2 c=service");
}

#[test]
fn a_return_to_an_earlier_image_removes_the_text_files_added_since() {
    let volume = Volume::new();
    volume.deliver("seed", &[("notes", "1")]);
    for _ in 0..2 {
        volume.deliver("good", &[("a", "1")]);
        assert_eq!(volume.contents(), "a=1 notes=1");
        assert_eq!(Record::read(volume.0.path()).leftovers, [Path::new("notes")]);
        volume.deliver("bad", &[("a", "1"), ("conf/bad", "2")]);
        assert_eq!(volume.contents(), "a=1 conf/bad=2 notes=1");
    }
}

#[test]
fn seeded_data_survives_a_return_to_an_earlier_image() {
    for (seeded, written) in [("\0", "\0"), ("text", "edited")] {
        let volume = Volume::new();
        volume.deliver("one", &[]);
        volume.deliver("two", &[("table", seeded), ("version", "15")]);
        put(&volume.files(), &[("table", written)]);
        volume.deliver("one", &[]);
        assert_eq!(volume.contents(), format!("table={written} version=15"));
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn changed_owners_and_modes_arrive_unless_the_service_changed_them() {
    let access = |user, mode| Access { owner: (user, user), mode };
    let volume = Volume::new();
    let file = |path: &str| File::open(volume.files().join(path)).unwrap();
    let send = |image: &str, access: Access| {
        let content = volume.0.path().join(image);
        put(&content, &[("sub/edited", "1"), ("owned", "1"), ("private", image), ("key", "")]);
        for path in ["", "sub", "sub/edited", "owned", "private", "key"] {
            access.set(&File::open(content.join(path)).unwrap()).unwrap();
        }
        volume.deliver(image, &[])
    };
    send("one", access(501, 0o750));
    put(&volume.files(), &[("sub/edited", "service"), ("key", "secret")]);
    access(7, 0o750).set(&file("owned")).unwrap();
    access(501, 0o4700).set(&file("private")).unwrap();
    for (image, user, mode) in [("two", 1000, 0o777), ("moved", 1001, 0o775)] {
        assert!(send(image, access(user, mode)).is_empty());
        let found = |path| Access::of(&file(path)).unwrap();
        assert_eq!(["", "sub", "sub/edited"].map(found), [access(user, mode); 3]);
        let kept = [access(7, mode), access(user, 0o700), access(user, 0o750)];
        assert_eq!(["owned", "private", "key"].map(found), kept);
        unlink(&volume.0.path().join(RECORD), Reason::Scratch).unwrap();
    }
    assert_eq!(volume.contents(), "key=secret owned=1 private=moved sub/edited=service");
}
