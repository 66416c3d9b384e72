//! Updates the lock file from the mirror's signed package lists.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    fs,
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, bail};

use super::{Lock, Locked, file, mirrors};

const KERNEL_SUITE: &str = "trixie-backports";

/// A package to include in the lock file.
struct PackageSpec {
    /// The prefix and suffix around the kernel version, or the whole name and an empty suffix.
    name: (&'static str, &'static str),
    architecture: &'static str,
    suite: &'static str,
}

const fn kernel(
    part: &'static str,
    flavour: &'static str,
    architecture: &'static str,
) -> PackageSpec {
    PackageSpec { name: (part, flavour), architecture, suite: KERNEL_SUITE }
}

const fn plain(name: &'static str, architecture: &'static str, suite: &'static str) -> PackageSpec {
    PackageSpec { name: (name, ""), architecture, suite }
}

const PACKAGES: &[PackageSpec] = &[
    kernel("linux-base-", "+deb13-arm64", "arm64"),
    kernel("linux-binary-", "+deb13-arm64", "arm64"),
    kernel("linux-modules-", "+deb13-arm64", "arm64"),
    kernel("linux-base-", "+deb13-cloud-amd64", "amd64"),
    kernel("linux-binary-", "+deb13-cloud-amd64", "amd64"),
    kernel("linux-modules-", "+deb13-cloud-amd64", "amd64"),
    // For compiling hardware/kernel; not part of any OS image.
    kernel("linux-headers-", "+deb13-arm64", "arm64"),
    kernel("linux-headers-", "+deb13-common", "arm64"),
    plain("raspi-firmware", "arm64", "sid"),
    plain("firmware-brcm80211", "arm64", "sid"),
    plain("wireless-regdb", "arm64", "sid"),
    plain("e2fsck-static", "arm64", "trixie"),
    plain("e2fsck-static", "amd64", "trixie"),
    plain("busybox-static", "arm64", "trixie"),
    plain("busybox-static", "amd64", "trixie"),
    // For the test container that installs firewall rules; not part of any OS image.
    plain("iptables", "arm64", "trixie"),
    plain("libip4tc2", "arm64", "trixie"),
    plain("libip6tc2", "arm64", "trixie"),
    plain("libxtables12", "arm64", "trixie"),
    plain("libmnl0", "arm64", "trixie"),
    plain("libnftnl11", "arm64", "trixie"),
    // For the test container that is a Wi-Fi access point; not part of any OS image.
    plain("hostapd", "arm64", "trixie"),
    plain("iw", "arm64", "trixie"),
    // Named in hardware/features.toml.
    plain("libc6", "arm64", "trixie"),
    plain("wpasupplicant", "arm64", "trixie"),
    plain("libcap2", "arm64", "trixie"),
    plain("libdbus-1-3", "arm64", "trixie"),
    plain("libnl-3-200", "arm64", "trixie"),
    plain("libnl-genl-3-200", "arm64", "trixie"),
    plain("libnl-route-3-200", "arm64", "trixie"),
    plain("libpcsclite1", "arm64", "trixie"),
    plain("libssl3t64", "arm64", "trixie"),
    plain("libsystemd0", "arm64", "trixie"),
    plain("libzstd1", "arm64", "trixie"),
    plain("zlib1g", "arm64", "trixie"),
    plain("bluez-firmware", "arm64", "trixie"),
    plain("firmware-realtek", "arm64", "trixie"),
    plain("libc6", "amd64", "trixie"),
    plain("drbd-utils", "arm64", "trixie"),
    plain("drbd-utils", "amd64", "trixie"),
    plain("e2fsprogs", "arm64", "trixie"),
    plain("e2fsprogs", "amd64", "trixie"),
    plain("libext2fs2t64", "arm64", "trixie"),
    plain("libext2fs2t64", "amd64", "trixie"),
    plain("libcom-err2", "arm64", "trixie"),
    plain("libcom-err2", "amd64", "trixie"),
    plain("libblkid1", "arm64", "trixie"),
    plain("libblkid1", "amd64", "trixie"),
    plain("libuuid1", "arm64", "trixie"),
    plain("libuuid1", "amd64", "trixie"),
    // For the test container that writes to a replicated volume; not part of any OS image.
    plain("sqlite3", "arm64", "trixie"),
    plain("libsqlite3-0", "arm64", "trixie"),
    plain("libreadline8t64", "arm64", "trixie"),
    plain("libtinfo6", "arm64", "trixie"),
];

