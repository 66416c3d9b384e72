use std::{
    fs::{self, File},
    io,
    os::unix::{fs::symlink, net::UnixStream},
    path::Path,
    thread,
};

use bramble_images::Member;

use crate::{Destination, Engine, Export, Host, Keys, Part, serve, worker::work};

const REPOSITORY: &str = "photos.restic";

struct Unlimited;

impl Host for Unlimited {
    fn has_space(&self, _: &File) -> bool {
        true
    }

    fn next_sequence(&self, _: &str, _: u64) -> io::Result<u64> {
        Ok(1)
    }

    fn expire(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }
}

fn engine(target: &Path) -> Engine {
    let target = target.to_owned();
    let (client, server) = UnixStream::pair().unwrap();
    let (near, far) = UnixStream::pair().unwrap();
    thread::spawn(move || serve(&target, &Unlimited, &server));
    thread::spawn(move || work(far, client));
    Engine::attach(near, None, &Keys::default()).unwrap()
}

fn back_up(volume: &Path, target: &Path) -> Export {
    let engine = engine(target);
    engine.start(REPOSITORY, volume).unwrap();
    engine.prepare(false).unwrap();
    engine.seal(REPOSITORY, volume).unwrap();
    let destination = Destination {
        repository: REPOSITORY.to_owned(),
        taken_at_millis: 1_000,
        retention: String::new(),
    };
    Export { repository: REPOSITORY.to_owned(), record: engine.publish(destination).unwrap() }
}

fn damage_largest_pack(target: &Path) {
    let directories = fs::read_dir(target.join(REPOSITORY).join("data")).unwrap();
    let packs = directories.flat_map(|entry| fs::read_dir(entry.unwrap().path()).unwrap());
    let largest = packs.map(Result::unwrap).max_by_key(|pack| pack.metadata().unwrap().len());
    let path = largest.unwrap().path();
    let mut bytes = fs::read(&path).unwrap();
    bytes[50_000] ^= 1;
    fs::remove_file(&path).unwrap();
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_part_is_readable_although_another_file_is_damaged() {
    let volume = tempfile::tempdir().unwrap();
    let target = tempfile::tempdir().unwrap();
    let at = |name: &str| volume.path().join(name);
    let mut noise = vec![0; 100_000];
    getrandom::fill(&mut noise).unwrap();
    fs::write(at("a"), "text").unwrap();
    fs::write(at("big"), noise).unwrap();
    fs::create_dir(at("d")).unwrap();
    fs::hard_link(at("a"), at("d/b")).unwrap();
    symlink("d", at("link")).unwrap();
    let job = back_up(volume.path(), target.path());
    damage_largest_pack(target.path());
    let open = |path: &str, is_listing: bool| {
        engine(target.path()).export_part(job.clone(), Part { path: path.into(), is_listing })
    };
    let members = |path: &str, is_listing: bool| {
        let mut found = Vec::new();
        let scanned = Member::scan(open(path, is_listing).unwrap(), |member, data| {
            let text = io::read_to_string(data)?;
            found.push(format!("/{}:{}:{text}", member.path.display(), member.listed_size()));
            Ok(())
        });
        scanned.unwrap();
        found
    };
    assert_eq!(members("", true), ["/:0:", "/a:4:", "/big:100000:", "/d:0:", "/link:0:"]);
    assert_eq!(members("d/b", false), ["/:0:", "/d:0:", "/d/b:4:text"]);
    assert_eq!(members("link/b", false), ["/:0:", "/link:0:"]);
    let read = open("big", false).and_then(|mut output| io::copy(&mut output, &mut io::sink()));
    assert!(read.unwrap_err().to_string().starts_with("/big is damaged in this backup"));
}
