//! An emulated board: QEMU with an SD card, a network link and a serial console.

use std::{
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::Duration,
};

use bramble_host::slot::Slot;
use bramble_tests::fake_firmware::{Boot, FakeFirmware, Reset};
use serde_json::json;

use crate::{
    card::Card,
    command::{in_namespace, test_input, wait_for},
    console::Console,
    dhcp::{address, mac},
    faulty_card::{Disk, FaultyCard},
    qmp::{ExitReason, Qmp},
    rng::{Rng, fresh_seed},
    segment::Segment,
    usb_disk::UsbDisk,
};

/// The timeout for the API to become ready. Benchmarks have tighter targets.
pub const BOOT: Duration = Duration::from_secs(120);
/// The console message printed when the API is ready.
pub const API_READY: &str = "bramble: API ready";

/// QEMU arguments for a USB controller and a serial adapter's backend.
pub const USB: [&str; 4] = ["-device", "qemu-xhci", "-chardev", "null,id=line"];

/// Kernel arguments for emulation only. KPTI switches page tables on every system call, which
/// flushes QEMU's translations and raises idle cost by half. x86 kernels ignore this argument.
const EMULATION_ARGUMENTS: &str = "kpti=0";

const MIB: u64 = 1 << 20;

/// Which board is emulated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Model {
    /// QEMU's generic board, `-M virt`.
    Virt,
    /// The Raspberry Pi 3 B, booted entirely from the SD card image.
    Pi3,
    /// The Raspberry Pi 4 B with 2 GB, from the same image. It needs QEMU 9 or later.
    Pi4,
    /// A PC, `-M q35`.
    Pc,
}

impl Model {
    /// The image that `tests/run appliance` has built for it.
    pub fn image(self) -> PathBuf {
        test_input(match self {
            Self::Virt => "BRAMBLE_IMAGE_QEMU_ARM64",
            Self::Pi3 | Self::Pi4 => "BRAMBLE_IMAGE_RPI",
            Self::Pc => "BRAMBLE_IMAGE_QEMU_X86_64",
        })
    }

    /// The OCI architecture name.
    pub fn architecture(self) -> &'static str {
        match self {
            Self::Virt | Self::Pi3 | Self::Pi4 => "arm64",
            Self::Pc => "amd64",
        }
    }

    fn program(self) -> String {
        match self {
            Self::Virt | Self::Pi3 => "qemu-system-aarch64".to_owned(),
            Self::Pi4 => test_input("BRAMBLE_QEMU_RASPI4B").display().to_string(),
            Self::Pc => "qemu-system-x86_64".to_owned(),
        }
    }

    fn device_tree(self) -> Option<&'static str> {
        match self {
            Self::Pi3 => Some("bcm2837-rpi-3-b.dtb"),
            Self::Pi4 => Some("bcm2711-rpi-4-b.dtb"),
            Self::Virt | Self::Pc => None,
        }
    }

    /// The boot firmware. QEMU's Raspberry Pi has a mailbox but no boot-once flag.
    fn firmware(self, card: &Card) -> FakeFirmware {
        let firmware = FakeFirmware::new(card.path());
        match self {
            Self::Virt | Self::Pc => firmware,
            Self::Pi3 => firmware.without_flag().of_model("pi3"),
            Self::Pi4 => firmware.without_flag().of_model("pi4"),
        }
    }
}

/// Machine options.
#[derive(Debug, Clone)]
pub struct Settings {
    pub model: Model,
    /// The disk image. Defaults to the model's image.
    pub image: Option<PathBuf>,
    /// The number of CPUs; a Raspberry Pi 3 has four. Each occupies a host CPU.
    pub processors: u8,
    /// Whether the clock advances by 2 ns per instruction instead of following the host's. That is
    /// half the speed of a 1 GHz Cortex-A53, the slowest CPU of a supported board.
    pub counts_instructions: bool,
    /// The card's size. The default simulates a small retail SD card.
    pub card_bytes: Option<u64>,
    /// Whether the card is write-protected.
    pub card_is_read_only: bool,
    /// Whether the card is a [`FaultyCard`].
    pub has_faulty_card: bool,
    /// Selects the unflushed writes that such a card loses.
    pub seed: u64,
    /// Extra kernel arguments.
    pub cmdline: String,
    /// Extra QEMU arguments.
    pub arguments: Vec<String>,
    /// Whether the firmware lacks a boot-once flag.
    pub has_no_flag: bool,
    /// Its USB disks, in the order of their ports.
    pub disks: Vec<UsbDisk>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            model: Model::Virt,
            image: None,
            processors: 1,
            counts_instructions: false,
            card_bytes: Some(2048 * MIB),
            card_is_read_only: false,
            has_faulty_card: false,
            seed: fresh_seed(),
            cmdline: String::new(),
            arguments: Vec::new(),
            has_no_flag: false,
            disks: Vec::new(),
        }
    }
}

