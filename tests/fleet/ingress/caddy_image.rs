//! Packs `$BRAMBLE_CADDY` as the proxy's image. The appliance tests use it too.

use std::{fs::File, path::Path, process::Command};

use bramble_images::{FileContent, ImageBuilder};

pub(crate) const NAME: &str = "test-caddy";

pub(crate) fn write(archive: &Path) {
    let caddy = std::env::var("BRAMBLE_CADDY").expect("tests/run sets BRAMBLE_CADDY");
    // A build without libraries can still need the dynamic loader, which `ldd` then omits.
    let ldd = |program: &str| Command::new("ldd").arg(program).output().unwrap().stdout;
    let linked = String::from_utf8([ldd(&caddy), ldd("/bin/sh")].concat()).unwrap();
    let mut image = ImageBuilder::new().env("PATH=/usr/bin");
    image = image.file("/usr/bin/caddy", FileContent::Copy(caddy.into()), 0o755);
    for library in linked.split_whitespace().filter(|word| word.starts_with('/')) {
        image = image.file(library, FileContent::Copy(library.into()), 0o755);
    }
    image.write_archive(&NAME.parse().unwrap(), File::create(archive).unwrap()).unwrap();
}
