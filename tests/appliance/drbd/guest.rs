//! A virtual machine with a card's kernel and initramfs that runs a shell instead of the firmware.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    path::PathBuf,
    process::{Child, Command, Stdio},
    rc::Rc,
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use tempfile::TempDir;

use crate::{
    card::Card,
    command::{run, test_input, wait_every},
    faulty_card::{Disk, FaultyCard},
    machine::Model,
    rng::fresh_seed,
};

const TIMEOUT: Duration = Duration::from_secs(180);
const SLOT: u8 = 2;
/// Runs each line of the console, and prints its exit code after `@@`.
const INIT: &str = r#"#!/test/busybox sh
/test/busybox --install -s /test
export PATH=/test COPY='/data/a copy' SECRET=secret
mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t devtmpfs dev /dev
stty -echo
/sbin/modprobe virtio_pci virtio_blk virtio_net ext4
mount -t ext4 -o noatime,noinit_itable,errors=remount-ro /dev/vda /data &&
    ip address add $LOCAL/24 dev eth0 && ip link set eth0 up
echo "@@$?"
while read -r line; do eval "$line"; echo "@@$?"; done
"#;

pub struct Guest {
    number: u8,
    model: Model,
    running: Option<Running>,
    directory: Rc<TempDir>,
}

struct Running {
    qemu: Child,
    lines: Receiver<String>,
    card: FaultyCard,
}

impl Guest {
    /// Two running guests with empty disks and a cable between them.
    pub fn pair(model: Model) -> [Self; 2] {
        let directory = Rc::new(tempfile::tempdir().unwrap());
        let root = directory.path();
        let card = Card::copy(&model.image(), &root.join("card"), None);
        card.extract(SLOT, "kernel8.img", &root.join("kernel"));
        card.extract(SLOT, "bramble.cpio", &root.join("initramfs"));
        fs::create_dir(root.join("test")).unwrap();
        for name in ["busybox", "replica"] {
            let variable = format!("BRAMBLE_{name}_{}", model.architecture()).to_uppercase();
            fs::copy(test_input(&variable), root.join("test").join(name)).unwrap();
        }
        fs::write(root.join("test/start"), INIT).unwrap();
        let script = "cd \"$0\" && chmod +x test/start && find test | busybox cpio -o -H newc >>initramfs \
                      && for n in 1 2; do mke2fs -q -t ext4 -J size=8 disk$n 6G || exit; done";
        run("sh", &["-c", script, root.to_str().unwrap()]);
        let mut guests = [1, 2].map(|number| Self {
            number,
            model,
            running: None,
            directory: Rc::clone(&directory),
        });
        guests.iter_mut().for_each(Self::start);
        guests.iter().for_each(|guest| drop(guest.reply().unwrap()));
        guests
    }

    pub fn reboot(&mut self) {
        self.cut_power();
        self.start();
        self.reply().unwrap();
    }

    /// Loses some of the unflushed writes.
    pub fn cut_power(&mut self) {
        if let Some(mut running) = self.running.take() {
            let _ = running.qemu.kill();
            let _ = running.qemu.wait();
        }
    }

    pub fn set_disk(&self, disk: Disk) {
        self.running().card.set(disk);
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.try_run(line).expect(line)
    }

    pub fn try_run(&self, line: &str) -> Result<String, String> {
        println!("{}$ {line}", self.number);
        writeln!(self.running().qemu.stdin.as_ref().unwrap(), "{line}").unwrap();
        self.reply()
    }

    /// Waits until the copy's status contains `text`.
    pub fn wait_for(&self, text: &str) {
        let holds = || self.run("replica status").contains(text);
        wait_every(
            Duration::from_millis(500),
            text,
            TIMEOUT,
            || self.run("dmesg | tail -50"),
            holds,
        );
    }

    fn reply(&self) -> Result<String, String> {
        let mut output = String::new();
        loop {
            let line = self.running().lines.recv_timeout(TIMEOUT).expect("the guest responds");
            if let Some((last, code)) = line.split_once("@@") {
                let output = (output + last).trim().to_owned();
                return if code.trim() == "0" { Ok(output) } else { Err(output) };
            }
            println!("{}  {line}", self.number);
            // Kernel messages start with a timestamp.
            if !line.starts_with("[ ") {
                output = output + &line + "\n";
            }
        }
    }

    fn start(&mut self) {
        let (own, peer) = (self.number, 3 - self.number);
        let card = FaultyCard::serve(&self.path("disk"), self.path("nbd"), fresh_seed());
        let (machine, console) = match self.model {
            Model::Pc => ("qemu-system-x86_64 -M q35 -cpu max", "ttyS0"),
            _ => ("qemu-system-aarch64 -M virt -cpu cortex-a72", "ttyAMA0"),
        };
        let arguments = format!(
            "--pdeathsig KILL {machine} -m 512 -display none -monitor none -no-reboot -serial stdio \
             -kernel kernel -initrd initramfs -drive file=nbd:unix:nbd{own},if=virtio,format=raw \
             -netdev dgram,id=net,local.type=unix,local.path=net{own},remote.type=unix,remote.path=net{peer} \
             -device virtio-net-pci,netdev=net,mac=52:54:00:00:00:0{own},romfile= -append"
        );
        let mut qemu = Command::new("setpriv")
            .args(arguments.split_whitespace())
            .arg(format!(
                "console={console} loglevel=1 kpti=0 oops=panic panic=-1 rdinit=/test/start \
                 LOCAL=10.0.0.{own} PEER=10.0.0.{peer}"
            ))
            .current_dir(self.directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("QEMU starts");
        let output = BufReader::new(qemu.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        self.running = Some(Running { qemu, lines, card });
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}{}", self.number))
    }

    fn running(&self) -> &Running {
        self.running.as_ref().expect("the guest has power")
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        if let Some(running) = self.running.as_ref().filter(|_| thread::panicking()) {
            let _ =
                writeln!(running.qemu.stdin.as_ref().unwrap(), "dmesg | tail -40; cat /proc/drbd");
            while let Ok(line) = running.lines.recv_timeout(Duration::from_secs(2)) {
                println!("{}  {line}", self.number);
            }
        }
        self.cut_power();
    }
}
