//! The image that tests run inside machines: busybox, for a machine's CPU.

use std::{fs::File, io::BufWriter, path::Path};

use bramble_cluster::Platform;
use bramble_images::{FileContent, ImageBuilder};

use crate::{command::test_input, machine::Model};

/// The image's name.
pub const IMAGE: &str = "busybox";

/// The programs that the tests call by name.
const PROGRAMS: &[&str] = &[
    "awk", "cat", "chown", "cp", "cut", "date", "dd", "df", "echo", "grep", "head", "hostname",
    "httpd", "id", "ls", "md5sum", "mkdir", "mknod", "mount", "mv", "od", "printf", "rm", "seq",
    "sh", "sleep", "sort", "stat", "sync", "tail", "test", "touch", "tr", "true", "uname", "wc",
];

/// Writes a loadable image archive for `model`, with extra programs in its root directory.
pub fn write_image(model: Model, programs: &[&Path], archive: &Path) {
    let architecture = model.architecture();
    let platform = Platform { os: "linux".to_owned(), architecture: architecture.to_owned() };
    let busybox = format!("BRAMBLE_BUSYBOX_{}", architecture.to_uppercase());
    let binary = FileContent::Copy(test_input(&busybox));
    let mut image = ImageBuilder::new()
        .platform(platform)
        .file("/bin/busybox", binary, 0o755)
        .directory("/tmp", 0o1777)
        .directory("/data", 0o755)
        .env("PATH=/bin")
        .command(["sh"]);
    for program in programs {
        let name = program.file_name().expect("a program has a name").to_string_lossy();
        image = image.file(&format!("/{name}"), FileContent::Copy(program.to_path_buf()), 0o755);
    }
    for program in PROGRAMS {
        image = image.symlink(&format!("/bin/{program}"), "busybox");
    }
    let name = IMAGE.parse().expect("an image's name");
    let file = File::create(archive).expect("the archive is written");
    image.write_archive(&name, BufWriter::new(file)).expect("the archive is written");
}
