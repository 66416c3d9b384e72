//! Checks the Yocto layer without bitbake, for past mistakes and those that only a build would
//! reveal.

mod generated;

use std::{
    fs,
    path::{Path, PathBuf},
};

use bramble_tests::yocto::crates_of;

const RECIPE: &str = "recipes-bramble/bramble/bramble";

#[test]
fn the_generated_files_are_current() {
    for (name, expected) in generated::files(&layer().join("../..")).expect("valid sources") {
        assert!(read(name) == expected, "{name} is out of date: run `cargo yocto-crates write`");
    }
}

#[test]
fn boot_settings_are_translated_for_the_vendor_kernel() {
    let config = "upstream_kernel=1\nkernel_watchdog_timeout=60\n[pi5]\ndtoverlay=ramoops-pi5\n\
        dtoverlay=pi5-board\n[board-type=0xe]\n";
    let config = generated::vendor_config(config).expect("known overlays");
    assert_eq!(
        config.lines().skip(1).collect::<Vec<_>>(),
        ["kernel_watchdog_timeout=60", "[pi5]", "dtoverlay=ramoops-pi4", "[board-type=0xe]"]
    );
}

#[test]
fn an_overlay_or_firmware_without_a_counterpart_is_an_error() {
    for result in
        [generated::vendor_config("dtoverlay=new-hat"), generated::firmware_package("new-hat.bin")]
    {
        assert!(result.expect_err("no counterpart").to_string().contains("new-hat"));
    }
}

/// PID 1 reports a problem for each boot module that the kernel lacks.
#[test]
fn the_kernel_has_every_boot_module() {
    let config = read("recipes-kernel/linux/files/bramble.cfg");
    let variables = read("conf/bramble-hardware.inc");
    let lists =
        variables.split("_BOOT_MODULES = \"").skip(1).filter_map(|rest| rest.split('"').next());
    let modules: Vec<&str> =
        lists.flat_map(str::split_whitespace).filter(|word| *word != "\\").collect();
    assert!(modules.contains(&"ext4"), "{modules:?}");
    for module in modules {
        let option = match module {
            "ext4" | "overlay" | "vfat" => format!("{}_FS", module.to_uppercase()),
            "i2c-dev" => "I2C_CHARDEV".to_owned(),
            "ip_tables" => "IP_NF_IPTABLES_LEGACY".to_owned(),
            "ip6_tables" => "IP6_NF_IPTABLES_LEGACY".to_owned(),
            "nls_cp437" => "NLS_CODEPAGE_437".to_owned(),
            "quota_v2" => "QFMT_V2".to_owned(),
            _ => module.to_uppercase(),
        };
        let is_enabled =
            ["y", "m"].iter().any(|value| config.contains(&format!("\nCONFIG_{option}={value}")));
        assert!(is_enabled, "bramble.cfg has no option for {module}, such as CONFIG_{option}");
    }
}

#[test]
fn workspace_crates_are_skipped_and_both_versions_of_a_dependency_are_fetched() {
    let lock = "[[package]]\nname = \"bramble\"\nversion = \"0.1.0\"\n\
        [[package]]\nname = \"nix\"\nversion = \"0.29.0\"\nchecksum = \"aa\"\n\
        source = \"registry+https://github.com/rust-lang/crates.io-index\"\n\
        [[package]]\nname = \"nix\"\nversion = \"0.31.3\"\nchecksum = \"bb\"\n\
        source = \"registry+https://github.com/rust-lang/crates.io-index\"\n";
    let crates = crates_of(lock).expect("a valid lock file");
    assert!(!crates.contains("/bramble/"), "{crates}");
    assert!(crates.contains("SRC_URI[nix-0.29.0.sha256sum] = \"aa\"\n"), "{crates}");
    assert!(crates.contains("SRC_URI[nix-0.31.3.sha256sum] = \"bb\"\n"), "{crates}");
    assert!(crates_of("[[package]]\nname = \"a\"\nsource = \"crates.io\"\n").is_err());
}

#[test]
fn the_recipe_has_the_version_of_the_firmware() {
    let path = layer().join(format!("{RECIPE}_{}.bb", env!("CARGO_PKG_VERSION")));
    assert!(path.exists(), "the recipe must be named {}", path.display());
}

/// Overrides distinguish recipes from distributions only by name.
#[test]
fn no_recipe_has_the_name_of_the_distribution() {
    let distros: Vec<String> = files()
        .iter()
        .filter(|path| path.contains("conf/distro/"))
        .map(|path| stem(path))
        .collect();
    assert!(!distros.is_empty(), "there is a distribution");
    for recipe in files().iter().filter(|path| path.ends_with(".bb")) {
        let name = stem(recipe).split('_').next().unwrap_or_default().to_owned();
        assert!(!distros.contains(&name), "{recipe} has the distribution's name");
    }
}

/// Wic searches `files/wic` and fails silently if it finds no layout.
#[test]
fn layouts_are_where_wic_looks_and_recipes_name_them() {
    for path in files() {
        if path.ends_with(".wks") {
            assert!(path.starts_with("files/wic/"), "{path} belongs in files/wic");
        }
        for line in read(&path).lines().filter(|line| line.starts_with("WKS_FILE")) {
            let name = line.split('"').nth(1).unwrap_or_default();
            assert!(layer().join("files/wic").join(name).exists(), "{path}: {name} is missing");
        }
    }
}