/// The lock file's header.
const HEADER: &str =
    "# The Debian packages that images are made of. `cargo image lock` writes this file.\n";

impl PackageSpec {
    /// The rank of `name` among matching packages, higher for newer ones; `None` if it does not
    /// match.
    fn rank(&self, name: &str, series: &str) -> Option<u32> {
        let (before, after) = self.name;
        if after.is_empty() {
            return (name == before).then_some(0);
        }
        self.kernel_version(name).filter(|(found, _)| *found == series).map(|(_, patch)| patch)
    }

    /// The series and patch level in `name`, if it is this kernel package: `("7.2", 12)`.
    fn kernel_version<'a>(&self, name: &'a str) -> Option<(&'a str, u32)> {
        let (before, after) = self.name;
        let version = name.strip_prefix(before)?.strip_suffix(after)?;
        let (series, patch) = version.rsplit_once('.')?;
        // The first release of a series may have no patch level.
        if series.contains('.') { Some((series, patch.parse().ok()?)) } else { Some((version, 0)) }
    }
}

fn locked_series(lock: &Lock) -> Option<&str> {
    lock.package.iter().find_map(|locked| Some(PACKAGES[0].kernel_version(&locked.name)?.0))
}

/// A time at which the snapshot archive will have what the mirror has now. The archive imports
/// every six hours, and Debian keeps superseded files for more than a day.
fn snapshot_time() -> Result<String> {
    let date = Command::new("date").args(["-u", "-d", "12 hours", "+%Y%m%dT%H%M%SZ"]).output();
    let date = date.ok().filter(|date| date.status.success()).context("cannot run `date`")?;
    Ok(String::from_utf8_lossy(&date.stdout).trim().to_owned())
}

/// Keeps the entries of unchanged packages, so that their snapshot times do not change.
fn keep_unchanged(before: &Lock, after: &mut Lock) {
    for new in &mut after.package {
        let is_same = |old: &&Locked| old.path == new.path && old.sha256 == new.sha256;
        if let Some(old) = before.package.iter().find(is_same) {
            new.snapshot.clone_from(&old.snapshot);
        }
    }
}

