//! Images of this machine's programs, which stand in for the published ones.

use crate::project::Project;

/// The directory of the unpacked packages of `household-programs` in tools.toml.
pub(crate) fn unpacked() -> String {
    std::env::var("BRAMBLE_HOUSEHOLD_PROGRAMS").expect("run `tests/run household-programs`")
}

/// Builds an image from BusyBox, the programs with their libraries, and further instructions.
/// `data` lists the directories that the programs read.
pub(crate) fn build_image(project: &Project, name: &str, programs: &str, data: &str, rest: &str) {
    let context = format!("image-{}", name.replace(['/', ':'], "-"));
    let dockerfile = format!("FROM busybox\nCOPY root /\nSTOPSIGNAL SIGTERM\n{rest}\n");
    project.write(&format!("{context}/Dockerfile"), &dockerfile);
    project.run(&format!(
        "set -e; cd {context}; mkdir -p root/usr/bin root/etc root/run root/var/tmp
         echo root:x:0:0::/:/bin/sh >root/etc/passwd; echo nobody:x:65534:65534::/:/bin/sh >>root/etc/passwd
         echo root:x:0: >root/etc/group; echo nogroup:x:65534: >>root/etc/group
         cp -L {programs} root/usr/bin
         cp -rL --parents $(ldd {programs} 2>/dev/null | grep -o '[[:space:]]/[^ ]*' | sort -u) {data} root
         docker build -t {name} .; rm -r root"
    ));
}
