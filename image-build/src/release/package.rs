//! The Debian package for Linux hosts, including Raspberry Pi OS: binary, systemd unit and manual.
//!
//! Installation starts nothing; the administrator enables the service. Removal stops it. A purge
//! keeps `/var/lib/bramble`, because it contains volumes.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};
use jiff::Timestamp;

use crate::{image::gzip, output::read, tools};

const SERVICE: &str = include_str!("../../../firmware/bramble/bramble.service");
const SETTINGS: &str = include_str!("package/bramble.toml");
const NETWORKD: &str = include_str!("package/bramble.network");
const COPYRIGHT: &str = include_str!("package/copyright");
/// The maintainer scripts.
const SCRIPTS: [(&str, &str); 3] = [
    ("postinst", include_str!("package/postinst")),
    ("prerm", include_str!("package/prerm")),
    ("postrm", include_str!("package/postrm")),
];

/// The inputs of a package.
#[derive(Debug)]
pub(super) struct Package<'a> {
    /// The static program.
    pub(super) binary: &'a Path,
    /// The directory with its man pages and completions.
    pub(super) manual: &'a Path,
    /// The third-party notices.
    pub(super) notices: &'a str,
    pub(super) version: &'a str,
    /// The Debian architecture.
    pub(super) architecture: &'a str,
    /// The modification time of the packaged files.
    pub(super) created_at: Timestamp,
}

impl Package<'_> {
    /// Writes the package to `out`.
    pub(super) fn write(&self, out: &Path) -> Result<()> {
        let directory = tempfile::tempdir().context("cannot create a directory")?;
        // This directory becomes `/` on installation, so all users need access.
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755))?;
        let root = StagingDirectory(directory.path());
        root.put("usr/bin/bramble", 0o755, &read(self.binary)?)?;
        root.put("usr/lib/systemd/system/bramble.service", 0o644, service().as_bytes())?;
        root.put("usr/lib/systemd/network/05-bramble.network", 0o644, NETWORKD.as_bytes())?;
        // The file is private, because it will contain the cluster key.
        root.put("etc/bramble/bramble.toml", 0o600, SETTINGS.as_bytes())?;
        root.put("usr/share/doc/bramble/copyright", 0o644, COPYRIGHT.as_bytes())?;
        let changes = read(&crate::root().join("CHANGELOG.md"))?;
        root.put("usr/share/doc/bramble/changelog.gz", 0o644, &gzip(&changes)?)?;
        let notices = gzip(self.notices.as_bytes())?;
        root.put("usr/share/doc/bramble/THIRD-PARTY-NOTICES.txt.gz", 0o644, &notices)?;
        self.put_manual(&root)?;
        root.put("DEBIAN/control", 0o644, self.control(&root)?.as_bytes())?;
        root.put("DEBIAN/conffiles", 0o644, b"/etc/bramble/bramble.toml\n")?;
        for (name, script) in SCRIPTS {
            root.put(&format!("DEBIAN/{name}"), 0o755, script.as_bytes())?;
        }
        let mut dpkg_deb = Command::new(tools::find("dpkg-deb")?);
        dpkg_deb.args(["--root-owner-group", "-Zxz", "--build"]).arg(directory.path()).arg(out);
        dpkg_deb.env("SOURCE_DATE_EPOCH", self.created_at.as_second().to_string());
        let status = dpkg_deb.stdout(Stdio::null()).status().context("cannot start dpkg-deb")?;
        if !status.success() {
            bail!("failed to build {}: dpkg-deb failed with {status}", out.display());
        }
        Ok(())
    }

    /// Installs the man pages and completions at their standard paths.
    fn put_manual(&self, root: &StagingDirectory<'_>) -> Result<()> {
        let context = || format!("cannot read {}", self.manual.display());
        for entry in fs::read_dir(self.manual).with_context(context)? {
            let path = entry.with_context(context)?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let bytes = read(&path)?;
            match name.as_str() {
                "bramble.bash" => {
                    root.put("usr/share/bash-completion/completions/bramble", 0o644, &bytes)?;
                }
                "_bramble" => {
                    root.put("usr/share/zsh/vendor-completions/_bramble", 0o644, &bytes)?;
                }
                "bramble.fish" => {
                    let target = "usr/share/fish/vendor_completions.d/bramble.fish";
                    root.put(target, 0o644, &bytes)?;
                }
                page if page.ends_with(".1") => {
                    root.put(&format!("usr/share/man/man1/{page}.gz"), 0o644, &gzip(&bytes)?)?;
                }
                _ => bail!("unexpected file {} in the generated manual", path.display()),
            }
        }
        Ok(())
    }

    fn control(&self, root: &StagingDirectory<'_>) -> Result<String> {
        Ok(format!(
            "Package: bramble\n\
             Version: {}\n\
             Architecture: {}\n\
             Maintainer: Bramble <bramble@localhost>\n\
             Installed-Size: {}\n\
             Recommends: drbd-utils, e2fsprogs, kmod\n\
             Section: admin\n\
             Priority: optional\n\
             Description: container orchestrator for Raspberry Pi and Linux clusters\n \
             Nodes discover each other, elect a leader and run containers. The services of\n \
             a failed node are rescheduled within seconds. The Docker CLI works\n \
             with any node.\n .\n \
             This package contains the node daemon and the bramble command-line client.\n",
            // Debian marks a pre-release with a tilde, where SemVer uses a hyphen.
            self.version.replace('-', "~"),
            self.architecture,
            root.bytes()?.div_ceil(1024),
        ))
    }
}