/// Rewrites the lock file with the newest kernel of `series`, by default the locked series.
/// Returns one line per changed package.
pub(crate) fn renew(series: Option<&str>) -> Result<Vec<String>> {
    let before = Lock::read().unwrap_or_default();
    let series = series
        .or_else(|| locked_series(&before))
        .context("cannot read the kernel series from packages.lock: pass --kernel SERIES")?;
    let lists = tempfile::tempdir().context("cannot create a temporary directory")?;
    let mut failures = Vec::new();
    for mirror in mirrors()? {
        let source = format!(
            "Types: deb\nURIs: {mirror}\nSuites: trixie trixie-backports sid\nComponents: main non-free-firmware\nArchitectures: arm64 amd64\nSigned-By: /usr/share/keyrings/debian-archive-keyring.gpg\n"
        );
        match update(lists.path(), &source) {
            Ok(()) => {
                let mut after =
                    newest(&lists.path().join("state/lists"), series, &snapshot_time()?)?;
                keep_unchanged(&before, &mut after);
                fs::write(file(), text(&after))
                    .with_context(|| format!("cannot write {}", file().display()))?;
                return Ok(changes(&before, &after));
            }
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    bail!("no mirror responded: {}", failures.join("; "))
}

/// Fetches and verifies the lists in a private apt directory, leaving the host's unchanged.
/// `source` is a stanza of sources.list(5).
pub(super) fn update(directory: &Path, source: &str) -> Result<()> {
    for name in ["state/lists/partial", "cache/archives/partial"] {
        fs::create_dir_all(directory.join(name))?;
    }
    fs::write(directory.join("status"), "")?;
    fs::write(directory.join("bramble.sources"), source)?;
    let path = |name: &str| directory.join(name).display().to_string();
    let options = [
        format!("Dir::Etc::sourcelist={}", path("bramble.sources")),
        "Dir::Etc::sourceparts=-".to_owned(),
        format!("Dir::State={}", path("state")),
        format!("Dir::Cache={}", path("cache")),
        format!("Dir::State::status={}", path("status")),
        "APT::Sandbox::User=root".to_owned(),
        "Acquire::Languages=none".to_owned(),
        "Acquire::GzipIndexes=false".to_owned(),
        // The lists of an inactive suite may have expired, but are still signed.
        "Acquire::Check-Valid-Until=false".to_owned(),
    ];
    let mut apt = Command::new("apt-get");
    apt.args(options.iter().flat_map(|option| ["-o", option])).args(["--error-on=any", "update"]);
    let output =
        apt.output().context("cannot start apt-get: building images requires Debian or Ubuntu")?;
    if !output.status.success() {
        bail!("apt-get update: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// The newest of each wanted package in the lists that apt has fetched.
fn newest(lists: &Path, series: &str, snapshot: &str) -> Result<Lock> {
    let mut available = BTreeSet::new();
    let mut found: BTreeMap<usize, (u32, Locked)> = BTreeMap::new();
    for entry in fs::read_dir(lists)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if !name.ends_with("_Packages") {
            continue;
        }
        let text = fs::read_to_string(&path)?;
        for (index, spec) in PACKAGES.iter().enumerate() {
            let is_source_list = name.contains(&format!("_dists_{}_", spec.suite))
                && name.contains(&format!("_binary-{}_", spec.architecture));
            if !is_source_list {
                continue;
            }
            for stanza in text.split("\n\n") {
                let Some(name) = package_name(stanza) else { continue };
                if spec.name.0 == "linux-modules-" {
                    available.extend(spec.kernel_version(name).map(|(it, _)| it.to_owned()));
                }
                let Some(rank) = spec.rank(name, series) else { continue };
                let Some(locked) = entry_for(spec.suite, stanza, snapshot) else { continue };
                if found.get(&index).is_none_or(|(known, _)| *known <= rank) {
                    found.insert(index, (rank, locked));
                }
            }
        }
    }
    if !available.contains(series) {
        let list = Vec::from_iter(available).join(", ");
        bail!(
            "{KERNEL_SUITE} has no kernel series {series} (available: {}): choose one with \
             `cargo image lock --kernel SERIES`",
            if list.is_empty() { "none" } else { &list }
        );
    }
    for (index, spec) in PACKAGES.iter().enumerate() {
        if !found.contains_key(&index) {
            let (before, after) = spec.name;
            let series = if after.is_empty() { "" } else { series };
            bail!("{} has no {before}{series}{after} for {}", spec.suite, spec.architecture);
        }
    }
    Ok(Lock { package: found.into_values().map(|(_, locked)| locked).collect() })
}

/// The lock file's text.
pub(super) fn text(lock: &Lock) -> String {
    let mut text = HEADER.to_owned();
    for locked in &lock.package {
        let Locked { name, version, architecture, suite, path, sha256, size, snapshot } = locked;
        let _ = write!(
            text,
            "\n[[package]]\nname = \"{name}\"\nversion = \"{version}\"\narchitecture = \"{architecture}\"\nsuite = \"{suite}\"\npath = \"{path}\"\nsha256 = \"{sha256}\"\nsize = {size}\nsnapshot = \"{snapshot}\"\n"
        );
    }
    text
}

pub(super) fn package_name(stanza: &str) -> Option<&str> {
    stanza.trim_start().strip_prefix("Package: ")?.lines().next()
}

/// The lock entry for `stanza` of a package list.
pub(super) fn entry_for(suite: &str, stanza: &str, snapshot: &str) -> Option<Locked> {
    let field = |key: &str| {
        stanza
            .lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix(": "))
            .map(str::to_owned)
    };
    Some(Locked {
        name: package_name(stanza)?.to_owned(),
        version: field("Version")?,
        architecture: field("Architecture")?,
        suite: suite.to_owned(),
        path: field("Filename")?,
        sha256: field("SHA256")?,
        size: field("Size")?.parse().ok()?,
        snapshot: snapshot.to_owned(),
    })
}

pub(super) fn changes(before: &Lock, after: &Lock) -> Vec<String> {
    let mut lines = Vec::new();
    for locked in after.package.iter().filter(|locked| !before.package.contains(locked)) {
        lines.push(format!("{} {} ({})", locked.name, locked.version, locked.architecture));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "20270101T000000Z";

    /// Package lists with the kernel series 7.2, 7.3 and 7.20.
    fn lists() -> tempfile::TempDir {
        let lists = tempfile::tempdir().unwrap();
        let stanza = |name: &str| {
            format!(
                "Package: {name}\nVersion: 1\nArchitecture: all\nFilename: pool/{name}.deb\nSize: 5\nSHA256: {}\n\n",
                "a".repeat(64)
            )
        };
        for (suite, architecture) in [
            ("trixie", "arm64"),
            ("trixie", "amd64"),
            ("trixie-backports", "arm64"),
            ("trixie-backports", "amd64"),
            ("sid", "arm64"),
        ] {
            let mut text = String::new();
            for spec in PACKAGES.iter().filter(|spec| spec.suite == suite) {
                let (before, after) = spec.name;
                if after.is_empty() {
                    text.push_str(&stanza(before));
                } else {
                    for version in ["7.2.9", "7.2.12", "7.2.11", "7.3.1", "7.3", "7.20"] {
                        text.push_str(&stanza(&format!("{before}{version}{after}")));
                    }
                    text.push_str(&stanza(&format!("{before}7.2.99{after}-dbg")));
                }
            }
            let name = format!("mirror_debian_dists_{suite}_main_binary-{architecture}_Packages");
            fs::write(lists.path().join(name), text).unwrap();
        }
        lists
    }

    #[test]
    fn the_newest_kernel_of_the_series_is_taken() {
        let lock = newest(lists().path(), "7.2", NOW).unwrap();
        assert_eq!(lock.package.len(), PACKAGES.len());
        assert_eq!(lock.package[0].name, "linux-base-7.2.12+deb13-arm64");
        assert_eq!(lock.package[5].name, "linux-modules-7.2.12+deb13-cloud-amd64");
        assert_eq!(toml::from_str::<Lock>(&text(&lock)).unwrap(), lock);
        assert_eq!(changes(&lock, &lock), Vec::<String>::new());
        assert_eq!(changes(&Lock::default(), &lock).len(), PACKAGES.len());
    }

    #[test]
    fn a_missing_package_is_named() {
        let lists = lists();
        let sid = "mirror_debian_dists_sid_main_binary-arm64_Packages";
        fs::remove_file(lists.path().join(sid)).unwrap();
        let error = newest(lists.path(), "7.2", NOW).unwrap_err().to_string();
        assert_eq!(error, "sid has no raspi-firmware for arm64");
    }

    #[test]
    fn a_missing_series_lists_the_available_ones() {
        let error = newest(lists().path(), "7.1", NOW).unwrap_err().to_string();
        assert!(error.contains("no kernel series 7.1 (available: 7.2, 7.20, 7.3)"), "{error}");
    }

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn changing_the_series_changes_only_the_kernel_and_becomes_the_default() {
        let before = newest(lists().path(), "7.2", NOW).unwrap();
        let later = snapshot_time().unwrap();
        assert_eq!(later.len(), NOW.len(), "{later}");
        let mut after = newest(lists().path(), "7.3", &later).unwrap();
        keep_unchanged(&before, &mut after);
        assert_eq!(after.package[0].name, "linux-base-7.3.1+deb13-arm64");
        assert_eq!(after.package[0].snapshot, later);
        assert_eq!(changes(&before, &after).len(), 8);
        assert_eq!(locked_series(&after), Some("7.3"));
    }

    #[test]
    fn the_lock_file_has_every_wanted_package() {
        let lock = Lock::read().unwrap();
        let series = locked_series(&lock).unwrap();
        assert_eq!(lock.package.len(), PACKAGES.len());
        for (spec, locked) in PACKAGES.iter().zip(&lock.package) {
            assert!(spec.rank(&locked.name, series).is_some(), "{}", locked.name);
        }
    }
}
