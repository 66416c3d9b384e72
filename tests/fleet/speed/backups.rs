//! The time and memory that a backup takes.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use bramble_tests::figures::{self, median};

use crate::{footprint::resident, lab::Lab};

#[tier::release]
fn a_gigabyte_is_backed_up_about_as_fast_as_by_tar_and_zstd() {
    let lab = Lab::up(1);
    let data = fill(&lab, "large", 250, 4_000_000);
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    let idle = resident(&lab, 1);
    let mut peak = idle;
    for _ in 0..figures::rounds(3) {
        thread::scope(|scope| {
            let backup = scope.spawn(|| back_up(&lab, "large"));
            while !backup.is_finished() {
                peak = peak.max(resident(&lab, 1));
                thread::sleep(Duration::from_millis(100));
            }
            ours.push(backup.join().expect("the backup succeeds"));
        });
        theirs.push(tar_and_zstd(&data, &lab.directory().join("reference.tar.zst")));
    }
    println!("bramble: {ours:?}; tar | zstd: {theirs:?}");
    figures::record("backup-time", median(ours) / median(theirs), "times");
    figures::record("backup-memory", (peak - idle) / 1_048_576.0, "MiB");
    fs::remove_dir_all(data.join("0")).expect("the files exist");
    lab.bramble(&["volume", "restore", "large", "--latest"]);
    assert_eq!(fs::read_dir(data.join("0")).expect("they are back").count(), 250);
}

#[tier::release]
fn ten_times_the_files_take_about_ten_times_as_long() {
    let lab = Lab::up(1);
    let [few, many] = [("few", 10_000), ("many", 100_000)].map(|(name, files)| {
        fill(&lab, name, files, 1_000);
        median((0..figures::rounds(3)).map(|_| back_up(&lab, name)).collect())
    });
    println!("10,000 files: {few:.2} s; 100,000 files: {many:.2} s");
    figures::record("backup-files", many / few, "times");
}

/// Creates a volume whose files are half random bytes and half table rows.
fn fill(lab: &Lab, name: &str, files: usize, bytes: usize) -> PathBuf {
    // Not due during the measurement: the first backup is made here, while it is empty.
    let labels = ["--label=bramble.backup=@yearly", "--label=bramble.backup.to=backups:"];
    lab.bramble(&[&["volume", "create", name][..], &labels].concat());
    back_up(lab, name);
    let data = lab.directory().join(format!("1/data/volumes/{name}/data"));
    let rows =
        (0_u64..).flat_map(|row| format!("{row},sensor,{}\n", row * row % 9_973).into_bytes());
    let mut content: Vec<u8> = rows.take(bytes).collect();
    let mut random = File::open("/dev/urandom").expect("a source of random bytes");
    for number in 0..files {
        random.read_exact(&mut content[..bytes / 2]).expect("random bytes");
        let directory = data.join((number / 1_000).to_string());
        fs::create_dir_all(&directory).expect("create the directory");
        fs::write(directory.join(number.to_string()), &content).expect("write the file");
    }
    assert!(Command::new("sync").arg("-f").arg(&data).status().expect("sync starts").success());
    data
}

fn back_up(lab: &Lab, name: &str) -> Duration {
    let start = Instant::now();
    lab.bramble(&["volume", "backup", name, "--now"]);
    start.elapsed()
}

/// The reference also syncs its output, as a backup does.
fn tar_and_zstd(data: &Path, output: &Path) -> Duration {
    let script = r#"set -o pipefail; tar -cf - -C "$0" . | zstd > "$1" && sync "$1""#;
    let start = Instant::now();
    let status = Command::new("bash").args(["-c", script]).args([data, output]).status();
    let elapsed = start.elapsed();
    assert!(status.expect("bash starts").success());
    fs::remove_file(output).expect("remove the file");
    elapsed
}