/// A machine. It has no power until it is started, and loses it when the test ends.
pub struct Machine {
    number: u8,
    namespace: String,
    directory: PathBuf,
    tap: String,
    card: Card,
    firmware: FakeFirmware,
    /// The reset reason that the firmware will see.
    reset: Reset,
    /// The boot selection of the current or last run.
    boot: Option<Boot>,
    settings: Settings,
    running: Option<Emulator>,
    last_console: Option<Console>,
}

struct Emulator {
    qemu: Child,
    qmp: Qmp,
    /// Its faulty card, if it has one, and its USB disks.
    drives: Vec<FaultyCard>,
}

impl Machine {
    /// A machine with a fresh card, configured with only the cluster key.
    pub fn new(segment: &Segment, number: u8) -> Self {
        Self::with(segment, number, Settings::default())
    }

    /// As [`Self::new`], with two CPUs, the minimum on real boards.
    pub fn parallel(segment: &Segment, number: u8) -> Self {
        Self::with(segment, number, Settings { processors: 2, ..Settings::default() })
    }

    /// As [`Self::new`], with custom settings.
    pub fn with(segment: &Segment, number: u8, settings: Settings) -> Self {
        let image = settings.image.clone().unwrap_or_else(|| settings.model.image());
        let path = segment.directory().join(format!("board{number}.img"));
        let card = Card::copy(&image, &path, settings.card_bytes);
        card.configure(&format!("[cluster]\nkey = \"{}\"\n", segment.key()));
        let firmware = settings.model.firmware(&card);
        let firmware = if settings.has_no_flag { firmware.without_flag() } else { firmware };
        Self {
            number,
            namespace: segment.namespace().to_owned(),
            directory: segment.directory().to_owned(),
            tap: segment.add_tap(number),
            card,
            firmware,
            reset: Reset::Power,
            boot: None,
            settings,
            running: None,
            last_console: None,
        }
    }

    /// The SD card. Do not modify it while the machine is powered on.
    pub fn card(&self) -> &Card {
        &self.card
    }

    /// Sets the RTC for later boots. `1970-01-01` simulates a board without a battery.
    pub fn set_clock(&mut self, day: &str) {
        self.settings.arguments.extend(["-rtc".to_owned(), format!("base={day}")]);
    }

    /// The Unix time in the RTC of a running [`Model::Virt`].
    pub fn read_clock(&mut self) -> u32 {
        const PL031_DATA_REGISTER: u32 = 0x0901_0000;
        let file = tempfile::NamedTempFile::new_in(&self.directory).expect("create the file");
        let request = json!({"val": PL031_DATA_REGISTER, "size": 4, "filename": file.path()});
        self.running.as_mut().expect("the machine has power").qmp.execute("pmemsave", &request);
        let read = || <[u8; 4]>::try_from(std::fs::read(file.path()).ok()?).ok();
        wait_for("QEMU reads the RTC", BOOT, String::new, || read().is_some());
        u32::from_le_bytes(read().expect("four bytes"))
    }

    /// The address that the segment's DHCP server assigns to the machine.
    pub fn address(&self) -> String {
        address(self.number)
    }

    /// The A/B slot that the firmware selected for the current or last run.
    pub fn slot(&self) -> Slot {
        self.boot.as_ref().expect("the machine was started").slot
    }

