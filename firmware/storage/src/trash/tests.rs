use bramble_api_types::trash::TrashCause;
use bramble_cluster::Labels;
use bramble_containers::Replacement;
use tempfile::TempDir;

use super::*;

const KEY: &str = "first-0";

/// A volume whose file `row` says "live", and an item in which it says "trashed".
struct Fixture {
    layout: Layout,
    trash: Trash,
    _base: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let base = tempfile::tempdir().unwrap();
        let layout = Layout::new(base.path().join("run"), base.path(), "/");
        fs::create_dir_all(layout.volumes().join("db/data")).unwrap();
        fs::write(layout.volumes().join("db/data/row"), "trashed").unwrap();
        let fixture = Self { trash: Trash::new(&layout), layout, _base: base };
        let staging = fixture.begin(KEY);
        fs::write(staging.files().join("row"), "live").unwrap();
        staging.switch().unwrap();
        let record = Record::of_operation(KEY, "db", TrashCause::Restore);
        // An attempt that ended before its rename has left an item that is not listed.
        let empty = fixture.trash.create(record.clone(), &staging.file(""), &[]).unwrap();
        assert!(!empty.is_listed(false));
        for _ in 0..2 {
            let item = fixture.trash.put(record.clone(), &staging.previous(), &staging.file(""));
            assert!(item.unwrap().unwrap().is_listed(false));
        }
        staging.discard().unwrap();
        fixture
    }

    fn begin(&self, key: &str) -> Replacement {
        let staging = Replacement::of_volume(&self.layout, "db", Some(key)).unwrap();
        staging.begin(&self.layout, Labels::new()).unwrap();
        staging
    }

    fn item(&self) -> Item {
        self.trash.find(KEY).unwrap().unwrap()
    }

    fn loan<'a>(&self, staging: &'a Replacement) -> Loan<'a> {
        Loan::new(self.item(), staging).unwrap()
    }
}

fn row(directory: &Path) -> String {
    fs::read_to_string(directory.join("row")).unwrap()
}

#[test]
fn lent_files_cannot_be_deleted_and_return_after_any_interruption() {
    for has_moved in [false, true] {
        let fixture = Fixture::new();
        let staging = fixture.begin("second");
        fixture.loan(&staging).lend(true, || false).unwrap();
        assert!(!fixture.item().data().exists() && fixture.item().is_listed(false));
        fixture.item().delete().expect_err("a restore has the files");
        if !has_moved {
            fs::rename(staging.files(), fixture.item().data()).unwrap();
        }
        for _ in 0..2 {
            fixture.loan(&staging).take_back().unwrap();
            assert!(!Loan::is_open(&staging).unwrap());
            assert_eq!(row(&fixture.item().files().unwrap()), "trashed");
        }
    }
}

#[test]
fn a_later_restore_takes_over_from_one_that_did_not_clean_up() {
    let fixture = Fixture::new();
    let abandoned = fixture.begin("second");
    fixture.loan(&abandoned).lend(true, || false).unwrap();
    let staging = fixture.begin("third");
    fixture.loan(&staging).lend(true, || false).unwrap();
    fixture.loan(&abandoned).take_back().and_then(|()| abandoned.discard()).unwrap();
    staging.switch().unwrap();
    fixture.loan(&staging).take_back().expect_err("the staged files are the previous ones now");
    fixture.loan(&staging).complete().unwrap();
    assert_eq!([row(staging.target()), row(&staging.previous())], ["trashed", "live"]);
    assert!(fixture.trash.items().unwrap().is_empty());
}

#[test]
fn a_staging_directory_that_a_restart_deletes_gets_a_copy() {
    let fixture = Fixture::new();
    let staging = fixture.begin("second");
    fixture.loan(&staging).lend(false, || false).unwrap();
    assert_eq!([row(&staging.files()), row(&fixture.item().files().unwrap())], ["trashed"; 2]);
}

#[test]
fn a_partly_deleted_item_is_hidden_and_a_corrupt_one_is_reported() {
    let fixture = Fixture::new();
    let item = fixture.item();
    let deleted = item.data().with_file_name("deleted.json");
    fs::rename(item.data().with_file_name("item.json"), &deleted).unwrap();
    assert!(fixture.trash.find(KEY).unwrap().is_none() && !item.is_listed(false));
    item.save().expect_err("that would list it again");
    fs::write(deleted, "{").unwrap();
    let error = fixture.trash.items().unwrap().remove(0).unwrap_err();
    assert!(error.to_string().contains("is corrupt"), "{error}");
    item.delete().unwrap();
    assert!(fixture.trash.items().unwrap().is_empty());
}

#[test]
fn items_leave_an_image_with_their_volume() {
    let image = Fixture::new();
    let node = Fixture::new();
    node.item().delete().unwrap();
    for _ in 0..2 {
        node.trash.export(&image.layout.volumes()).unwrap();
        assert_eq!(row(&node.item().files().unwrap()), "trashed");
    }
}