/// The package's staging directory.
struct StagingDirectory<'a>(&'a Path);

impl StagingDirectory<'_> {
    fn put(&self, path: &str, mode: u32, content: &[u8]) -> Result<()> {
        let path = self.0.join(path);
        let write = || -> std::io::Result<()> {
            for directory in path.ancestors().skip(1).take_while(|directory| *directory != self.0) {
                fs::create_dir_all(directory)?;
                fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
            }
            fs::write(&path, content)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(mode))
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    fn bytes(&self) -> Result<u64> {
        let mut directories = vec![self.0.to_owned()];
        let mut bytes = 0;
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory)? {
                let entry = entry?;
                match entry.file_type()?.is_dir() {
                    true => directories.push(entry.path()),
                    false => bytes += entry.metadata()?.len(),
                }
            }
        }
        Ok(bytes)
    }
}

/// The systemd unit with the packaged binary's path, and without the manual installation notes.
fn service() -> String {
    let lines = SERVICE.lines().skip_while(|line| line.starts_with('#') || line.is_empty());
    lines.map(|line| line.replace("/usr/local/bin/", "/usr/bin/") + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deb::Tree;

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
    fn a_package_has_the_program_its_service_and_its_manual() {
        let directory = tempfile::tempdir().unwrap();
        let manual = directory.path().join("manual");
        fs::create_dir(&manual).unwrap();
        for name in ["bramble.1", "bramble-top.1", "bramble.bash", "_bramble", "bramble.fish"] {
            fs::write(manual.join(name), name).unwrap();
        }
        let binary = directory.path().join("bramble");
        fs::write(&binary, "a program").unwrap();
        let package = |out: &Path| {
            let created_at = Timestamp::from_second(1_700_000_000).unwrap();
            let (binary, manual) = (binary.as_path(), manual.as_path());
            let (version, architecture) = ("1.2.3-rc1", "arm64");
            Package { binary, manual, notices: "MIT", version, architecture, created_at }
                .write(out)
                .unwrap();
            fs::read(out).unwrap()
        };
        let out = directory.path().join("first.deb");
        assert!(
            package(&out) == package(&directory.path().join("second.deb")),
            "the package is reproducible"
        );
        let mut files = Tree::default();
        files.unpack(&out).unwrap();
        assert_eq!(files.expect("usr/bin/bramble").unwrap(), b"a program");
        for path in [
            "usr/share/doc/bramble/THIRD-PARTY-NOTICES.txt.gz",
            "etc/bramble/bramble.toml",
            "usr/lib/systemd/network/05-bramble.network",
            "usr/share/man/man1/bramble.1.gz",
            "usr/share/man/man1/bramble-top.1.gz",
            "usr/share/bash-completion/completions/bramble",
            "usr/share/zsh/vendor-completions/_bramble",
            "usr/share/fish/vendor_completions.d/bramble.fish",
        ] {
            assert!(!files.expect(path).unwrap().is_empty(), "{path}");
        }
        let service = files.expect("usr/lib/systemd/system/bramble.service").unwrap();
        let service = String::from_utf8_lossy(service).into_owned();
        assert!(service.starts_with("[Unit]\n"), "{service}");
        assert!(service.contains("ExecStart=/usr/bin/bramble daemon --config /etc/bramble/"));
        let output = Command::new("dpkg-deb").arg("--field").arg(&out).output().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        assert!(output.contains("Version: 1.2.3~rc1\nArchitecture: arm64\n"), "{output}");
    }

    #[test]
    fn the_packaged_settings_are_empty() {
        let settings: toml::Table = toml::from_str(SETTINGS).unwrap();
        assert!(settings.values().all(|section| section.as_table().unwrap().is_empty()));
    }
}