    /// Powers the machine on, or continues a reboot.
    pub fn start(&mut self) -> Console {
        assert!(self.running.is_none(), "board{} has power already", self.number);
        let name = format!("board{}", self.number);
        let directory = self.slot_directory();
        let boot = self.firmware.boot(self.reset, &directory).expect("the card boots");
        let socket = self.directory.join(format!("{name}.qmp"));
        // Connecting to the previous run's stale socket would fail.
        let _ = std::fs::remove_file(&socket);
        let mut command = in_namespace(&self.namespace, "KILL", &self.settings.model.program());
        command
            .args(["-display", "none", "-monitor", "none", "-no-reboot"])
            .arg("-qmp")
            .arg(format!("unix:{},server=on,wait=off", socket.display()))
            .arg("-kernel")
            .arg(&boot.kernel)
            .arg("-initrd")
            .arg(boot.initramfs.as_ref().expect("config.txt names an initramfs"))
            .arg("-append")
            .arg(format!("{} {EMULATION_ARGUMENTS} {}", boot.cmdline, self.settings.cmdline));
        if let Some(name) = self.settings.model.device_tree() {
            let tree = directory.join(name);
            self.card.extract(boot.slot.partition(), name, &tree);
            if self.settings.model == Model::Pi4 {
                crate::raspi4b_tree::adapt(&tree);
            }
            command.arg("-dtb").arg(tree);
        }
        self.boot = Some(boot);
        self.settings.seed = Rng(self.settings.seed).below(u64::MAX);
        let serve = || FaultyCard::serve(self.card.path(), self.card_socket(), self.settings.seed);
        let mut drives = Vec::from_iter(self.settings.has_faulty_card.then(serve));
        command.args(self.devices()).args(&self.settings.arguments);
        command.args(USB.iter().filter(|_| !self.settings.disks.is_empty()));
        for (drive, arguments) in
            self.settings.disks.iter().map(|it| it.power_on(self.settings.seed))
        {
            drives.push(drive);
            command.args(arguments);
        }
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.directory.join(format!("{name}.qemu")))
            .expect("open the file");
        let mut qemu = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("nsenter is installed");
        let output = qemu.stdout.take().expect("piped stdout");
        let console = Console::read(&name, output, &self.directory.join(format!("{name}.console")));
        self.running = Some(Emulator { qemu, qmp: Qmp::connect(&socket), drives });
        self.last_console = Some(console.clone());
        console
    }

    /// Starts the machine and waits until its API is ready.
    pub fn boot(&mut self) -> Console {
        let console = self.start();
        console.wait_for(API_READY, BOOT);
        console
    }

    /// Whether QEMU has exited.
    pub fn has_exited(&mut self) -> bool {
        let running = self.running.as_mut().expect("the machine has power");
        !matches!(running.qemu.try_wait(), Ok(None))
    }

    /// Waits for QEMU to exit and returns the reason.
    pub fn wait_for_exit(&mut self, timeout: Duration) -> ExitReason {
        let diagnostics = self.diagnostics();
        let description = format!("board{} ends", self.number);
        let running = self.running.as_mut().expect("the machine has power");
        wait_for(
            &description,
            timeout,
            || diagnostics.clone(),
            || !matches!(running.qemu.try_wait(), Ok(None)),
        );
        let reason = running.qmp.exit_reason();
        self.running = None;
        self.reset = if reason == ExitReason::Reset { Reset::Reboot } else { Reset::Power };
        reason
    }

    /// Attaches or detaches a USB serial adapter (0403:6001). The machine needs [`USB`].
    pub fn set_serial_adapter(&mut self, is_plugged: bool) {
        let running = self.running.as_mut().expect("the machine has power");
        if is_plugged {
            let stick = json!({"driver": "usb-serial", "chardev": "line", "id": "stick", "always-plugged": true});
            running.qmp.execute("device_add", &stick);
        } else {
            running.qmp.execute("device_del", &json!({"id": "stick"}));
        }
    }

    /// Attaches or detaches a USB disk.
    pub fn set_plugged(&mut self, name: &str, is_plugged: bool) {
        let disk = self.settings.disks.iter_mut().find(|disk| disk.name() == name).expect("a disk");
        let is_change = std::mem::replace(&mut disk.is_plugged, is_plugged) != is_plugged;
        match self.running.as_mut().filter(|_| is_change) {
            Some(running) if is_plugged => running.qmp.execute("device_add", &disk.device()),
            Some(running) => running.qmp.execute("device_del", &json!({"id": disk.id()})),
            None => {}
        }
    }

    /// Exchanges the ports of its USB disks, and so their device names, for later boots.
    pub fn swap_disks(&mut self) {
        self.settings.disks.reverse();
    }

    /// Waits until the guest initiates a reboot, and continues that reboot.
    pub fn follow_reboot(&mut self) -> Console {
        assert_eq!(self.wait_for_exit(BOOT), ExitReason::Reset);
        self.start()
    }

    /// Changes how its faulty card and its USB disks behave, until the next power cut.
    pub fn set_disk(&self, disk: Disk) {
        let running = self.running.as_ref().expect("the machine has power");
        assert!(!running.drives.is_empty(), "the machine has a faulty card");
        running.drives.iter().for_each(|drive| drive.set(disk));
    }

    /// Whether it was started and its power has not been cut since.
    pub fn has_power(&self) -> bool {
        self.running.is_some()
    }

    /// Cuts the power without a shutdown.
    pub fn cut_power(&mut self) {
        self.reset = Reset::Power;
        if let Some(mut running) = self.running.take() {
            // Both calls fail only if the process has already exited.
            let _ = running.qemu.kill();
            let _ = running.qemu.wait();
        }
    }

    /// The console of this run, or of the last.
    pub fn console(&self) -> &Console {
        self.last_console.as_ref().expect("the machine was started")
    }

    fn diagnostics(&self) -> String {
        self.last_console.as_ref().map(Console::tail).unwrap_or_default()
    }

    fn card_socket(&self) -> PathBuf {
        self.directory.join(format!("board{}.nbd", self.number))
    }

    fn slot_directory(&self) -> PathBuf {
        let directory = self.directory.join(format!("slot{}", self.number));
        std::fs::create_dir_all(&directory).expect("create the directory");
        directory
    }

    fn devices(&self) -> Vec<String> {
        let read_only = if self.settings.card_is_read_only { ",readonly=on" } else { "" };
        let card = if self.settings.has_faulty_card {
            format!("nbd:unix:{}", self.card_socket().display())
        } else {
            self.card.path().display().to_string()
        };
        let net = format!("tap,id=net,ifname={},script=no,downscript=no", self.tap);
        let mac = mac(self.number);
        let processors = self.settings.processors.to_string();
        let arguments: &[&str] = match self.settings.model {
            Model::Virt => &["-M", "virt", "-cpu", "cortex-a72", "-smp", &processors, "-m", "512"],
            Model::Pc => &["-M", "q35", "-cpu", "max", "-smp", &processors, "-m", "512"],
            // The console is the second serial line, as on the board; the first is Bluetooth's.
            Model::Pi3 => &["-M", "raspi3b", "-serial", "null"],
            Model::Pi4 => &["-M", "raspi4b", "-m", "2G", "-serial", "null"],
        };
        let (drive, devices) = match self.settings.model {
            Model::Virt | Model::Pc => (
                "if=none,id=card",
                vec![
                    "virtio-blk-pci,drive=card".to_owned(),
                    format!("virtio-net-pci,netdev=net,mac={mac},romfile="),
                ],
            ),
            Model::Pi3 | Model::Pi4 => ("if=sd", vec![format!("usb-net,netdev=net,mac={mac}")]),
        };
        let drive = format!("file={card},{drive},format=raw{read_only}");
        let mut arguments: Vec<String> =
            arguments.iter().map(|argument| (*argument).to_owned()).collect();
        arguments.extend(["-serial".to_owned(), "stdio".to_owned(), "-drive".to_owned(), drive]);
        for device in devices {
            arguments.extend(["-device".to_owned(), device]);
        }
        arguments.extend(["-netdev".to_owned(), net]);
        if self.settings.counts_instructions {
            arguments.extend(["-icount".to_owned(), "shift=1".to_owned()]);
        }
        arguments
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.cut_power();
        if std::thread::panicking() {
            eprintln!("{}{}", self.diagnostics(), qemu_output(&self.directory, self.number));
        }
    }
}

fn qemu_output(directory: &Path, number: u8) -> String {
    let output_text = std::fs::read_to_string(directory.join(format!("board{number}.qemu")));
    output_text
        .ok()
        .filter(|output_text| !output_text.is_empty())
        .map(|output_text| format!("QEMU: {output_text}"))
        .unwrap_or_default()
}
