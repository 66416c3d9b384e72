//! The image on Raspberry Pi's own kernel, from a signed archive with a fixture in that kernel's layout.
//! The fixture does not boot.

use std::{
    fs,
    io::Read,
    path::Path,
    process::{Command, Output},
};

use crate::{
    builder::{BuiltImage, SLOT_A, SLOT_B, repository},
    initramfs::Initramfs,
};

const RELEASE: &str = "0.0.1+fixture-rpi-v8";
/// Builds and signs the archive in `$PWD/archive`. It has an older kernel too.
const SCRIPT: &str = r#"
package=linux-image-$RELEASE modules=root/usr/lib/modules/$RELEASE trees=root/usr/lib/linux-image-$RELEASE
mkdir -p root/DEBIAN root/boot $modules/kernel $trees/broadcom $trees/overlays root/usr/share/doc/$package
printf 'Package: %s\nVersion: 1\nArchitecture: arm64\nMaintainer: none\nDescription: fixture\n' $package >root/DEBIAN/control
printf 'the kernel' | gzip >root/boot/vmlinuz-$RELEASE
echo licence >root/usr/share/doc/$package/copyright
for tree in $TREES; do echo $tree >$trees/broadcom/$tree.dtb; done
echo overlay >$trees/overlays/ramoops-pi4.dtbo
for name in $BUILT_IN; do echo kernel/$name.ko; done >$modules/modules.builtin
: >$modules/modules.builtin.modinfo
echo 'const char info[] __attribute__((section(".modinfo"))) = "alias=fixture";' | cc -x c -c -o module.ko -
for name in wireguard unused; do xz <module.ko >$modules/kernel/$name.ko.xz; done
mkdir -p archive/pool archive/dists/trixie/main/binary-arm64
dpkg-deb --root-owner-group --build root archive/pool/$package.deb
sum() { sha256sum "$1" | cut -d ' ' -f 1; }
cd archive
list=dists/trixie/main/binary-arm64/Packages
printf 'Package: linux-image-rpi-v8\nVersion: 1\nArchitecture: arm64\nDepends: %s (= 1)\n\n' $package >$list
for name in linux-image-0.0.0+fixture-rpi-v8 $package; do
    printf 'Package: %s\nVersion: 1\nArchitecture: arm64\nFilename: pool/%s.deb\nSize: %s\nSHA256: %s\n\n' \
        $name $name $(stat -c %s pool/$package.deb) $(sum pool/$package.deb) >>$list
done
printf 'Suite: trixie\nComponents: main\nArchitectures: arm64\nDate: %s\nSHA256:\n %s %s main/binary-arm64/Packages\n' \
    "$(date -Ru)" $(sum $list) $(stat -c %s $list) >../Release
export GNUPGHOME=$PWD/../keys
mkdir -m 700 $GNUPGHOME
trap 'gpgconf --kill gpg-agent' EXIT
for name in archive other; do
    gpg --batch --passphrase '' --quick-generate-key $name ed25519
    gpg --export $name >../$name.gpg
done
gpg --local-user archive --clearsign <../Release >dists/trixie/InRelease
"#;

fn builder(directory: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_image-build"))
        .arg("image")
        .args(arguments)
        .current_dir(directory)
        .env("BRAMBLE_RASPBERRYPI_MIRROR", format!("file:{}/archive", directory.display()))
        .env("BRAMBLE_RASPBERRYPI_LOCK", directory.join("raspberrypi.lock"))
        .output()
        .unwrap()
}

#[track_caller]
fn assert_outcome(output: &Output, succeeds: bool, text: &str) {
    let printed =
        String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(output.status.success() == succeeds && printed.contains(text), "{printed}");
}

fn create_archive(directory: &Path) {
    let profile = fs::read_to_string(repository().join("hardware/kernel/vendor.toml")).unwrap();
    let profile: toml::Table = toml::from_str(&profile).unwrap();
    let words = |key: &str| {
        let values = profile[key].as_array().unwrap().iter().map(|value| value.as_str().unwrap());
        Vec::from_iter(values.filter(|name| *name != "wireguard")).join(" ")
    };
    let mut bash = Command::new("bash");
    bash.args(["-euc", SCRIPT]).current_dir(directory).env("RELEASE", RELEASE);
    bash.env("TREES", words("trees")).env("BUILT_IN", words("required"));
    assert_outcome(&bash.output().unwrap(), true, "");
}

pub(crate) fn lock_and_build() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path();
    create_archive(directory);
    let build = "--board rpi --kernel raspberrypi --firmware Release --raw --out card.img";
    let build = Vec::from_iter(build.split(' '));
    assert_outcome(&builder(directory, &build), false, "cargo image lock --raspberrypi");
    assert_outcome(&builder(directory, &["lock", "--raspberrypi", "other.gpg"]), false, "sign");
    assert_outcome(&builder(directory, &["lock", "--raspberrypi", "archive.gpg"]), true, RELEASE);
    assert_outcome(&builder(directory, &build), true, " bramble_firmware ");

    let built =
        BuiltImage { image: fs::read(directory.join("card.img")).unwrap(), slot: Vec::new() };
    let text = |slot, name| String::from_utf8(built.file(slot, name)).unwrap();
    let mut kernel = String::new();
    let packed = built.file(SLOT_A, "kernel8.img");
    flate2::read::GzDecoder::new(packed.as_slice()).read_to_string(&mut kernel).unwrap();
    assert_eq!(kernel, "the kernel");
    assert_eq!(text(SLOT_A, "bcm2712-rpi-5-b.dtb"), "bcm2712-rpi-5-b\n");
    assert_eq!(text(SLOT_A, "overlays/ramoops-pi4.dtbo"), "overlay\n");
    let config = text(SLOT_A, "config.txt");
    assert!(!config.contains("upstream_kernel") && !config.contains("pi5-board"), "{config}");
    let line = text(SLOT_B, "cmdline.txt");
    assert!(line.contains("cgroup_enable=memory") && line.ends_with("bramble.slot=b\n"), "{line}");
    let modules = Initramfs::read(&built.file(SLOT_A, "bramble.cpio")).modules();
    assert_eq!(Vec::from_iter(modules.into_keys()), ["wireguard"]);
}
