//! Output to every console. `/dev/console` is only the last one on the kernel's command line, which
//! on a Raspberry Pi is the screen, so the serial port needs its own copy.

use std::{
    fs::{self, File},
    io::{self, Write},
    sync::LazyLock,
};

use rustix::fs::{Mode, OFlags, fstat, makedev, open};

use crate::{SystemPaths, mailbox::is_raspberry_pi};

/// The major and minor number of `/dev/console`.
const CONSOLE_DEVICE: (u32, u32) = (5, 1);

static OTHERS: LazyLock<Vec<File>> = LazyLock::new(|| {
    let (major, minor) = CONSOLE_DEVICE;
    let is_console = fstat(io::stderr()).is_ok_and(|stat| stat.st_rdev == makedev(major, minor));
    if is_console { open_others(&SystemPaths::default()) } else { Vec::new() }
});

/// Standard error and, if that is `/dev/console`, the kernel's other consoles.
#[derive(Debug, Clone, Copy, Default)]
pub struct Consoles;

impl Consoles {
    /// Prints a status line. A failure is ignored, because there is nowhere to report it.
    pub fn print(line: &str) {
        let _ = Self.write_all(format!("bramble: {line}\n").as_bytes());
    }
}

impl Write for Consoles {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A terminal refuses a non-blocking write while another thread writes to it.
        let mut stderr = io::stderr().lock();
        for mut console in OTHERS.iter() {
            // A console that cannot keep up loses output instead of blocking the node.
            let _ = console.write_all(bytes);
        }
        stderr.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Limits the kernel's messages on a Raspberry Pi's consoles to errors, unless its command line sets
/// a level. Such a board boots verbosely, and a serial console would then delay every container.
///
/// # Errors
/// If the kernel refuses.
pub fn quieten(paths: &SystemPaths) -> io::Result<()> {
    let sets_level = |argument: &String| argument == "debug" || argument.contains("loglevel");
    if !is_raspberry_pi(&paths.sources) || paths.command_line().iter().any(sets_level) {
        return Ok(());
    }
    fs::write(paths.sources.proc.join("sys/kernel/printk"), "4")
}

/// Opens the active consoles except the last, which is `/dev/console`.
fn open_others(paths: &SystemPaths) -> Vec<File> {
    let active = fs::read_to_string(paths.sources.sys.join("class/tty/console/active"));
    let flags = OFlags::WRONLY | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let open = |name| open(paths.dev.join(name), flags, Mode::empty()).ok().map(File::from);
    active.unwrap_or_default().split_whitespace().rev().skip(1).filter_map(open).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    #[test]
    fn the_default_console_gets_no_second_copy() {
        let root = tempfile::tempdir().unwrap();
        let (dev, sys) = (root.path().to_owned(), root.path().join("sys"));
        fs::create_dir_all(sys.join("class/tty/console")).unwrap();
        fs::write(sys.join("class/tty/console/active"), "ttyS1 ttyAMA10 tty0\n").unwrap();
        for name in ["ttyS1", "tty0"] {
            fs::write(dev.join(name), "").unwrap();
        }
        let paths = SystemPaths {
            dev,
            sources: Sources { sys, ..Sources::default() },
            ..SystemPaths::default()
        };
        for mut console in open_others(&paths) {
            console.write_all(b"ready").unwrap();
        }
        let read = |name| fs::read_to_string(paths.dev.join(name)).unwrap();
        assert_eq!([read("ttyS1"), read("tty0")], ["ready", ""]);
    }
}
