use super::*;
use crate::Sources;

const DEPENDENCIES: &str = "\
kernel/fs/ext4/ext4.ko.xz: kernel/fs/jbd2/jbd2.ko.xz kernel/fs/mbcache.ko.xz kernel/lib/crc16.ko.xz
kernel/fs/jbd2/jbd2.ko.xz:
kernel/fs/mbcache.ko.xz:
kernel/lib/crc16.ko.xz:
kernel/net/usb/smsc95xx.ko.xz: kernel/net/usb/usbnet.ko.xz kernel/net/mii.ko.xz
kernel/net/usb/usbnet.ko.xz: kernel/net/mii.ko.xz
kernel/net/mii.ko.xz:
kernel/net/phy/phy-smsc.ko.xz:
kernel/loop/a.ko: kernel/loop/b.ko
kernel/loop/b.ko: kernel/loop/a.ko
a broken line
";
const ALIASES: &str = "\
# Aliases extracted from modules themselves.
alias fs-ext4 ext4
alias usb:v0424pEC00d*dc*dsc*dp*ic*isc*ip*in* smsc95xx
alias crypto-crc16 gone
";
const SOFT: &str = "softdep smsc95xx pre: phy-smsc post: mii none\nsoftdep gone pre: ext4\n";

fn names(index: &Index, name: &str) -> Vec<String> {
    index.order(name).into_iter().map(|step| step.name).collect()
}

#[test]
fn dependencies_are_loaded_first_and_once() {
    let index = Index::parse(DEPENDENCIES, ALIASES, SOFT, "");
    assert_eq!(names(&index, "ext4"), ["crc16", "mbcache", "jbd2", "ext4"]);
    assert_eq!(names(&index, "smsc95xx"), ["phy_smsc", "mii", "usbnet", "smsc95xx"]);
    assert_eq!(names(&index, "none"), Vec::<String>::new());
}

#[test]
fn soft_dependencies_are_marked() {
    let index = Index::parse(DEPENDENCIES, ALIASES, SOFT, "");
    let soft: Vec<bool> = index.order("smsc95xx").into_iter().map(|step| step.is_soft).collect();
    assert_eq!(soft, [true, false, false, false]);
}

#[test]
fn a_dependency_cycle_terminates() {
    let index = Index::parse(DEPENDENCIES, ALIASES, SOFT, "");
    assert_eq!(names(&index, "a"), ["b", "a"]);
}

#[test]
fn names_aliases_and_builtins_are_found() {
    let index = Index::parse(DEPENDENCIES, ALIASES, SOFT, "kernel/drivers/mmc/core/mmc-core.ko\n");
    assert_eq!(index.named("phy-smsc"), ["phy_smsc"]);
    assert_eq!(index.named("fs-ext4"), ["ext4"]);
    assert_eq!(index.named("crypto-crc16"), Vec::<String>::new());
    assert!(index.is_builtin("mmc_core"));
    let device = "usb:v0424pEC00d0200dcFFdsc00dp01icFFisc00ipFFin00";
    assert_eq!(index.matching(device), ["smsc95xx"]);
}

#[test]
fn a_module_gets_its_parameters_from_the_command_line() {
    let line = "quiet usb-storage.quirks=152d:0578:u usb_storage.delay_use=1 nfsv4.x=1 root=a.b";
    let arguments: Vec<_> = line.split(' ').map(str::to_owned).collect();
    assert_eq!(parameters("usb_storage", &arguments), "quirks=152d:0578:u delay_use=1");
    assert_eq!(parameters("nfsv4", &arguments), "directory_delegations=N x=1");
    assert_eq!(parameters("uas", &arguments), "");
}

#[test]
fn a_loaded_module_is_not_loaded_again() {
    let root = tempfile::tempdir().unwrap();
    let paths = SystemPaths {
        sources: Sources { sys: root.path().join("sys"), proc: root.path().join("proc") },
        modules: root.path().join("modules"),
        ..SystemPaths::default()
    };
    let release = paths.modules.join("7.2.12");
    fs::create_dir_all(&release).unwrap();
    fs::create_dir_all(paths.sources.proc.join("sys/kernel")).unwrap();
    fs::write(paths.sources.proc.join("sys/kernel/osrelease"), "7.2.12\n").unwrap();
    assert!(matches!(Modules::of_this_kernel(&paths), Err(LoadError::Index { .. })));
    fs::write(release.join("modules.dep"), DEPENDENCIES).unwrap();
    fs::write(release.join("modules.alias"), ALIASES).unwrap();
    let modules = Modules::of_this_kernel(&paths).unwrap();

    for name in ["crc16", "mbcache", "jbd2", "ext4"] {
        let directory = paths.sources.sys.join("module").join(name);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("initstate"), "live\n").unwrap();
    }
    assert_eq!(modules.load("fs-ext4").unwrap(), 0);
    fs::write(paths.sources.sys.join("module/ext4/initstate"), "coming\n").unwrap();
    let refused = modules.load("ext4").unwrap_err();
    assert!(refused.to_string().starts_with("failed to load kernel module ext4"), "{refused}");
    assert!(matches!(modules.load("nothing"), Err(LoadError::Unknown { .. })));
    fs::create_dir_all(paths.sources.sys.join("module/nothing")).unwrap();
    assert_eq!(modules.load("nothing").unwrap(), 0);

    let device = paths.sources.sys.join("bus/usb/devices/1-1");
    fs::create_dir_all(&device).unwrap();
    fs::write(device.join("modalias"), "usb:v9999p0001\n").unwrap();
    let mut coldplug = Coldplug::default();
    assert_eq!((coldplug.load_new(&modules), coldplug.take_failures().len()), (0, 0));

    let adapter = "usb:v0424pEC00d0200dcFFdsc00dp01icFFisc00ipFFin00";
    fs::write(device.join("modalias"), adapter).unwrap();
    coldplug.load_new(&modules);
    let failures = Vec::from_iter(coldplug.take_failures());
    assert!(matches!(&failures[..], [it] if it.contains("kernel module mii")), "{failures:?}");
}

#[test]
fn the_display_driver_is_loaded_only_by_name() {
    let root = tempfile::tempdir().unwrap();
    let sources = Sources { sys: root.path().to_owned(), proc: root.path().to_owned() };
    let paths = SystemPaths { sources, modules: root.path().to_owned(), ..SystemPaths::default() };
    let index =
        Index::parse("vc4.ko:\nv3d.ko:\n", "alias of:Ngpu* vc4\nalias of:Nv3d* v3d\n", "", "");
    let modules = Modules { index, ..Modules::none(&paths) };
    assert_eq!(modules.load_for("of:NgpuT").unwrap(), 0);
    // The files are missing, so each attempt to load one fails.
    assert!(matches!(modules.load_for("of:Nv3dT"), Err(LoadError::Refused { .. })));
    assert!(matches!(modules.load(DISPLAY_DRIVER), Err(LoadError::Refused { .. })));
}
