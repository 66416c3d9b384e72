//! The boot settings in `config.txt`.

/// The settings that apply to one partition and model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The kernel's file.
    pub kernel: String,
    /// The initramfs' file.
    pub initramfs: Option<String>,
    /// The kernel command line file.
    pub cmdline: String,
    /// The watchdog timeout in seconds.
    pub watchdog_seconds: Option<u32>,
}

impl Config {
    /// Parses the settings for booting `model` from `partition`.
    pub fn parse(text: &str, partition: u32, model: &str) -> Self {
        let mut config = Self {
            kernel: "kernel8.img".to_owned(),
            initramfs: None,
            cmdline: "cmdline.txt".to_owned(),
            watchdog_seconds: None,
        };
        let mut is_active = true;
        for line in text.lines().map(str::trim) {
            if let Some(filter) = line.strip_prefix('[') {
                let filter = filter.trim_end_matches(']');
                is_active = filter == "all"
                    || filter == model
                    || filter == format!("boot_partition={partition}");
            } else if is_active {
                config.set(line);
            }
        }
        config
    }

    fn set(&mut self, line: &str) {
        // The one setting that has no `=`.
        if let Some(arguments) = line.strip_prefix("initramfs ") {
            self.initramfs = arguments.split_ascii_whitespace().next().map(str::to_owned);
            return;
        }
        let Some((key, value)) = line.split_once('=') else { return };
        match key {
            "kernel" => value.clone_into(&mut self.kernel),
            "cmdline" => value.clone_into(&mut self.cmdline),
            "kernel_watchdog_timeout" => self.watchdog_seconds = value.parse().ok(),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# slot\nkernel=kernel8.img\ninitramfs bramble.cpio followkernel\n\
        kernel_watchdog_timeout=60\n[boot_partition=2]\ncmdline=a.txt\n\
        [boot_partition=3]\ncmdline=b.txt\n[pi5]\nkernel=other.img\n[all]\n";

    #[test]
    fn sections_apply_to_their_partition_and_model() {
        let config = Config::parse(TEXT, 3, "pi3");
        assert_eq!(config.initramfs.as_deref(), Some("bramble.cpio"));
        assert_eq!((config.watchdog_seconds, config.cmdline.as_str()), (Some(60), "b.txt"));
        assert_eq!(config.kernel, "kernel8.img");
        assert_eq!(Config::parse(TEXT, 2, "pi5").kernel, "other.img");
    }
}