#[test]
fn the_layer_declares_its_metadata_and_maintainer() {
    for (name, word) in
        [("README.md", "@"), ("SECURITY.md", "@"), ("COPYING.MIT", "WITHOUT WARRANTY")]
    {
        assert!(read(name).contains(word), "{name} does not contain {word}");
    }
    let conf = read("conf/layer.conf");
    for line in
        ["LAYERDEPENDS_bramble = \"core\"", "LAYERSERIES_COMPAT_bramble = \"wrynose blacksail\""]
    {
        assert!(conf.contains(line), "conf/layer.conf: {line}");
    }
}

/// Bitbake parses a function that opens and closes on one line as a variable.
#[test]
fn shell_functions_span_multiple_lines() {
    for path in files() {
        for (index, line) in read(&path).lines().enumerate() {
            let is_opening = line.contains("() {") || line.contains("(){");
            let is_complete = line.trim_end().ends_with('{');
            assert!(!is_opening || is_complete, "{path}:{}: {line}", index + 1);
        }
    }
}

/// Names that wrynose renamed or never had, and settings that change other distributions' builds.
#[test]
fn the_layer_has_no_known_bad_names_or_settings() {
    for path in files() {
        let text = read(&path);
        for word in [
            "INIT_MANAGER = \"none\"",
            "BACKFILL_CONSIDERED",
            "bootimg-partition",
            "${WORKDIR}/git",
        ] {
            assert!(!text.contains(word), "{path}: {word}");
        }
        let changes_a_kernel = path.contains("recipes-kernel") && !path.ends_with(".cfg");
        for line in text.lines().filter(|line| changes_a_kernel && line.starts_with("SRC_URI")) {
            assert!(line.starts_with("SRC_URI:append:brambleos"), "{path}: {line}");
        }
    }
}

#[test]
fn the_local_files_of_every_recipe_exist() {
    for path in files().iter().filter(|path| path.ends_with(".bb") || path.ends_with(".inc")) {
        let text = read(path);
        for name in text
            .split("file://")
            .skip(1)
            .filter_map(|rest| rest.split([';', ' ', '"', '\n']).next())
        {
            let is_licence = name == "LICENSE" || name.starts_with('$');
            let exists = files().iter().any(|file| file.ends_with(&format!("files/{name}")));
            let is_template = layer().join("../../firmware/config/src").join(name).is_file();
            assert!(is_licence || exists || is_template, "{path}: {name} is missing");
        }
    }
}

/// The bootloader reads at most 512 bytes. Slot a is the second partition, and b the third.
#[test]
fn the_card_boots_slot_a_by_default_and_slot_b_on_trial() {
    let text = read("recipes-bramble/bramble-card/files/autoboot.txt");
    assert!(text.len() <= 512, "{} bytes", text.len());
    let expected = "[all]\ntryboot_a_b=1\nboot_partition=2\n[tryboot]\nboot_partition=3\n";
    assert_eq!(text, expected);
    let labels = ["BRAMBLE ", "BRAMBLE-A ", "BRAMBLE-B ", "BRAMBLE-DATA "];
    let layout = read("files/wic/bramble-ab.wks");
    let parts: Vec<&str> = layout.lines().filter(|line| line.starts_with("part ")).collect();
    assert_eq!(parts.len(), labels.len(), "MBR has four primary partitions");
    for (part, label) in parts.iter().zip(labels) {
        assert!(part.contains(&format!("--label {label}")), "{part}: not {label}");
    }
}

#[test]
fn each_slot_has_its_own_command_line_and_only_the_boot_firmware_that_it_needs() {
    let image = read("recipes-core/images/bramble-image.bb");
    for (label, slot) in [("BRAMBLE-A", "a"), ("BRAMBLE-B", "b")] {
        let files = image.lines().find(|line| line.contains(&format!("label-{label} = "))).unwrap();
        assert!(files.contains(&format!("bramble-cmdline-{slot}.txt;cmdline.txt")), "{files}");
    }
    assert!(read("recipes-bramble/bramble-card/bramble-card.bb").contains("bramble.slot=$slot"));
    let pi = read("dynamic-layers/raspberrypi/recipes-core/images/bramble-image.bbappend");
    assert!(!pi.contains('*'), "{pi}");
}

fn read(path: &str) -> String {
    fs::read_to_string(layer().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn stem(path: &str) -> String {
    Path::new(path).file_stem().and_then(|stem| stem.to_str()).unwrap_or_default().to_owned()
}

/// Every file of the layer, relative to it.
fn files() -> Vec<String> {
    let mut found = Vec::new();
    let mut directories = vec![layer()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("list the directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                directories.push(path);
            } else {
                let relative = path.strip_prefix(layer()).expect("a path in the layer");
                found.push(relative.display().to_string());
            }
        }
    }
    found.sort();
    found
}

fn layer() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../yocto-layer/meta-bramble")
}
