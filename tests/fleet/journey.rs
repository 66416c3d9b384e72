//! Tasks that an administrator completes in the browser alone. The steps are in `tests/browser`.

use std::{collections::BTreeSet, fs::File, io::BufWriter, path::Path, process::Command};

use bramble_images::{FileContent, ImageBuilder};

use crate::{
    dashboard::browse,
    ingress::fixture,
    lab::{Lab, all_output},
};

/// Debian's `redis-check-rdb` is the server when it is started under that name.
const PROGRAMS: [(&str, &str); 3] = [
    ("/bin/redis-server", "/usr/bin/redis-check-rdb"),
    ("/bin/redis-cli", "/usr/bin/redis-cli"),
    ("/bin/busybox", "/bin/busybox"),
];
/// A page that lists the notes in Redis, and adds the one that is posted to it.
const PAGE: &str = r#"#!/bin/sh
if [ "$REQUEST_METHOD" = POST ]; then
    form=$(busybox head -c "$CONTENT_LENGTH")
    redis-cli -h db rpush notes "$(busybox httpd -d "${form#note=}")" >&2
fi
printf 'Content-Type: text/html\r\n\r\n<h1>%s</h1>' "$(busybox httpd -e "$TITLE")"
echo '<form method=post><label>Note <input name=note></label></form>'
[ "$(redis-cli -h db ping)" = PONG ] || exit
echo "<p>Connected</p><pre>$(busybox httpd -e "$(redis-cli -h db lrange notes 0 -1)")</pre>"
"#;

#[tier::wide]
fn an_application_is_deployed_repaired_and_restored_without_a_terminal() {
    let lab = Lab::up(3);
    fixture::prepare(&lab);
    write_image(&lab.directory().join("notes.tar"));
    print!("{}", browse(&lab, "journey.py", &[]));
}

fn write_image(archive: &Path) {
    let mut image = ImageBuilder::new().env("PATH=/bin").symlink("/bin/sh", "busybox");
    image = image.file("/www/cgi-bin/index.cgi", FileContent::Bytes(PAGE.into()), 0o755);
    let mut libraries = BTreeSet::new();
    for (path, program) in PROGRAMS {
        image = image.file(path, FileContent::Copy(program.into()), 0o755);
        let linked = all_output(&Command::new("ldd").arg(program).output().expect("ldd starts"));
        let paths = linked.split_whitespace().filter(|word| word.starts_with('/'));
        libraries.extend(paths.map(str::to_owned));
    }
    for library in &libraries {
        image = image.file(library, FileContent::Copy(library.into()), 0o755);
    }
    let file = BufWriter::new(File::create(archive).unwrap());
    image.write_archive(&"notes".parse().unwrap(), file).expect("tests/run installs redis-tools");
}

mod extended {
    use super::{Lab, browse};
    use crate::network_faults::with_busybox;

    #[tier::deep]
    fn dumps_files_and_the_whole_cluster_are_recovered_in_the_browser() {
        let downloads = tempfile::tempdir().unwrap();
        let directory = ("DOWNLOADS", downloads.path().to_str().unwrap());
        browse(&with_busybox(3), "recovery.py", &[directory, ("STAGE", "node")]);
        browse(&Lab::up(1), "recovery.py", &[directory, ("STAGE", "cluster")]);
    }
}
